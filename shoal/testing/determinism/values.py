"""Compares values, which may be any objects, between processes."""

from __future__ import annotations

import pickle
from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence, ValuesView
from collections.abc import Set as AbstractSet
from contextlib import suppress
from inspect import isroutine
from typing import Any, NamedTuple


class Value(NamedTuple):
    """An immutable record of an output."""

    text: str
    pickled: bytes = b""

    @classmethod
    def of(cls, value: object) -> Value:
        """Record a value, or raise `TypeError` if its contents are inaccessible."""
        text = _describe(value)
        with suppress(Exception):
            return cls(text, pickle.dumps(value))
        return cls(text)

    def matches(self, other: Value) -> bool:
        """Return whether the values have the same contents, as NaNs do, or are equal."""
        if self.text == other.text:
            return True
        with suppress(Exception):
            return bool(pickle.loads(self.pickled) == pickle.loads(other.pickled))  # noqa: S301
        return False


def _describe(value: Any, parents: tuple[int, ...] = ()) -> str:  # noqa: PLR0911
    """Like `repr`, but with sorted sets and dicts, and with objects' contents for addresses."""

    def part(item: object) -> str:
        return _describe(item, (*parents, id(value)))

    if id(value) in parents:
        return "..."
    if isinstance(value, str | bytes | int | float | complex | type | None):
        return repr(value)
    if isroutine(value):
        return value.__qualname__
    if isinstance(value, Mapping):
        pairs = [f"{part(key)}: {part(item)}" for key, item in value.items()]
        return "{" + ", ".join(pairs if isinstance(value, OrderedDict) else sorted(pairs)) + "}"
    if isinstance(value, AbstractSet):
        return "{" + ", ".join(sorted(map(part, value))) + "}" if value else "set()"
    if isinstance(value, list | tuple | Iterator | ValuesView):
        return ("({})" if isinstance(value, tuple) else "[{}]").format(", ".join(map(part, value)))
    try:
        reduced = value.__reduce_ex__(4)
    except TypeError:
        if isinstance(value, Sequence):  # such as `sqlite3.Row`
            return part(list(value))
        raise TypeError(f"cannot compare a {type(value).__name__} between processes") from None
    contents = [part(each) for each in reduced[1:] if each is not None]
    return f"{type(value).__name__}({', '.join(contents)})".replace(f"({type(value)!r}), ", "")
