"""Limits the memory of the large bodies that a server receives or sends."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final

from aiohttp import web

from shoal.drivers.http.server.connections import Connection
from shoal.drivers.http.wire.frames import EXECUTE

#: The bytes that the bodies in one direction share.
ROOM: Final = 64 << 20
#: Seconds after which a transfer must yield its room to a new one.
_PATIENCE: Final = 5.0


class Transfers:
    """The large bodies in one direction."""

    def __init__(self, rooms: int = 1) -> None:
        self._rooms, self._used = rooms, 0
        self._held: dict[object, tuple[Connection, int, float]] = {}  # oldest first

    @contextmanager
    def hold(self, connection: Connection, size: int) -> Iterator[None]:
        """Reserve `size` bytes, or raise the status 503. A body that is alone always fits."""
        now = time.monotonic()
        while self._held and self._used + size > self._rooms * ROOM:
            oldest, (owner, _, began) = next(iter(self._held.items()))
            if now < began + _PATIENCE:
                raise web.HTTPServiceUnavailable(text="too many large transfers are in progress")
            self._release(oldest)
            owner.abort()
        self._held[key := object()] = connection, size, now
        self._used += size
        try:
            yield
        finally:
            self._release(key)

    def _release(self, key: object) -> None:
        if key in self._held:
            self._used -= self._held.pop(key)[1]


class Downloads:
    """Commands' results have a larger room of their own, because a refusal can lose them."""

    def __init__(self) -> None:
        self._results, self._answers = Transfers(rooms=4), Transfers()

    def hold(self, kind: str, connection: Connection, size: int) -> AbstractContextManager[None]:
        return (self._results if kind == EXECUTE else self._answers).hold(connection, size)
