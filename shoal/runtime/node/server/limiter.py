"""Evicts inbound connections when there are too many, or when they buffer too much data.

| connections | limit |
|---|---|
| handshake not complete | at most `unauthenticated_max()`; the oldest is evicted |
| idle client connections | closed, oldest first, when file descriptors run low |
| frame partly received | `PARTS_BYTES_MAX` bytes in total; the least recently active is evicted |

An evicted client reconnects for its next request, and retries any request that was interrupted.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, Protocol

from shoal.base.net.listeners import files_reserved
from shoal.base.platforms import files_max
from shoal.runtime.net.limiter import Evictor
from shoal.runtime.node.wire.framing import FRAME_BYTES_MAX

#: Maximum number of connections that have not completed the handshake. A thousand members may
#: connect concurrently after a restart.
UNAUTHENTICATED_MAX: Final = 1000

#: Maximum total size of the incomplete frames of all connections, in bytes.
PARTS_BYTES_MAX: Final = 4 * FRAME_BYTES_MAX

#: If more than `RETRYING_MAX` clients have been told to retry within a second, each further
#: one adds `RETRY_DELAY` seconds to the delay of such responses, up to `RETRY_DELAY_MAX`.
RETRYING_MAX, RETRY_DELAY, RETRY_DELAY_MAX = 32, 0.001, 0.25


class Limited(Protocol):
    """The interface that a connection must have to be managed by the connection limiter."""

    @property
    def number(self) -> int:
        """The socket's file descriptor; -1 if there is no socket."""

    @property
    def is_idle(self) -> bool:
        """Whether this is a client connection with no request in flight."""

    def close(self) -> None:
        """Close the connection."""


class ConnectionLimiter:
    """Enforces the limits on the inbound connections of one server."""

    def __init__(self, warn: Callable[[str, float], object]) -> None:
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._evictor = Evictor(
            lambda: len(self._strangers) > unauthenticated_max(), self._oldest_surplus, self._end
        )
        # The connections that await the handshake, with their start times, and the connections that
        # have completed it.
        self._strangers: dict[Limited, float] = {}
        self._guests: dict[Limited, None] = {}
        # The size of each connection's incomplete frame, with the most recently active last.
        self._parts: dict[Limited, int] = {}
        self._parts_size = 0
        # The time of each client's latest `Retry`, with the most recent last.
        self._retrying: OrderedDict[Limited, float] = OrderedDict()

    def entered(self, connection: Limited) -> None:
        """Register a new inbound connection, and close other connections if a limit is exceeded.

        If file descriptors have almost run out and no connection is idle, close the new connection.
        """
        self._strangers[connection] = self._loop.time()
        self._evictor.check()
        files = files_max()
        kept = files_reserved(files)
        if connection.number < files - kept:  # descriptors are assigned lowest first
            return
        if not self.make_room(2) and connection.number >= files - kept // 4:
            self._end_for_room(connection)

    def make_room(self, count: int) -> bool:
        """Close the oldest idle connections, at most `count`; return whether there was one."""
        idle = [*islice((guest for guest in self._guests if guest.is_idle), count)]
        for each in idle:
            self._end_for_room(each)
        return bool(idle)

    def greeted(self, connection: Limited) -> None:
        """Record that an inbound connection has completed the handshake of Shoal's protocol."""
        self._strangers.pop(connection, None)
        self._guests[connection] = None

    def holds(self, connection: Limited, size: int) -> None:
        """Record that a connection buffers `size` bytes of an incomplete frame.

        If all connections together buffer more than `PARTS_BYTES_MAX` bytes, close the least
        recently active connections until the total is within that limit.
        """
        self._parts_size += size - self._parts.pop(connection, 0)
        if size:
            self._parts[connection] = size
        while self._parts_size > PARTS_BYTES_MAX:
            self._end(next(iter(self._parts)))

    def retry_delay(self, connection: Limited) -> float:
        """Return how long to delay a `Retry`, so that many clients leave time for an election."""
        retrying = self._retrying
        retrying[connection] = now = self._loop.time()
        retrying.move_to_end(connection)
        while now - next(iter(retrying.values())) > 1:
            retrying.popitem(last=False)
        return min(max(0, len(retrying) - RETRYING_MAX) * RETRY_DELAY, RETRY_DELAY_MAX)

    def left(self, connection: Limited) -> None:
        """Unregister a connection."""
        self._strangers.pop(connection, None)
        self._guests.pop(connection, None)
        self._retrying.pop(connection, None)
        self.holds(connection, 0)

    def _end_for_room(self, connection: Limited) -> None:
        self._warn(f"too close to the limit of {files_max()} open files", self._loop.time())
        self._end(connection)

    def _end(self, connection: Limited) -> None:
        self.left(connection)
        connection.close()

    def _oldest_surplus(self) -> Iterable[tuple[Limited, float]]:
        return islice(self._strangers.items(), max(0, len(self._strangers) - unauthenticated_max()))


def unauthenticated_max() -> int:
    """Return how many connections may be waiting to complete the handshake at one time."""
    return min(UNAUTHENTICATED_MAX, files_max() // 4)
