"""Untrusted text, such as a name, cannot inject lines into an agent's log."""

from __future__ import annotations

import logging

import pytest

from shoal.runtime.servers.consul.agent.journal import Formatter
from shoal.runtime.servers.consul.command.columns import columns

FORGED = "n1\n2026-12-24T00:00:00.000Z [ERROR] agent: forged\x1b[31m\u2028\x85"
ESCAPED = r"n1\n2026-12-24T00:00:00.000Z [ERROR] agent: forged\x1b[31m\u2028\x85"


def test_a_name_cannot_inject_log_lines_or_colours() -> None:
    record = logging.makeLogRecord(
        {"name": "shoal.consul.sync", "msg": "%s has", "args": (FORGED,)}
    )

    line = Formatter().format(record)

    assert line.splitlines() == [line]
    assert line.endswith(f" sync: {ESCAPED} has")


def test_an_error_message_cannot_forge_log_lines() -> None:
    with pytest.raises(ValueError, match="forged") as caught:
        raise ValueError(FORGED)
    record = logging.makeLogRecord({"name": "shoal", "msg": "failed", "exc_info": caught._excinfo})

    head, *rest = Formatter().format(record).splitlines()

    assert head.endswith("failed")
    assert all(line.startswith("  ") and line.isprintable() for line in rest)


def test_untrusted_text_is_escaped_for_a_terminal() -> None:
    assert columns([("Node", "ID"), (FORGED, "1")]).splitlines()[1] == f"{ESCAPED}  1"
