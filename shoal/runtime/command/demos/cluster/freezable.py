"""Freeze a member inside a running process, as SIGSTOP freezes a whole process.

`Freezable` wraps a `Memberlist` state machine and provides the methods that a socket driver calls,
so the driver can run the wrapper instead of the `Memberlist`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from memberlist import Address, Memberlist

#: Maximum number of inputs queued while a member is frozen; kernel buffers are limited too.
WAITING_MAX = 1000


class Freezable:
    """Wraps a `Memberlist` state machine so that the state machine can be frozen.

    While the state machine is frozen, no timer fires, and inputs are queued as the kernel queues
    packets for a stopped process.
    """

    def __init__(self, machine: Memberlist) -> None:
        self.machine = machine
        self.is_frozen = False
        self._waiting: list[tuple[Callable[..., None], tuple[Any, ...]]] = []

    def poll(self) -> object | None:
        """Pop the oldest output; return None if there is none or `is_frozen` is set."""
        return None if self.is_frozen else self.machine.poll()

    def next_timeout(self) -> float | None:
        """Return the time at which to call `handle_timeout`; None while frozen."""
        return None if self.is_frozen else self.machine.next_timeout()

    def stream_accepted(self, source: Address, now: float) -> int:
        """Accept a connection, even while the member is frozen (paused).

        This imitates the kernel, which accepts connections for a process that SIGSTOP has stopped.
        """
        return self.machine.stream_accepted(source, now)

    def freeze(self, _: float) -> None:
        """Suspend the state machine's timers, inputs and outputs until `thaw` is called."""
        self.is_frozen = True

    def thaw(self, now: float) -> None:
        """Unfreeze the state machine: fire overdue timers, then process the queued inputs."""
        self.is_frozen = False
        self.machine.handle_timeout(now)
        waiting, self._waiting = self._waiting, []
        for method, args in waiting:
            method(*args, now)

    def __getattr__(self, name: str) -> Callable[..., None]:
        """Return a wrapper for the state machine's method `name`.

        While the state machine is frozen, the wrapper queues calls instead of making them. A call
        is dropped if `WAITING_MAX` calls are already queued. The method's last argument must be the
        current time.
        """
        method = getattr(self.machine, name)

        def give(*args: Any) -> None:
            if not self.is_frozen:
                method(*args)
            elif len(self._waiting) < WAITING_MAX:
                self._waiting.append((method, args[:-1]))

        return give
