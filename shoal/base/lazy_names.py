"""Lets a package import its public names on first use."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any


def lazy_names(
    package: dict[str, Any], homes: Mapping[str, str]
) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return the functions `__getattr__` and `__dir__` for a package.

    Hide the call from type checkers, which accept any name of a module that has `__getattr__`. Give
    them the imports under `TYPE_CHECKING` instead.

    Args:
        package: The package's `globals()`, with its `__all__`.
        homes: The module that defines each name, or that is itself the name's value.
    """

    def load(name: str) -> object:
        if name not in homes:
            raise AttributeError(f"module {package['__name__']!r} has no attribute {name!r}")
        home = import_module(homes[name])
        package[name] = value = home if homes[name].endswith(f".{name}") else getattr(home, name)
        return value

    return load, lambda: sorted(package["__all__"])
