"""The signals that end a command: it cleans up first, and its exit code tells supervisors."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

#: Added to the number of a signal that ended us, for the exit code.
_SIGNALLED: Final = 128
#: The signals by which a supervisor or a person stops a command.
_STOPPING: Final = frozenset({signal.SIGINT, signal.SIGTERM})


@contextmanager
def ended_by_signals(code: int) -> Iterator[None]:
    """Have signals end a block as errors do, so that it can clean up.

    Args:
        code: The exit code of a command that was stopped: systemd takes any but 0 for a failure.
    """
    if threading.current_thread() is not threading.main_thread():
        yield  # only the main thread can handle signals
        return

    def end(number: int, _: object) -> None:
        for handled in before:
            signal.signal(handled, signal.SIG_IGN)  # we are ending already
        raise SystemExit(code if number in _STOPPING else _SIGNALLED + number)

    before = {
        number: signal.signal(number, end)
        for number in (*sorted(_STOPPING), signal.SIGHUP)
        if signal.getsignal(number) is not signal.SIG_IGN  # as with `nohup`
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def undisturbed() -> Iterator[None]:
    """Delay signals until the end of the block."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    came: list[int] = []
    before = {
        number: signal.signal(number, lambda number, _: came.append(number))
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
        if callable(signal.getsignal(number))
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        for caught in came:
            signal.raise_signal(caught)
