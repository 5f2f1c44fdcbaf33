"""Signal handling for commands: clean up, then exit with a code that supervisors can check."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from shoal.base.platforms import signals

#: After SIGHUP, the exit code is this value plus the signal number, as shells report it.
_SIGNALLED: Final = 128
#: The signals with which a supervisor or a user stops a command.
_STOPPING: Final = signals("SIGINT", "SIGTERM", "SIGBREAK")
_HANDLED: Final = (*_STOPPING, *signals("SIGHUP"))


@contextmanager
def ended_by_signals(code: int) -> Iterator[None]:
    """Raise `SystemExit` on SIGINT, SIGTERM or SIGHUP, so that the `with` block can clean up.

    An ignored signal stays ignored. Outside the main thread, this context manager has no effect.

    Args:
        code: The exit code after SIGINT or SIGTERM. A command that may run as a service should pass
            0, because by default systemd treats any other code as a failure. After SIGHUP, the exit
            code is 129.
    """
    if threading.current_thread() is not threading.main_thread():
        yield  # only the main thread can handle signals
        return

    def end(number: int, _: object) -> None:
        for handled in before:
            signal.signal(handled, signal.SIG_IGN)  # the command is already stopping
        raise SystemExit(code if number in _STOPPING else _SIGNALLED + number)

    before = {
        number: signal.signal(number, end)
        for number in _HANDLED
        if signal.getsignal(number) is not signal.SIG_IGN  # keep ignored signals ignored (`nohup`)
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def undisturbed() -> Iterator[None]:
    """Defer the handlers of SIGINT, SIGTERM and SIGHUP until the end of a `with` block.

    Only handlers that are Python functions are deferred. Outside the main thread, this context
    manager has no effect.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    came: list[int] = []
    before = {
        number: signal.signal(number, lambda number, _: came.append(number))
        for number in _HANDLED
        if callable(signal.getsignal(number))
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        for caught in came:
            signal.raise_signal(caught)
