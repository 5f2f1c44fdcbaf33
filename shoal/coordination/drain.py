"""The hooks through which a stopping client ends its waiters and holders in order."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext


class Drain:
    """Tracks nothing, for a client that leaves its holds to expire; see `DriverDrain`."""

    def acquiring(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that raises `NotRunning` if the client begins to stop."""
        return nullcontext()

    def add(self, user: object, interrupt: Callable[[str], bool] | None = None) -> None:
        """Delay the stop until `discard(user)`.

        The stop keeps calling `interrupt` with the reason, and waits while the result is True.
        """

    def discard(self, user: object) -> None:
        """Stop waiting for `user`."""
