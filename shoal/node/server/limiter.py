"""Which connections to a server give way when there are too many, or when they hold too much.

| connections | |
|---|---|
| that have not greeted | are at most `unauthenticated_max`: the oldest gives way to a further one |
| of clients that ask nothing at the moment | end, the oldest first, while few files are left |
| whose frames are incomplete | hold at most `PARTS_BYTES_MAX`: the most silent one gives way |

A client connects again with its next request, and repeats one that was cut off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import islice
from typing import Final, Protocol

from shoal.net.limiter import Evictor, files_max, files_reserved
from shoal.node.wire.framing import FRAME_BYTES_MAX

#: The most connections that have not greeted: a thousand members may come at once after a restart.
UNAUTHENTICATED_MAX: Final = 1000

#: The most bytes of incomplete frames of all connections together.
PARTS_BYTES_MAX: Final = 4 * FRAME_BYTES_MAX


class Limited(Protocol):
    """What the limiter needs from a connection."""

    @property
    def number(self) -> int:
        """The file descriptor; -1 without one."""

    @property
    def is_idle(self) -> bool:
        """Whether the connection is a client's and has no request in flight."""

    def close(self) -> None:
        """Close the connection."""


class ConnectionLimiter:
    """The connections to one server."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._evictor = Evictor(
            lambda: len(self._strangers) > unauthenticated_max(), self._oldest_surplus, self._end
        )
        # Those that have not greeted, with the time since when; and those that have.
        self._strangers: dict[Limited, float] = {}
        self._guests: dict[Limited, None] = {}
        # How much of an incomplete frame each has sent; who sent something last is the last one.
        self._parts: dict[Limited, int] = {}
        self._parts_size = 0

    def entered(self, connection: Limited) -> None:
        """Give a new connection a place."""
        self._strangers[connection] = self._loop.time()
        self._evictor.check()
        files = files_max()
        kept = files_reserved(files)
        if connection.number < files - kept:  # a new file gets the lowest number that is free
            return
        idle = [*islice((guest for guest in self._guests if guest.is_idle), 2)]
        if not idle and connection.number >= files - kept // 4:
            idle = [connection]
        for each in idle:
            self._end(each)

    def greeted(self, connection: Limited) -> None:
        """Note that a connection has said whose it is."""
        self._strangers.pop(connection, None)
        self._guests[connection] = None

    def holds(self, connection: Limited, size: int) -> None:
        """Note how many bytes of an incomplete frame a connection has sent."""
        self._parts_size += size - self._parts.pop(connection, 0)
        if size:
            self._parts[connection] = size
        while self._parts_size > PARTS_BYTES_MAX:
            self._end(next(iter(self._parts)))

    def left(self, connection: Limited) -> None:
        """Forget a connection."""
        self._strangers.pop(connection, None)
        self._guests.pop(connection, None)
        self.holds(connection, 0)

    def _end(self, connection: Limited) -> None:
        self.left(connection)
        connection.close()

    def _oldest_surplus(self) -> Iterable[tuple[Limited, float]]:
        return islice(self._strangers.items(), max(0, len(self._strangers) - unauthenticated_max()))


def unauthenticated_max() -> int:
    """Return how many connections that have not greeted there may be at once."""
    return min(UNAUTHENTICATED_MAX, files_max() // 4)
