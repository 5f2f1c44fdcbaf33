"""The hooks through which a stopping client ends its waiters and holders in order."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TypeAlias

#: Takes the reason for the stop, and a function that returns whether an executor is busy.
Interrupt: TypeAlias = Callable[[str, Callable[[], bool]], bool]


class Drain:
    """Tracks nothing, for a client that leaves its holds to expire; see `DriverDrain`."""

    is_stopping = False

    def acquiring(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that raises `NotRunning` if the client begins to stop."""
        return nullcontext()

    def add(self, user: object, interrupt: Interrupt | None = None) -> None:
        """Delay the stop until `discard(user)`.

        The stop keeps calling `interrupt`, and waits while the result is True.
        """

    def discard(self, user: object) -> None:
        """Stop waiting for `user`."""

    async def wait_for_executors(self, ttl: float) -> None:
        """Wait until no executor is busy, or about as long as a stop and an expiry would take."""
