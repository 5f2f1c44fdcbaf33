"""Simulates signals, `os._exit` and `atexit` for the processes of a simulation."""

from __future__ import annotations

import _thread
import asyncio
import atexit
import errno
import os
import signal
import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, NoReturn

from shoal.testing.errors import refuse
from shoal.testing.patches.state import Running, replacing
from shoal.testing.sim.host import Host
from shoal.testing.sim.process import HERE, Process, program
from shoal.testing.sim.thread import SimulatedThread, current, halt


def _process() -> Process:
    here = HERE.get()
    assert here is not None
    return here.process


def _register(function: Callable[..., Any], /, *args: Any, **options: Any) -> Callable[..., Any]:
    _process().exits.append((function, args, options))
    return function


def _unregister(function: Callable[..., Any]) -> None:
    process = _process()
    process.exits[:] = [each for each in process.exits if each[0] != function]


def _exit(code: int) -> NoReturn:
    _process().leave(code)
    halt()


# --- signals


def deliver(host: Host, number: int) -> bool:
    """Send signal `number` to a host's process.

    Return True if the process handles, ignores or blocks the signal, or waits for the signal in
    `signal.sigwait`. Otherwise return False; the caller must then apply the default action.
    """
    process, world = host.process, host.world
    for waiter in process.signal_waiters:
        if isinstance(waiter, _SignalWait) and number in waiter.signals and not waiter.done():
            waiter.set_result(number)
            return True
    if number in process.signal_masks[None]:
        process.pending_signals.add(number)
        return True
    handler = process.signal_handlers.get(number, signal.SIG_DFL)
    callback = process.loop_signal_handlers.get(number)
    if handler is signal.SIG_IGN and callback is None:
        return True
    thread = process.main_thread
    in_thread = callback is None and thread is not None and not thread.runs_loop
    if callback is None and callable(handler):
        callback = partial(handler, signal.Signals(number), None)
    if callback is None:
        return False
    work = _handle(process, number, callback, in_thread=in_thread)
    world.inside(host, lambda: world.loop.spawn(work), process.application)
    return True


async def _handle(
    process: Process, number: int, callback: Callable[[], object], *, in_thread: bool
) -> None:
    """Run a signal handler. If the handler raises, re-raise the exception in the main thread."""
    try:
        await SimulatedThread(callback).run() if in_thread else callback()
    except (Exception, SystemExit, KeyboardInterrupt) as error:  # noqa: BLE001
        process.interrupt(error)
        return
    for waiter in process.signal_waiters:
        if not isinstance(waiter, _SignalWait) and not waiter.done():
            waiter.set_result(number)


def _raise(number: int = signal.SIGINT) -> None:
    if not deliver(Running.world.hosts[_process().host], number):
        _exit(128 + number)


def _kill(process: int, number: int) -> None:
    """Simulate `os.kill`. A simulated process can send a signal only to itself."""
    if process not in (0, -1, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    if number:
        _raise(number)


def _kill_thread(_: int, number: int, /) -> None:
    """Simulate `signal.pthread_kill`, by sending the signal to the caller's simulated process."""
    if number:
        _raise(number)


def _members(numbers: Iterable[int]) -> set[int]:
    """Return signal numbers as `signal.Signals` members, where such members exist."""
    known = {int(member): member for member in signal.Signals}
    return {known.get(number, number) for number in numbers}


def _set_mask(how: int, mask: Iterable[int]) -> set[int]:
    """Simulate `signal.pthread_sigmask`. Only the main thread's mask defers signals."""
    process, thread = _process(), threading.current_thread()
    masks, key = process.signal_masks, thread if thread in process.threads else None
    previous, given = masks.get(key, masks[None]), frozenset(mask)
    results: dict[int, frozenset[int]] = {
        signal.SIG_BLOCK: previous | given,
        signal.SIG_UNBLOCK: previous - given,
        signal.SIG_SETMASK: given,
    }
    if how not in results:
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    masks[key] = results[how] - {signal.SIGKILL, signal.SIGSTOP}
    for number in sorted(process.pending_signals - masks[None]):
        process.pending_signals.remove(number)
        _raise(number)
    return _members(previous)


def _get_handler(number: int) -> Any:
    default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
    return _process().signal_handlers.get(number, default)


def _set_handler(number: int, handler: Any) -> Any:
    previous = _get_handler(number)
    _process().signal_handlers[number] = handler
    return previous


class _SignalWait(asyncio.Future[int]):
    """The future on which a thread in `signal.sigwait` waits.

    A signal can complete this future even if the process has no handler for that signal.
    """

    def __init__(self, signals: frozenset[int]) -> None:
        super().__init__()
        self.signals = signals


def _wait(create: Callable[[], asyncio.Future[int]], timeout: float | None = None) -> int | None:
    """Block until a signal completes the future `create()`; return None after `timeout` seconds."""
    thread, process = current(), _process()
    if thread is None:
        refuse("a blocking call in an async function")

    async def wait() -> int | None:
        process.signal_waiters.append(waiter := create())
        try:
            await asyncio.wait([waiter], timeout=timeout)
        finally:
            process.signal_waiters.remove(waiter)
        return waiter.result() if waiter.done() else None

    number: int | None = thread.wait(wait())
    return number


def _wait_for(sigset: Iterable[int], timeout: float | None = None, /) -> int | None:
    """Simulate `signal.sigwait`; return None if no signal arrives within `timeout` seconds."""
    signals, pending = frozenset(sigset), _process().pending_signals
    number = min(pending & signals, default=None)
    if number is None and timeout != 0:
        number = _wait(partial(_SignalWait, signals), timeout)
    if number is None:
        return None
    pending.discard(number)
    return _members([number]).pop()


def _wait_for_info(sigset: Iterable[int], timeout: float | None = None, /) -> Any:
    """Simulate `signal.sigwaitinfo` and `signal.sigtimedwait`. Only `si_signo` is not zero."""
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    number = _wait_for(sigset, timeout)
    return None if number is None else signal.struct_siginfo((int(number), 0, 0, 0, 0, 0, 0))


_FUNCTIONS: Final[tuple[tuple[Any, str, Callable[..., Any]], ...]] = (
    (signal, "pause", partial(_wait, asyncio.Future)),
    (signal, "sigwait", _wait_for),
    (signal, "sigwaitinfo", _wait_for_info),
    (signal, "sigtimedwait", _wait_for_info),
    (signal, "sigpending", lambda: _members(_process().pending_signals)),
    (signal, "pthread_sigmask", _set_mask),
    (signal, "pthread_kill", _kill_thread),
    (signal, "raise_signal", _raise),
    (_thread, "interrupt_main", _raise),
    (os, "_exit", _exit),
    (os, "abort", lambda: _exit(128 + signal.SIGABRT)),
    (os, "kill", _kill),
    (os, "killpg", lambda _, number: _kill(0, number)),
)

CHANGES: Final = (
    *(replacing(*each, when=program) for each in _FUNCTIONS if hasattr(*each[:2])),
    replacing(signal, "signal", _set_handler),
    replacing(signal, "getsignal", _get_handler),
    replacing(atexit, "register", _register),
    replacing(atexit, "unregister", _unregister),
)
