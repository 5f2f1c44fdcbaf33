"""The system as programs see it while they are simulated: clocks, randomness, `print`, threads.

The standard library's own functions are replaced for the time of a run, and restored after it; so
are those that the program's modules have by `from time import time` and the like. Code that runs on
no simulated host gets the originals.
"""

from __future__ import annotations

import asyncio
import builtins
import datetime as dt
import multiprocessing.process
import os
import queue
import random
import signal
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from copy import copy
from random import Random
from types import ModuleType
from typing import Any, Final
from unittest.mock import patch

from shoal.engine import mailbox
from shoal.engine.mailbox import Mailbox
from shoal.testing.errors import refuse
from shoal.testing.patches.aliases import Change, borrowed
from shoal.testing.patches.environment import Environment
from shoal.testing.patches.event_loops import CHANGES as RUNNERS
from shoal.testing.patches.event_loops import others
from shoal.testing.patches.exits import CHANGES as ENDS
from shoal.testing.patches.files import CHANGES as FILES
from shoal.testing.patches.hashing import hasher
from shoal.testing.patches.imports import CHANGES as MODULES
from shoal.testing.patches.process import CHANGES as IDENTITY
from shoal.testing.patches.stdio import STREAMS, Hear, printer
from shoal.testing.patches.threads import CHANGES as THREADS
from shoal.testing.patches.threads import forget, is_simulated, starter
from shoal.testing.sim.loop import HERE, Loop, Part
from shoal.testing.sim.thread import current

#: What `time.time()` is when a simulation begins: 2026-01-01.
EPOCH = 1767225600.0

#: What can't be simulated, and the word for it.
GUARDED: Final = (
    (multiprocessing.process.BaseProcess, "start", "a subprocess"),
    (subprocess.Popen, "__init__", "a subprocess"),
    (os, "system", "a subprocess"),
    (os, "fork", "a subprocess"),
    (os, "posix_spawn", "a subprocess"),
    (socket.socket, "__init__", "the network"),
    (socket, "getaddrinfo", "the network"),
    (socket, "gethostbyaddr", "the network"),
    (signal, "alarm", "an alarm"),
    (signal, "setitimer", "an alarm"),
)

#: How often a program looks at the clock before that takes time: a millionth of a second each.
LOOKS: Final = 1000


class _Running:
    """The simulation that runs, or ran last.

    Attributes:
        loop: Has the time.
        rng: Makes everything that is random.
        key: Makes `hash` another one with each seed.
    """

    loop: Loop
    rng: Random
    key: bytes


@contextmanager
def simulated(loop: Loop, rng: Random, hear: Hear) -> Iterator[None]:
    """Replace what programs ask of the system.

    Args:
        loop: Has the time.
        rng: Makes everything that is random.
        hear: Called with what a host's program prints, and whether as an error.
    """
    state = random.getstate()
    random.seed(rng.getrandbits(64))
    _Running.loop, _Running.rng, _Running.key = loop, rng, copy(rng).randbytes(16)
    try:
        with ExitStack() as stack:
            changes = [*CHANGES, *others()]
            elsewhere = list(borrowed(changes))
            for where, name, value in changes:
                stack.enter_context(patch.object(where, name, value))
            for where, name, value in elsewhere:
                stack.callback(_put, where, name, getattr(where, name))
                _put(where, name, value)
            stack.enter_context(patch.object(builtins, "print", printer(hear)))
            for stream in STREAMS:
                stream.begin(hear)
                stack.enter_context(patch.object(sys, stream.name, stream))
            stack.enter_context(patch.object(sys, "argv", sys.argv))  # each program has its own
            for name in [name for name in vars(uuid) if name.startswith("_last_timestamp")]:
                stack.enter_context(patch.object(uuid, name, None))  # of another run
            yield
    finally:
        forget()
        random.setstate(state)


def _put(where: Any, name: str, value: object) -> None:
    """Set a name of a module, or of a class, and not as a test's patch."""
    if isinstance(where, ModuleType):
        vars(where)[name] = value
    else:
        setattr(where, name, value)


# --- clocks

_REAL: Final = {name: getattr(time, name) for name in dir(time)}
_DATETIME: Final = dt.datetime


