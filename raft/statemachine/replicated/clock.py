"""The cluster's time, which every replica derives from the timestamps in the log.

A leader prefixes each command that it appends with a timestamp of 17 bytes:

    `STAMP`, its term (8 bytes), the seconds since it began to stamp in that term (a double)

The time at an entry is that duration plus the time at the end of the previous term, so the clocks
of two hosts are never compared. Commands that a leader appends before it begins to stamp leave the
time unchanged. A timestamp without a command records the time, and checks the application's
deadline.

Source: Ra's command metadata, and Aeron Cluster's timers.
"""

from __future__ import annotations

from math import inf
from struct import Struct
from typing import Final

from attrs import define

STAMP: Final = b"\x04"
_FORMAT: Final = Struct(">cQd")
STAMP_SIZE: Final = _FORMAT.size


def stamp(term: int, elapsed: float) -> bytes:
    return _FORMAT.pack(STAMP, term, elapsed)


def unstamped(entry: bytes) -> bytes:
    """Return a log entry's payload without its timestamp."""
    return entry[STAMP_SIZE:] if entry[:1] == STAMP else entry


@define
class Clock:
    """A replica's time.

    Attributes:
        now: The time at the last applied entry.
        term: The term of the last timestamp.
        base: The time from which that term's timestamps count.
    """

    now: float = 0.0
    term: int = 0
    base: float = 0.0

    def advance(self, entry: bytes) -> bytes:
        """Apply the timestamp with which `entry` begins, and return the rest of the entry."""
        if len(entry) >= STAMP_SIZE:
            _, term, elapsed = _FORMAT.unpack_from(entry)
            if term != self.term:
                self.term, self.base = term, self.now
            if self.now < (now := self.base + elapsed) < inf:
                self.now = now
        return entry[STAMP_SIZE:]
