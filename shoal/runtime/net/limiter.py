"""Closes the surplus connections of a server, which has its own policy for choosing them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

ConnectionT = TypeVar("ConnectionT")


class Evictor(Generic[ConnectionT]):
    """Closes surplus connections, but only after the event loop has read their pending data.

    The delay is needed because, during a burst of new connections, a connection can appear idle
    while its request is still unread in the socket buffer.

    Args:
        is_over_limit: Returns whether there is a connection to evict.
        candidates: Returns the connections to evict. Each item is a pair `(connection, since)`,
            where `since` is the `loop.time()` at which the connection began to wait for data from
            its peer.
        close: Closes a connection, and removes it from the candidates.
    """

    def __init__(
        self,
        is_over_limit: Callable[[], bool],
        candidates: Callable[[], Iterable[tuple[ConnectionT, float]]],
        close: Callable[[ConnectionT], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_over_limit = is_over_limit
        self._candidates = candidates
        self._close = close
        self._is_scheduled = False

    def check(self) -> None:
        """Schedule the eviction of surplus connections, if there are too many connections.

        The callback `is_over_limit` reports whether there are too many.
        """
        if not self._is_scheduled and self._is_over_limit():
            self._is_scheduled = True
            # Unlike `call_soon`, a timer runs after the loop has polled the sockets.
            self._loop.call_later(0, self._evict, self._loop.time())

    def _evict(self, scheduled_at: float) -> None:
        self._is_scheduled = False
        for connection, since in list(self._candidates()):
            if since <= scheduled_at:
                self._close(connection)
        self.check()
