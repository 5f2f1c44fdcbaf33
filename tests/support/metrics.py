"""Parsing Prometheus's text format."""

from __future__ import annotations

import re

LINE = re.compile(r"([a-zA-Z0-9_]+)(\{[^}]*\})? (\S+)")


def read(text: str) -> dict[str, float]:
    """Return the values in a text by name and labels."""
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    return {name + labels: float(value) for name, labels, value in map(parts, lines)}


def parts(line: str) -> tuple[str, str, str]:
    found = LINE.fullmatch(line)
    assert found, line
    return found[1], found[2] or "", found[3]
