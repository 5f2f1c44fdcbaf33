"""The sessions of an `https://` client, which a background thread renews for a blocked loop.

The production code runs, with two corrections. The thread and the program share one simulated
event loop. And `time.sleep` in a coroutine returns at once, with the program's clock set ahead, so
the code after it runs before the thread has made the renewals of that period.
"""

from __future__ import annotations

from contextvars import copy_context
from typing import Any

from shoal.base.engine.latch import Latch
from shoal.coordination.backends.lease import Lease
from shoal.remote.thread_renewed_sessions import ThreadRenewedSessions, _Session
from shoal.testing.sim.host import current


class SimulatedSessions(ThreadRenewedSessions):
    """The sessions of one simulated client."""

    def create(self, ttl: float) -> Lease:
        return _SimulatedSession(self, self._store, ttl, self._active, self._releases)


class _SimulatedSession(_Session):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._world, self._program = current().world, copy_context()

    def count_turns(self, turns: int, latch: Latch) -> None:
        """Count the turns of the program, although the background thread has scheduled the call."""
        self._loop.call_soon(super().count_turns, turns, latch, context=self._program)

    @property
    def remaining(self) -> float:
        """Count on the thread's coming renewals, unless a fault could prevent them."""
        world, left = self._world, super().remaining
        ahead = world.loop.time() - world.network.now
        if left <= 0 < ahead and self.is_needed and world.is_quiet_for(ahead):
            return float(left + ahead)
        return left
