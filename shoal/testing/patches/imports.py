"""The program's own modules: each process has its copies of them, in `sys.modules` too.

Own is what lies as source outside of Python, of installed packages and of Shoal, and is no test.
"""

from __future__ import annotations

import importlib
import os
import sys
import sysconfig
from contextlib import suppress
from copy import copy as copy_of
from enum import Enum
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from shoal.testing.patches.mocks import patches, watch
from shoal.testing.patches.stdio import Logs
from shoal.testing.sim.loop import HERE, Process

#: Where Python's own modules lie, and Shoal's.
_PYTHON: Final = tuple(f"{sysconfig.get_path(name)}{os.sep}" for name in ("stdlib", "platstdlib"))
_SHOAL: Final = tuple(
    f"{Path(spec.origin).parent}{os.sep}"
    for spec in map(find_spec, ("shoal", "kvstore", "memberlist", "raft", "serfevents", "vivaldi"))
    if spec is not None and spec.origin is not None
)

#: Installed packages that keep in their modules what a process registers. It has them to itself,
#: too. The others are shared: to import them anew for each process would take too long.
_REGISTRIES: Final = frozenset({"aiocache", "blinker", "prometheus_client", "pubsub", "schedule"})


@cache
def is_shoal(path: str) -> bool:
    """Return whether a file is Shoal's, installed or not."""
    return path.startswith(_SHOAL)


@cache
def is_installed(path: str) -> bool:
    """Return whether a file belongs to an installed package."""
    return f"{os.sep}site-packages{os.sep}" in path or f"{os.sep}dist-packages{os.sep}" in path


@cache
def is_python(path: str) -> bool:
    """Return whether a file is of the standard library."""
    return path.startswith(_PYTHON) and not is_installed(path)


@cache
def is_own(path: str) -> bool:
    """Return whether a file, or a folder, is none of these."""
    return Path(path).is_absolute() and not (
        is_shoal(path) or is_installed(path) or is_python(path)
    )


def _is_test(name: str) -> bool:
    last = name.rpartition(".")[2]
    return last.startswith("test_") or last.endswith("_test") or last in {"conftest", "__main__"}


def _is_registry(name: str) -> bool:
    return name.partition(".")[0] in _REGISTRIES


def is_program(name: str, module: object) -> bool:
    """Return whether a module is one of a program's own, by its name and where it lies."""
    spec = getattr(module, "__spec__", None)
    if not isinstance(spec, ModuleSpec) or spec.name != name or _is_test(name):
        return False
    if spec.origin is None:  # a package without a file
        return any(map(is_own, spec.submodule_search_locations or ()))
    return spec.origin.endswith(".py") and (is_own(spec.origin) or _is_registry(name))


def watch_all() -> None:
    """Note from now on what a test patches in the program's modules."""
    watch([module for name, module in list(sys.modules.items()) if is_program(name, module)])


