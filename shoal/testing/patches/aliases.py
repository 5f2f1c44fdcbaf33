"""What modules have of the system by themselves, as by `from time import time`."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any
from weakref import WeakKeyDictionary

from shoal.testing.patches.imports import is_installed, is_python, is_shoal
from shoal.testing.patches.threads import locks

#: What is replaced: a module or class, a name of it, and the simulated thing.
Change = tuple[Any, str, object]


def borrowed(changes: Iterable[Change]) -> Iterator[Change]:
    """Return what else has to change where some things of the system do.

    Shoal keeps the originals, as it measures with them, and so does the standard library, which has
    threads. But its functions may have a clock as a default.
    """
    fakes = {
        id(getattr(where, name)): value
        for where, name, value in changes
        if isinstance(where, ModuleType)
    }
    for module in list(sys.modules.values()):
        path = getattr(module, "__file__", None)
        if path is None or is_shoal(path) or not isinstance(module, ModuleType):
            continue
        for function, name in _defaults(module, fakes):
            yield function, name, _replaced(getattr(function, name), fakes)
        if is_python(path):
            continue
        for name, value in list(vars(module).items()):
            if id(value) in fakes:
                yield module, name, fakes[id(value)]
            elif not is_installed(path):
                yield from locks(module, name, value)


def _replaced(defaults: Any, fakes: Mapping[int, object]) -> object:
    if isinstance(defaults, dict):
        return {name: fakes.get(id(value), value) for name, value in defaults.items()}
    return tuple(fakes.get(id(value), value) for value in defaults)


_Places = list[tuple[FunctionType, str]]

#: The functions of a module that have something of the system as a default, once they were sought.
_found: WeakKeyDictionary[ModuleType, _Places] = WeakKeyDictionary()


def _defaults(module: ModuleType, fakes: Mapping[int, object]) -> _Places:
    """Return where functions have defaults that are replaced: `def __init__(self, timer=time)`."""
    known = _found.get(module)
    if known is None:
        known = _found[module] = [
            (function, name)
            for function in _functions(module)
            for name in ("__defaults__", "__kwdefaults__")
            if (defaults := getattr(function, name))
            and any(id(value) in fakes for value in _values(defaults))
        ]
    return known


def _values(defaults: Any) -> Iterable[object]:
    return defaults.values() if isinstance(defaults, dict) else defaults


def _functions(module: ModuleType) -> Iterator[FunctionType]:
    """Return the functions of a module, and those of its classes.

    Only the type of a value is looked at: some do much when they are asked for anything.
    """
    for value in list(vars(module).values()):
        if type(value) is FunctionType and value.__module__ == module.__name__:
            yield value
        elif issubclass(type(value), type) and value.__module__ == module.__name__:
            for own in list(vars(value).values()):
                function = getattr(own, "__func__", own)
                if type(function) is FunctionType:
                    yield function
