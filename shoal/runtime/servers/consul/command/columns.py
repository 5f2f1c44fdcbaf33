"""Formats tables as Consul does: columns are separated by two spaces, and there are no borders."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.base.parsing.text import printable
from shoal.base.process.terminal import width


def columns(rows: Sequence[Sequence[str]]) -> str:
    """Format rows as aligned lines, escaping unprintable characters.

    >>> print(columns([("Node", "ID"), ("a", "1"), ("longer", "2")]))
    Node    ID
    a       1
    longer  2
    """
    rows = [[*map(printable, row)] for row in rows]
    widths = [max(map(width, column)) for column in zip(*rows, strict=True)]
    return "\n".join(
        "  ".join(
            cell + " " * (size - width(cell)) for cell, size in zip(row, widths, strict=True)
        ).rstrip()
        for row in rows
    )


def pairs(values: dict[str, str] | None) -> str:
    """Format a mapping as one table cell of sorted `key=value` pairs.

    >>> pairs({"b": "2", "a": "1"})
    'a=1, b=2'
    """
    return ", ".join(f"{name}={value}" for name, value in sorted((values or {}).items()))
