"""Replaces parts of the standard library for the duration of one simulation.

For callers outside the simulation, the replaced functions behave like the originals. The original
functions are restored temporarily while simulated code imports a library. Otherwise, the library
could keep a reference to a replacement after the simulation has ended.
"""

from __future__ import annotations

import builtins
import importlib
import logging
import multiprocessing.process
import os
import random
import signal
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from copy import copy
from importlib.machinery import ModuleSpec
from random import Random
from types import ModuleType
from typing import Any, Final
from unittest.mock import patch

from shoal.base.engine import mailbox
from shoal.base.engine.mailbox import Mailbox
from shoal.base.net import listeners
from shoal.runtime.node.server import limiter
from shoal.testing.patches import (
    clocks,
    errors,
    event_loops,
    exits,
    file_locks,
    files,
    imports,
    native,
    process,
    sockets,
    stdio,
    threads,
)
from shoal.testing.patches.aliases import aliases
from shoal.testing.patches.state import Change, Running, guard, is_simulated, replacing
from shoal.testing.patches.stdio import STREAMS, Listener, printer, shared_loggers
from shoal.testing.sim.process import HERE, outside
from shoal.testing.sim.world import World

#: The functions that cannot be simulated, each with the feature name that its `CannotSimulate`
#: message uses.
GUARDED: Final = (
    (multiprocessing.process.BaseProcess, "start", "a subprocess"),
    (subprocess.Popen, "__init__", "a subprocess"),
    (os, "system", "a subprocess"),
    (os, "fork", "a subprocess"),
    (os, "forkpty", "a subprocess"),
    (os, "posix_spawn", "a subprocess"),
    (os, "posix_spawnp", "a subprocess"),
    (os, "execv", "an `os.exec*` call"),  # the other variants call `execv` or `execve`
    (os, "execve", "an `os.exec*` call"),
    (signal, "pidfd_send_signal", "a signal to a process file descriptor"),
    (signal, "alarm", "an alarm signal"),
    (signal, "setitimer", "an alarm signal"),
)

_BOOTSTRAP: Final[Any] = importlib._bootstrap  # noqa: SLF001 - there is no public hook
_LOAD: Final = _BOOTSTRAP._load_unlocked  # noqa: SLF001
_MISSING: Final = object()


class _Patches:
    """The monkeypatches of one simulation, which can be removed and installed again."""

    def __init__(self) -> None:
        self._saved: list[Change] = []
        self._fakes: dict[int, object] = {}
        self._scanned: set[str] = set()

    def install(self, changes: Iterable[Change]) -> None:
        """Install the patches in `changes`, and also patch other names for the same objects.

        For example, `from time import sleep` gives the importing module its own name for
        `time.sleep`.
        """
        changes = list(changes)
        for owner, name, fake in changes:
            if (isinstance(owner, ModuleType) and callable(fake)) or name == "environ":
                self._fakes.setdefault(id(getattr(owner, name)), fake)
        modules = {name: each for name, each in sys.modules.items() if name not in self._scanned}
        self._scanned.update(modules)
        changes += aliases(modules.values(), self._fakes)
        changes += native.guards(modules)
        self._saved += [(owner, name, _swap(owner, name, fake)) for owner, name, fake in changes]

    def remove(self) -> list[Change]:
        """Undo all patches, and return them in the order in which they were installed."""
        saved, self._saved = self._saved, []
        removed = [(owner, name, _swap(owner, name, value)) for owner, name, value in saved[::-1]]
        return removed[::-1]

    def load(self, spec: ModuleSpec) -> Any:
        """Import a module, without the simulator's patches if the module is a library.

        If simulated code imports a library, the patches are removed during the import. The library
        therefore sees the real standard library. The modules of the program under test are imported
        with the patches installed.
        """
        if not is_simulated() or imports.is_program_spec(spec):
            return _LOAD(spec)
        had_uvloop, state = "uvloop" in sys.modules, random.getstate()
        removed = self.remove()
        try:
            with outside(), shared_loggers():
                return _LOAD(spec)
        finally:
            random.setstate(state)
            # The program's own modules get the replacements by importing them.
            self._scanned.update(filter(imports.is_program_name, list(sys.modules)))
            self._saved = [(owner, name, _swap(owner, name, fake)) for owner, name, fake in removed]
            with outside():
                self.install([] if had_uvloop else event_loops.uvloop_changes())


