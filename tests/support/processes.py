"""Stopping a child process."""

from __future__ import annotations

from contextlib import suppress


def stop(server):
    with suppress(ValueError):  # the test has stopped it already
        server.end()
