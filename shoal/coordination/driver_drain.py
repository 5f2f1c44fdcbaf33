"""Releases the holds of a stopping `DriverCoordinator`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from shoal.coordination.drain import Drain
from shoal.engine.latch import Latch
from shoal.errors import NotRunning

#: Maximum seconds that a stop waits for the holders' blocks and their releases.
DRAIN_TIMEOUT: Final = 5.0

_POLL_INTERVAL: Final = 0.01

STOPPED: Final = "the coordinator has stopped"


class DriverDrain(Drain):
    """Tracks the waiters, the `async with` blocks and the releases of one coordinator."""

    def __init__(self) -> None:
        self._stopping = Latch()
        self._users: dict[object, Callable[[str], bool] | None] = {}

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

    async def run(self) -> None:
        """Interrupt the waiters and the blocks, and wait for their releases.

        A cancellation is raised afterwards: in a `TaskGroup`, the first block's `LockLost` causes
        one, and the other holds must still be released.
        """
        self._stopping.set()
        now, cancellation = asyncio.get_running_loop().time, None
        deadline = now() + DRAIN_TIMEOUT
        while self._interrupt() and now() < deadline:
            try:
                await asyncio.sleep(min(_POLL_INTERVAL, deadline - now()))
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation is not None:
            raise cancellation

    def _interrupt(self) -> bool:
        """Return whether any user remains."""
        for user, interrupt in list(self._users.items()):
            if interrupt is not None and not interrupt(STOPPED):
                self.discard(user)
        return bool(self._users)
