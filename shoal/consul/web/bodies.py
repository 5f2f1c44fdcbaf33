"""Limits on request bodies: a timeout per body, and a maximum total size of incomplete bodies.

A body's timeout is `TIME` seconds, plus one second for each `RATE` bytes received. If the
incomplete bodies together exceed `SIZE_MAX` bytes, the oldest body is aborted. A body that is sent
without pauses is rarely aborted, because such a body is normally complete before it becomes the
oldest. A body whose own size limit is above `SIZE_MAX`, such as a snapshot, may grow to that limit.
However, `SIZE_MAX` applies again whenever part of a body with a smaller limit is read, so the large
body may then be aborted.
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import StreamReader

from shoal.consul.errors import ConsulError

#: The base timeout of a body in seconds, and the number of received bytes that extends the timeout
#: by one second.
TIME: Final = 30.0
RATE: Final = 10_000
#: The maximum total size of all incomplete bodies in bytes, unless the limit for a single body is
#: higher.
SIZE_MAX: Final = 128 << 20


class Bodies:
    """Reads the request bodies of one HTTP server, and tracks the size of the incomplete ones."""

    def __init__(self) -> None:
        self._sizes: dict[asyncio.Timeout, int] = {}  # the oldest first
        self._size = 0

    async def read(self, content: StreamReader, limit: int) -> tuple[bytes, int]:
        """Read a request body, and return the body and its size in bytes.

        If the body exceeds `limit` bytes, stop reading, and return `b""` and the number of bytes
        received so far.

        Raises:
            ConsulError: Reading the body timed out, or was aborted because the incomplete bodies
                together exceeded their maximum size.
        """
        parts, size, began = [], 0, asyncio.get_running_loop().time()
        time = asyncio.timeout_at(began + TIME)
        self._sizes[time] = 0
        try:
            async with time:
                async for part in content.iter_any():
                    size += len(part)
                    if size > limit:
                        return b"", size
                    parts.append(part)
                    self._count(time, len(part))
                    if not time.expired():
                        time.reschedule(began + TIME + size / RATE)
                    self._make_room(max(SIZE_MAX, limit))
        except TimeoutError:
            raise ConsulError(408, "Timed out reading the request body") from None
        finally:
            self._size -= self._sizes.pop(time, 0)
        return b"".join(parts), size

    def _count(self, time: asyncio.Timeout, size: int) -> None:
        if time in self._sizes:
            self._sizes[time] += size
            self._size += size

    def _make_room(self, limit: int) -> None:
        """Abort incomplete bodies, oldest first, until at most `limit` bytes remain buffered."""
        while self._size > limit:
            oldest = next(iter(self._sizes))
            self._size -= self._sizes.pop(oldest)
            if not oldest.expired():
                oldest.reschedule(0.0)