def _look(here: Part) -> float:
    """Return the virtual time; it passes for those, too, who only look at the clock until then."""
    now = _Running.loop.time()
    if now != here.looked_at:
        here.looked_at, here.looks = now, 0
    here.looks += 1
    if here.looks >= LOOKS:
        here.busy_until = now + LOOKS * 1e-6
    return now


def _time() -> float:
    here = HERE.get()
    if here is None:
        return float(_REAL["time"]())
    return EPOCH + _look(here) + here.process.clock


def _monotonic() -> float:
    here = HERE.get()
    return float(_REAL["monotonic"]()) if here is None else _look(here)


def _sleep(seconds: float) -> None:
    here, strand = HERE.get(), current()
    if here is None:
        _REAL["sleep"](seconds)
    elif seconds < 0:
        raise ValueError("sleep length must be non-negative")
    elif strand is not None:
        strand.wait(asyncio.sleep(seconds))
    else:
        here.busy_until = _Running.loop.time() + seconds


def _read(clock: int) -> float:
    if HERE.get() is None:
        return float(_REAL["clock_gettime"](clock))
    return _time() if clock == time.CLOCK_REALTIME else _monotonic()


class _Kind(type):
    """Has all dates count as simulated ones, whoever made them."""

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, _DATETIME)


class _Datetime(dt.datetime, metaclass=_Kind):
    """The present time is the simulated one."""

    @classmethod
    def now(cls, tz: dt.tzinfo | None = None) -> _Datetime:
        return cls.fromtimestamp(_time(), tz)

    @classmethod
    def utcnow(cls) -> _Datetime:
        return cls.fromtimestamp(_time(), dt.UTC).replace(tzinfo=None)

    @classmethod
    def today(cls) -> _Datetime:
        return cls.now()


# --- randomness


def _urandom(size: int) -> bytes:
    return _REAL_URANDOM(size) if HERE.get() is None else _Running.rng.randbytes(size)


_REAL_URANDOM: Final = os.urandom

# --- what can't be simulated


def _guards() -> Iterator[Change]:
    def guard(kind: Any, method: str, what: str) -> Change:
        original = getattr(kind, method)

        def guarded(*args: Any, **options: Any) -> Any:
            if is_simulated():
                refuse(what, _Running.loop)
            return original(*args, **options)

        return kind, method, guarded

    for kind, method, what in GUARDED:
        if hasattr(kind, method):
            yield guard(kind, method, what)


class _Mailboxes:
    """One for each thread of a process: who stands still or dies keeps nobody else's."""

    @property
    def mailbox(self) -> Mailbox | None:
        here = HERE.get()
        return None if here is None else here.mailbox

    @mailbox.setter
    def mailbox(self, new: Mailbox) -> None:
        if (here := HERE.get()) is not None:
            here.mailbox = new


#: What is replaced: a module or class, a name of it, and the simulated thing.
CHANGES: Final = tuple(
    change
    for change in (
        (dt, "datetime", _Datetime),
        (time, "time", _time),
        (time, "time_ns", lambda: int(_time() * 1e9)),
        (time, "sleep", _sleep),
        (time, "clock_gettime", _read),
        (time, "clock_gettime_ns", lambda clock: int(_read(clock) * 1e9)),
        (time, "monotonic", _monotonic),
        (time, "monotonic_ns", lambda: int(_monotonic() * 1e9)),
        (time, "perf_counter", _monotonic),
        (time, "perf_counter_ns", lambda: int(_monotonic() * 1e9)),
        (os, "environ", Environment()),
        (builtins, "hash", hasher(lambda: _Running.key)),
        (os, "urandom", _urandom),
        (random, "_urandom", _urandom),  # behind `SystemRandom` and `secrets`
        *ENDS,
        *FILES,
        *IDENTITY,
        *THREADS,
        (threading.Thread, "start", starter(lambda: _Running.loop)),
        *MODULES,
        *RUNNERS,
        (threading, "_time", _monotonic),
        (queue, "time", _monotonic),
        (mailbox, "_here", _Mailboxes()),
        *_guards(),
    )
    if hasattr(*change[:2])
)