class Modules:
    """What `sys.modules` has of the program, which is something else for each process.

    So each finds its own copies there, as `pickle` does, or an import inside of a function.

    Args:
        test: The test's process, which has the modules that are imported already.
        test_module: The name of the test's own module, which is nobody else's.
    """

    def __init__(self, test: Process, test_module: str) -> None:
        self._test = self._running = test
        self._test_module = test_module
        self._logs = Logs(test)
        self._test_names = vars(sys.modules[test_module]) if test_module in sys.modules else {}
        self._last = ""
        self.note()
        watch(test.modules.values())
        sys.meta_path.insert(0, self)

    def enter(self, process: Process) -> None:
        """Have the modules of another process there."""
        if next(reversed(sys.modules)) != self._last:
            self.note()
        for name in self._running.modules:
            if name not in process.modules:
                sys.modules.pop(name, None)
        sys.modules.update(process.modules)
        self._last = next(reversed(sys.modules))
        if self._running.names:
            self._test_names.update(self._test.names)
        self._test_names.update(process.names)
        self._running = process
        self._logs.enter(process)

    def note(self) -> None:
        """Note what the running process has imported: it comes last in `sys.modules`."""
        for name in reversed(sys.modules):
            if name == self._last:
                break
            if name != self._test_module and is_program(name, sys.modules[name]):
                self._running.modules[name] = sys.modules[name]

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Find a module where the test has it from, as an import asks for it."""
        known = self._test.modules.get(name)
        return None if known is None else copy_of(known.__spec__)

    def place(self, function: object) -> tuple[str, str] | None:
        """Return the module of the program that has a function by name, and that name."""
        known = self._test.modules
        name = getattr(function, "__qualname__", "")
        home = known.get(getattr(function, "__module__", ""))
        with suppress(AttributeError):
            if home is not None and attrgetter(name)(home) == function:
                return home.__name__, name
        for module in known.values():  # a command of `click`, or a function that was wrapped
            for name, value in vars(module).items():
                if value is function:
                    return module.__name__, name
        return None

    def share(self) -> None:
        """Have the running process work with the test's modules, as a function of the test does."""
        self._running.modules.update(self._test.modules)
        self.enter(self._running)

    def rename(self) -> None:
        """Have the test's functions mean the running process's copies, where it has some.

        Else it would not catch what they raise.
        """
        for name, value in list(self._test_names.items()):
            copied = self.copied(value)
            if copied is not value:
                self._test.names.setdefault(name, value)
                self._running.names[name] = copied
        self._test_names.update(self._running.names)

    def copied(self, value: Any) -> Any:
        """Return a module, class, function or member of an enumeration as the process has it."""
        kind = type(value)
        if issubclass(kind, Enum):
            copied = self.copied(kind)
            return value if copied is kind else copied(value.value)
        if not issubclass(kind, ModuleType | FunctionType | type):
            return value
        home = value.__name__ if issubclass(kind, ModuleType) else value.__module__
        original, copy = self._test.modules.get(home), self._running.modules.get(home)
        if original is None or copy is None or original is copy:
            return value
        if original is value:
            return copy
        with suppress(AttributeError):
            if attrgetter(value.__qualname__)(original) is value:
                return attrgetter(value.__qualname__)(copy)
        return value

    def patch(self) -> None:
        """Patch the running process's copies as the test has patched its own."""
        for name, module in self._test.modules.items():
            for owner, key, value in patches(module, self._test_module):
                copy = import_module(name)
                self.note()
                with suppress(AttributeError):  # of an object that only the test's module has
                    setattr(getattr(copy, owner) if owner else copy, key, self.copied(value))

    def close(self) -> None:
        """Have everything there as it was."""
        self.enter(self._test)
        self._logs.close()
        sys.meta_path.remove(self)


def _lock(name: str) -> Any:
    """Return what has others wait for an import: each process has its own."""
    here = HERE.get()
    if here is not None:
        name = f"{name} of {here.process.host}.{here.process.life}"
    return _REAL_LOCK(name)


def _code(loader: SourceFileLoader, name: str) -> Any:
    """Return the code of a module; the program's are imported often, so their loaders keep it."""
    if HERE.get() is None or not (is_own(loader.path) or _is_registry(name)):
        return _REAL_CODE(loader, name)
    kept = vars(loader)
    if _CODE not in kept:
        kept[_CODE] = _REAL_CODE(loader, name)
    return kept[_CODE]


_BOOTSTRAP: Final[Any] = importlib._bootstrap  # noqa: SLF001 - there is no other way
_REAL_LOCK: Final[Any] = getattr(_BOOTSTRAP, "_get_module_lock", None)
_REAL_CODE: Final = SourceFileLoader.get_code
_CODE: Final = "_shoal_code"

#: What is replaced: a module or class, a name of it, and the simulated thing.
CHANGES: Final = (
    (_BOOTSTRAP, "_get_module_lock", _lock),
    (SourceFileLoader, "get_code", _code),
)
