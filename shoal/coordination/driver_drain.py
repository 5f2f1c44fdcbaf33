"""Releases the holds of a stopping `DriverCoordinator`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from shoal.coordination.drain import Drain
from shoal.engine.latch import Latch
from shoal.errors import NotRunning

#: Maximum seconds that a stop waits for the holders' blocks and their releases.
DRAIN_TIMEOUT: Final = 5.0

STOPPED: Final = "the coordinator has stopped"


class DriverDrain(Drain):
    """Tracks the waiters, the `async with` blocks and the releases of one coordinator."""

    def __init__(self) -> None:
        self._stopping = Latch()
        self._users: dict[object, Callable[[str], bool] | None] = {}
        self._discarded = asyncio.Event()

    @asynccontextmanager
    async def acquiring(self) -> AsyncIterator[None]:
        if self._stopping.is_set:
            await asyncio.sleep(0)  # A caller that retries at once must not block the loop.
            raise NotRunning(STOPPED)
        self.add(waiter := object())
        try:
            async with self._stopping.interrupting():
                yield
        finally:
            self.discard(waiter)
        if self._stopping.is_set:
            raise NotRunning(STOPPED)

    def add(self, user: object, interrupt: Callable[[str], bool] | None = None) -> None:
        self._users[user] = interrupt

    def discard(self, user: object) -> None:
        self._users.pop(user, None)
        self._discarded.set()

    async def run(self) -> None:
        """Interrupt the waiters and the blocks, and wait for their releases."""
        self._stopping.set()
        for user, interrupt in list(self._users.items()):
            if interrupt is not None and not interrupt(STOPPED):
                self.discard(user)
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                while self._users:
                    self._discarded.clear()
                    await self._discarded.wait()
