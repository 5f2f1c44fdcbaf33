"""Preserves shared references across a snapshot, which stores a copy for each reference.

A path leads from the object's attributes to a value. Each step is the name of a field, or a
position in a sequence or among a dictionary's values.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import chain, islice
from typing import Any, Final, TypeAlias

import attrs
import msgspec

from shoal.runtime.node.objects.values import fields_of, set_field

Path: TypeAlias = tuple[str | int, ...]

#: For each shared value, the paths of its references.
Shared: TypeAlias = list[list[Path]]

_SEQUENCES: Final = (list, tuple, deque)

#: Number of values that are examined without releasing the GIL.
_STEP: Final = 2048


@lru_cache(maxsize=1024)
def _is_mutable(cls: Any) -> bool:
    if issubclass(cls, msgspec.Struct):
        return not cls.__struct_config__.frozen
    if hasattr(cls, "__dataclass_params__"):
        return not cls.__dataclass_params__.frozen
    return attrs.has(cls) or issubclass(cls, (dict, list, deque, set, bytearray))


def find_shared(attributes: dict[str, Any]) -> Shared:
    """Return the paths of the mutable values that have several references."""
    paths: dict[int, list[Path]] = {each: [] for each in _repeated(attributes.values())}

    def visit(children: Iterable[tuple[Any, Any]], path: Path) -> None:
        for step, value in children:
            if (found := paths.get(id(value))) is not None:
                found.append((*path, step))
                if len(found) > 1:
                    continue
            if isinstance(value, (dict, *_SEQUENCES)):
                items = value.values() if isinstance(value, dict) else value
                visit(enumerate(items), (*path, step))
            elif names := fields_of(type(value)):
                visit(((name, getattr(value, name, None)) for name in names), (*path, step))

    if paths:
        visit(attributes.items(), ())
    return [each for each in paths.values() if len(each) > 1]


def _repeated(roots: Iterable[Any]) -> set[int]:
    """Return the IDs of the shared values. Most states have none, so the loops run in C."""
    seen: set[int] = set()
    repeated: set[int] = set()
    pending: list[Iterator[Any]] = [iter(roots)]
    while pending:
        if not (values := list(islice(pending[-1], _STEP))):
            pending.pop()
        kinds = set(map(type, values))
        for cls in kinds:
            names = fields_of(cls)
            if not (names or _is_mutable(cls) or issubclass(cls, tuple)):
                continue
            group: list[Any] = (
                values if len(kinds) == 1 else [it for it in values if type(it) is cls]
            )
            if _is_mutable(cls):
                ids = set(map(id, group))
                if len(ids) < len(group) or not seen.isdisjoint(ids):
                    for each in map(id, group):
                        (repeated if each in seen else seen).add(each)
                seen |= ids
            if issubclass(cls, dict):
                pending.append(chain.from_iterable(map(cls.values, group)))
            elif issubclass(cls, _SEQUENCES):
                pending.append(chain.from_iterable(group))
            else:
                pending += (iter([getattr(it, name, None) for it in group]) for name in names or ())
    return repeated


def share(attributes: dict[str, Any], shared: Shared) -> None:
    """Join the copies of each value that `find_shared` has reported, in place.

    A reference keeps its copy if a new release of the class has changed its type.
    """
    # By ID: a dictionary, which is kept so that its ID stays unique, and its keys.
    keys: dict[int, tuple[object, list[Any]]] = {}

    def joined(parent: Any, path: Path, firsts: dict[type, Any]) -> Any:
        if not path:
            return firsts.setdefault(type(parent), parent)
        step: Any = path[0]
        if isinstance(parent, dict) and parent is not attributes:
            if id(parent) not in keys:
                keys[id(parent)] = parent, list(parent)
            step = keys[id(parent)][1][step]
        old = parent[step] if isinstance(parent, (dict, *_SEQUENCES)) else getattr(parent, step)
        new = joined(old, path[1:], firsts)
        return parent if new is old else _with_child(parent, step, new)

    for paths in shared:
        firsts: dict[type, Any] = {}
        for path in paths:
            with suppress(LookupError, AttributeError, TypeError):  # the class has changed
                joined(attributes, path, firsts)


def _with_child(parent: Any, step: Any, child: Any) -> Any:
    if isinstance(parent, tuple):
        return tuple.__new__(type(parent), (*parent[:step], child, *parent[step + 1 :]))
    if isinstance(parent, (dict, list, deque)):
        parent[step] = child
    else:
        set_field(parent, step, child)
    return parent
