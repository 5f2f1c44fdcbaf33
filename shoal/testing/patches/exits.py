"""How simulated processes end by themselves, and the signals that they wait for in vain."""

from __future__ import annotations

import _thread
import asyncio
import atexit
import errno
import os
import signal
from collections.abc import Callable
from typing import Any, Final

from shoal.testing.errors import refuse
from shoal.testing.sim.loop import HERE, Part
from shoal.testing.sim.thread import Killed, current


def _register(function: Callable[..., Any], *args: Any, **options: Any) -> Callable[..., Any]:
    """Have a function called when the program ends by itself, as `atexit` does it."""
    here = HERE.get()
    if here is None:
        return _REAL_REGISTER(function, *args, **options)
    here.process.exits.append((function, args, options))
    return function


def _unregister(function: Callable[..., Any]) -> None:
    here = HERE.get()
    if here is None:
        _REAL_UNREGISTER(function)
    else:
        here.process.exits[:] = [each for each in here.process.exits if each[0] != function]


_REAL_REGISTER: Final = atexit.register
_REAL_UNREGISTER: Final = atexit.unregister


def _program() -> Part | None:
    """Return whose code runs, unless it is the test's."""
    here = HERE.get()
    return None if here is None or here.process.is_test else here


def _exit(code: int) -> Any:
    """End the simulated process at once, as `os._exit` does."""
    here, strand = _program(), current()
    if here is None:
        return _REAL_EXIT(code)
    if strand is not None:
        strand.wait(_never(lambda: here.process.leave(code)))
    here.process.leave(code)
    raise Killed


async def _never(begin: Callable[[], object] = bool) -> None:
    begin()
    await asyncio.get_running_loop().create_future()


def _kill(process: int, number: int) -> None:
    """Have a simulated process end itself, or its group; it finds no other on its host."""
    if _program() is None:
        _REAL_KILL(process, number)
    elif process not in (0, -1, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    elif number:
        _exit(128 + number)


def _kill_group(group: int, number: int) -> None:
    """Do what `os.killpg` does, for the only group of a simulated host."""
    if _program() is None:
        _REAL_KILL_GROUP(group, number)
    else:
        _kill(0, number)


def _raise(number: int = signal.SIGINT) -> None:
    """Do what `signal.raise_signal` and `_thread.interrupt_main` do."""
    if _program() is None:
        _REAL_RAISE(number)
    else:
        _exit(128 + number)


_REAL_RAISE: Final = signal.raise_signal
_REAL_EXIT: Final = os._exit
_REAL_KILL: Final = os.kill
_REAL_KILL_GROUP: Final[Any] = getattr(os, "killpg", None)


def _signal(number: Any, handler: Any) -> Any:
    """Do nothing on a simulated host: its processes are killed without notice."""
    return _REAL_SIGNAL(number, handler) if HERE.get() is None else signal.SIG_DFL


_REAL_SIGNAL: Final = signal.signal


def _waiting(name: str) -> Callable[..., Any]:
    """Return what waits for a signal, and on a simulated host for ever."""
    original: Any = getattr(signal, name, None)

    def wait(*signals: Any) -> Any:
        strand = current()
        if strand is not None:
            return strand.wait(_never())
        if _program() is not None:
            refuse("a blocking call in an async function")
        return original(*signals)

    return wait


#: What is replaced: a module, a name of it, and the simulated thing.
CHANGES: Final = (
    (signal, "signal", _signal),
    (signal, "pause", _waiting("pause")),
    (signal, "sigwait", _waiting("sigwait")),
    (signal, "raise_signal", _raise),
    (_thread, "interrupt_main", _raise),
    (os, "_exit", _exit),
    (os, "abort", lambda: _exit(128 + signal.SIGABRT)),
    (os, "kill", _kill),
    (os, "killpg", _kill_group),
    (atexit, "register", _register),
    (atexit, "unregister", _unregister),
)
