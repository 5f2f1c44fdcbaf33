"""Limits the memory of the large bodies that a server receives or sends."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, cast

from aiohttp import web

from shoal.drivers.http.connections import Connection

#: A body up to this size does not count. A connection has only one at a time.
SMALL: Final = 65_536
#: The bytes that the bodies in one direction share.
ROOM: Final = 64 << 20
#: Seconds after which a transfer must yield its room to a new one.
_PATIENCE: Final = 5.0


class Transfers:
    """The large bodies in one direction."""

    def __init__(self) -> None:
        self._used = 0
        self._held: dict[Connection, tuple[int, float]] = {}  # the size and start, oldest first

    @contextmanager
    def hold(self, request: web.Request, size: int) -> Iterator[None]:
        """Reserve `size` bytes, or raise the status 503. A body that is alone always fits."""
        connection, now = cast("Connection", request.transport), time.monotonic()
        while self._held and self._used + size > ROOM:
            oldest, (_, began) = next(iter(self._held.items()))
            if now < began + _PATIENCE:
                raise web.HTTPServiceUnavailable(text="too many large transfers are in progress")
            self._release(oldest)
            oldest.abort()
        self._held[connection] = size, now
        self._used += size
        try:
            yield
        finally:
            self._release(connection)

    def _release(self, connection: Connection) -> None:
        self._used -= self._held.pop(connection, (0, 0.0))[0]
