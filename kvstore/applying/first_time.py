"""Handling of TTLs that are set before the store has received its first timestamp (`now`).

A new store's logical time is 0, so such a TTL counts from time 0. That is correct for a test whose
virtual clock starts at 0. With a real clock, the first `Tick` command would advance the time so far
that the key expires immediately. This module therefore emits a warning when such a TTL is set. If
the first `now` is large enough to be a Unix timestamp, this module also restarts the TTL from that
time. Neither the warning nor the restart applies to commands from a replicated log (commands with a
log index), because all replicas must stay identical.
"""

from __future__ import annotations

from typing import Final
from warnings import warn

from kvstore.commands import Command, Rebase
from kvstore.state.state import State

#: A `now` of at least this value (September 2001) is treated as Unix time in milliseconds.
UNIX_TIME_MIN: Final = 10**12


class FirstTime:
    """Handles TTLs that are set before any command has given the store a timestamp (`now`).

    Such a TTL counts from time 0, so a later command with a Unix timestamp would make the TTL
    expire immediately. This class warns about such a TTL, and can restart the TTL when the first
    timestamp arrives.
    """

    def __init__(self) -> None:
        self._has_warned = False

    def check(self, state: State) -> None:
        """Emit a `RuntimeWarning`, at most once, if any key or session has a TTL.

        Call this method only while the store has never been given the current time (`now`), because
        a TTL then counts from time 0. During that period, the store calls this method after each
        command that is applied without a log index.
        """
        if not self._has_warned and (state.deadlines.table or state.sessions.deadlines.table):
            self._has_warned = True
            warn(
                "a TTL was set before the store was given a time, so the TTL counts from now=0: "
                "pass `now` with the command",
                RuntimeWarning,
                stacklevel=3,
            )

    def arrive(self, state: State, command: Command, now: int) -> None:
        """Handle the first command that has a timestamp (`now`), if the command has no log index.

        A Unix timestamp would expire the earlier TTLs at once, so they restart. `Rebase` does not
        advance the store's clock, and needs no restart.
        """
        if self._has_warned and now >= UNIX_TIME_MIN and type(command) is not Rebase:
            for deadlines in (state.deadlines, state.sessions.deadlines):
                for name in list(deadlines.table):
                    deadlines.arm(name, now, deadlines.table[name])