def _swap(owner: Any, name: str, value: object) -> object:
    """Set the attribute `name` of `owner`, and return the attribute's previous value.

    If `owner` is a module, its `__dict__` is changed directly, so that no custom `__setattr__`
    runs.
    """
    if isinstance(owner, ModuleType):
        previous = vars(owner).get(name, _MISSING)
        vars(owner).pop(name, None) if value is _MISSING else vars(owner).update({name: value})
        return previous
    previous = vars(owner).get(name, _MISSING) if isinstance(owner, type) else getattr(owner, name)
    delattr(owner, name) if value is _MISSING else setattr(owner, name, value)
    return previous


@contextmanager
def simulated(world: World, rng: Random, listener: Listener) -> Iterator[None]:
    """Replace the standard library's operating system functions during the `with` block.

    Args:
        world: The simulation.
        rng: The generator behind the simulated `os.urandom` and the default seeds of `random`.
        listener: Receives the output of the programs.
    """
    with ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(logging.disable, logging.root.manager.disable)
        random.seed(rng.getrandbits(64))
        stack.callback(setattr, Running, "world", None)
        Running.world, Running.rng, Running.key = world, rng, copy(rng).randbytes(16)
        stack.enter_context(_no_resource_warnings())
        stack.callback(threads.forget_pools)
        stack.callback(files.close_files)
        stack.enter_context(clocks.wall_clock())
        if any(name.lower().endswith("_proxy") for name in os.environ):  # a real proxy
            stack.enter_context(patch.dict(os.environ, no_proxy="*", NO_PROXY="*"))
        for stream in STREAMS:
            stream.begin(listener)
        patches = _Patches()
        stack.callback(patches.remove)
        with outside():
            patches.install(
                [*CHANGES, *_per_run(listener), (_BOOTSTRAP, "_load_unlocked", patches.load)]
            )
        yield


@contextmanager
def _no_resource_warnings() -> Iterator[None]:
    """Suppress `ResourceWarning`, because a killed process cannot close its resources."""
    filters: Any = warnings.filters
    entry = ("ignore", None, ResourceWarning, None, 0)
    filters.insert(0, entry)
    try:
        yield
    finally:
        with suppress(ValueError):
            filters.remove(entry)


def _per_run(listener: Listener) -> Iterator[Change]:
    yield from event_loops.uvloop_changes()
    for owner, name, fake in (*files.TIMESTAMP_CHANGES, *file_locks.CHANGES):
        if getattr(owner, name) is getattr(fake, "__wrapped__", None):  # the test has not mocked it
            yield owner, name, fake
    yield builtins, "print", printer(listener)
    yield from ((sys, stream.name, stream) for stream in STREAMS)
    yield sys, "argv", sys.argv  # each process sets its own
    yield tempfile, "_name_sequence", None  # a generator that an earlier run has seeded
    if not all(map(os.path.isabs, sys.path)):  # the working directory changes
        yield sys, "path", list(map(os.path.abspath, sys.path))


# --- randomness


def _random_bytes(size: int, *_: int) -> bytes:
    return Running.rng.randbytes(size)


def _seed(self: Random, a: Any = None, version: int = 2) -> None:
    _REAL_SEED(self, Running.rng.getrandbits(64) if a is None and is_simulated() else a, version)


_REAL_SEED: Final = Random.seed


class _Mailboxes:
    """Gives each simulated process its own `Mailbox` objects.

    A mailbox is a queue for results that other threads send to an event loop. Each process has one
    mailbox for the application and one for the I/O thread.

    With separate mailboxes, a paused process does not delay the results of other processes.
    """

    @property
    def mailbox(self) -> Mailbox | None:
        here = HERE.get()
        return None if here is None else here.mailbox

    @mailbox.setter
    def mailbox(self, new: Mailbox) -> None:
        if (here := HERE.get()) is not None:
            here.mailbox = new


CHANGES: Final[tuple[Change, ...]] = tuple(
    change
    for change in (
        *(
            replacing(os, name, _random_bytes)
            for name in ("urandom", "getrandom")
            if hasattr(os, name)
        ),
        replacing(random, "_urandom", _random_bytes),  # used by `SystemRandom` and `secrets`
        (Random, "seed", _seed),
        (random, "seed", _seed.__get__(random._inst)),  # noqa: SLF001
        *clocks.CHANGES,
        *errors.CHANGES,
        *event_loops.CHANGES,
        *exits.CHANGES,
        *files.CHANGES,
        *imports.CHANGES,
        *process.CHANGES,
        *sockets.CHANGES,
        *stdio.CHANGES,
        *threads.CHANGES,
        replacing(limiter, "files_max", lambda: 1 << 30),  # above every simulated descriptor
        replacing(listeners, "next_descriptor", lambda _: 0),
        (mailbox, "_here", _Mailboxes()),
        *(guard(*each) for each in GUARDED if hasattr(*each[:2])),
    )
    if hasattr(*change[:2])
)
