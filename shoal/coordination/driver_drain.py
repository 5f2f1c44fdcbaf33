"""Releases the holds of a stopping `DriverCoordinator`.

Any work in an executor may belong to any hold. The executors must therefore be idle before a block
is cancelled, and again before its hold is released. Otherwise the hold expires.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import cache
from typing import Final

from shoal.coordination.drain import Drain, Interrupt
from shoal.coordination.driver_executors import ExecutorMonitor
from shoal.engine.latch import Latch
from shoal.errors import NotRunning

LOGGER = logging.getLogger("shoal.node")

#: Maximum seconds that a stop waits for the executors, the holders' blocks and their releases.
DRAIN_TIMEOUT: Final = 5.0

_POLL_INTERVAL: Final = 0.01

STOPPED: Final = "the coordinator has stopped"


class DriverDrain(Drain):
    """Tracks the waiters, the `async with` blocks and the releases of one coordinator."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._stopping = Latch()
        self._users: dict[object, Interrupt | None] = {}
        self._executors_idle: asyncio.Event | None = None  # while a release waits for it
        self._holders: dict[object, asyncio.Task[object] | None] = {}  # by block
        self._polling = asyncio.Lock()

    @asynccontextmanager
    async def acquiring(self) -> AsyncIterator[None]:
        if self.is_stopping:
            await asyncio.sleep(0)  # A caller that retries at once must not block the loop.
            raise NotRunning(STOPPED)
        self.add(waiter := object())
        try:
            async with self._stopping.interrupting():
                yield
        finally:
            self.discard(waiter)
        if self.is_stopping:
            raise NotRunning(STOPPED)

    def add(self, user: object, interrupt: Interrupt | None = None) -> None:
        self._users[user] = interrupt
        if interrupt is not None:
            self._holders[user] = asyncio.current_task()

    def discard(self, user: object) -> None:
        self._users.pop(user, None)
        self._holders.pop(user, None)

    async def wait_for_executors(self, ttl: float) -> None:
        idle = self._executors_idle = self._executors_idle or asyncio.Event()
        executors = ExecutorMonitor(self)
        deadline = time.monotonic() + DRAIN_TIMEOUT + ttl
        async with self._polling:  # One caller polls for all, until `run` takes over.
            while not idle.is_set() and not self.is_stopping:
                if (began := time.monotonic()) >= deadline:
                    LOGGER.warning("%s: hands a job back while an executor is busy", self._name)
                    return
                self._resume_releases(executors.is_busy)
                await _pause(began, deadline)
        await idle.wait()

    async def run(self) -> None:
        """Interrupt the waiters and the blocks, and wait for their releases.

        A cancellation is raised afterwards: in a `TaskGroup`, the first block's `LockLost` causes
        one, and the other holds must still be released.
        """
        self.is_stopping = True
        self._stopping.set()
        executors = ExecutorMonitor(self, set(self._holders.values()))
        cancellation = None
        deadline = time.monotonic() + DRAIN_TIMEOUT
        while (began := time.monotonic()) < deadline and self._poll(executors):
            try:
                await _pause(began, deadline)
            except asyncio.CancelledError as error:
                cancellation = error
        if self._users and executors.was_busy:
            LOGGER.warning(
                "%s: the remaining holds expire, because an executor is still busy,"
                " or another concurrent.futures.Future is unfinished",
                self._name,
            )
        if cancellation is not None:
            raise cancellation

    def _poll(self, executors: ExecutorMonitor) -> bool:
        """Advance the blocks and the releases, and return whether any user remains."""
        is_busy = cache(executors.is_busy)
        for user, interrupt in list(self._users.items()):
            if interrupt is not None and not interrupt(STOPPED, is_busy):
                self.discard(user)
        self._resume_releases(is_busy)
        return bool(self._users)

    def _resume_releases(self, is_busy: Callable[[], bool]) -> None:
        if self._executors_idle is not None and not is_busy():
            self._executors_idle.set()
            self._executors_idle = None


async def _pause(began: float, deadline: float) -> None:
    """Sleep as long as the poll took, so that scans of a large heap do not starve Raft."""
    now = time.monotonic()
    await asyncio.sleep(min(max(_POLL_INTERVAL, now - began), deadline - now))
