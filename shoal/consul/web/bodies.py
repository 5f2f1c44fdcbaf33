"""The bodies of requests under way: each has a time, and all together have a size.

A body has `TIME`, and a second more for each `RATE` bytes that have come. If all unfinished ones
together have more than `SIZE_MAX` bytes, the one that began first is given up: who sends his body
without a break is done before.
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import StreamReader

from shoal.consul.errors import ConsulError

#: Seconds for a body, and the bytes that earn it another one.
TIME: Final = 30.0
RATE: Final = 10_000
#: The most bytes of all unfinished bodies, unless a single one may be larger.
SIZE_MAX: Final = 128 << 20


class Bodies:
    """The unfinished bodies of one server."""

    def __init__(self) -> None:
        self._sizes: dict[asyncio.Timeout, int] = {}  # the oldest first
        self._size = 0

    async def read(self, content: StreamReader, limit: int) -> tuple[bytes, int]:
        """Return a body and its size; of one with more than `limit` bytes only the size so far.

        Raises:
            ConsulError: It takes too long.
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
            raise ConsulError(408, "The body of the request takes too long") from None
        finally:
            self._size -= self._sizes.pop(time, 0)
        return b"".join(parts), size

    def _count(self, time: asyncio.Timeout, size: int) -> None:
        if time in self._sizes:
            self._sizes[time] += size
            self._size += size

    def _make_room(self, limit: int) -> None:
        """Give up the oldest bodies while all together are too large."""
        while self._size > limit:
            oldest = next(iter(self._sizes))
            self._size -= self._sizes.pop(oldest)
            if not oldest.expired():
                oldest.reschedule(0.0)
