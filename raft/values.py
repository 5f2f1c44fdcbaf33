"""A base class for frequently created value objects. Subclasses write their own `__init__`.

Compilation with mypyc makes a handwritten constructor five times faster, but mypyc cannot compile a
constructor that attrs generates. Most other value classes of the package use attrs.
"""

from __future__ import annotations

from typing import Any, ClassVar

import attrs


class Value:
    """An unhashable value whose `==` and `repr` use the fields listed in `__match_args__`."""

    __slots__ = ()
    __match_args__: ClassVar[tuple[str, ...]] = ()

    __attrs_attrs__: ClassVar[tuple[Any, ...]] = ()

    def __init_subclass__(cls) -> None:
        # For `attrs.evolve`, `asdict` and the like.
        cls.__attrs_attrs__ = attrs.fields(attrs.make_class(cls.__name__, cls.__match_args__))

    def __reduce__(self) -> tuple[type[Value], tuple[Any, ...]]:
        # Copying and pickling must call the constructor, because compiled classes require it.
        arguments = [getattr(self, name) for name in self.__match_args__]
        if cluster_id := getattr(self, "cluster_id", ""):
            arguments += (cluster_id, getattr(self, "origin", 0))
        return type(self), tuple(arguments)

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__match_args__)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        shown = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__match_args__)
        return f"{type(self).__name__}({shown})"
