"""Limits on request bodies: a timeout per body, and a maximum total size of incomplete bodies.

A client has `TIME` seconds to send a body, plus one second for each `RATE` bytes that it has sent.
If the partly received bodies together exceed `SIZE_MAX` bytes, the server aborts the upload that
started first. An upload without pauses is rarely aborted, because it normally finishes before it
becomes the oldest upload.

Some bodies, such as snapshots, have an individual size limit above `SIZE_MAX`. While the server is
receiving such a body, the maximum total size is raised to that limit.
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import StreamReader

from shoal.base import timeouts
from shoal.runtime.servers.consul.errors import ConsulError

#: The base timeout of a body in seconds, and the number of received bytes that extends the timeout
#: by one second.
TIME: Final = 30.0
RATE: Final = 10_000
#: The maximum total size of all incomplete bodies in bytes, unless the limit for a single body is
#: higher.
SIZE_MAX: Final = 128 << 20


class Bodies:
    """Reads request bodies for an HTTP server, and limits the total size of incomplete bodies."""

    def __init__(self) -> None:
        self._sizes: dict[asyncio.Timeout, int] = {}  # the oldest first
        self._size = 0
        self._large_limits: dict[asyncio.Timeout, int] = {}  # only limits above `SIZE_MAX`

    async def read(self, content: StreamReader, limit: int) -> tuple[bytes, int]:
        """Read a request body, and return the body and its size in bytes.

        If the body exceeds `limit` bytes, stop reading, and return `b""` and the number of bytes
        received so far.

        Raises:
            ConsulError: Reading the body timed out, or was aborted because the incomplete bodies
                together exceeded their maximum size.
        """
        parts, size, began = [], 0, asyncio.get_running_loop().time()
        time = timeouts.timeout_at(began + TIME)
        self._sizes[time] = 0
        if limit > SIZE_MAX:
            self._large_limits[time] = limit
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
                    self._make_room()
        except TimeoutError:
            raise ConsulError(408, "Timed out reading the request body") from None
        finally:
            self._forget(time)
        return b"".join(parts), size

    def _count(self, time: asyncio.Timeout, size: int) -> None:
        if time in self._sizes:
            self._sizes[time] += size
            self._size += size

    def _forget(self, time: asyncio.Timeout) -> None:
        self._size -= self._sizes.pop(time, 0)
        self._large_limits.pop(time, None)

    def _make_room(self) -> None:
        """Abort the oldest incomplete request bodies until the rest fit the total size limit."""
        while self._size > max(self._large_limits.values(), default=SIZE_MAX):
            oldest = next(iter(self._sizes))
            self._forget(oldest)
            if not oldest.expired():
                oldest.reschedule(0.0)
