"""Detects values that encoding or decoding would change.

msgspec decodes by annotation. Without an error, it turns a `Decimal` under `Any` into a string,
drops unknown fields, runs `__post_init__` again, and converts an aware `datetime` to UTC. The
writer of a value therefore calls `encode_exact` or `encode_argument`, and the reader, whose classes
may differ, calls `check_decoded`.
"""

from __future__ import annotations

import dataclasses
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterator, Mapping, Sequence
from datetime import datetime, time, timezone
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from itertools import chain
from typing import Any, Final

import attrs
import msgspec
from msgspec import Raw
from msgspec.msgpack import Decoder, decode, encode

_SEQUENCES: Final = (list, tuple, deque)
_SETS: Final = (set, frozenset)
_BUILTINS: Final = (bytes, bytearray, memoryview, datetime)
_ITEMS: Final = Decoder(list[Raw])
_FIELDS: Final = Decoder(dict[str, Raw])

#: The types to which `Any` may convert a value.
_UNTYPED: Final = (str, int, bytes, list, dict, tuple)


class ValueChanged(TypeError):
    """A value would differ after encoding and decoding."""


class _OffsetChanged(ValueChanged):
    pass


def encode_exact(value: Any, decoder: Decoder[Any]) -> tuple[bytes, bool]:
    """Encode `value`, and raise `ValueChanged` unless decoding restores its types and contents.

    Also return whether the reader must call `restore_integers`.
    """
    comparison = _Comparison(widens=True)
    data, decoded = _encode(value, decoder, comparison)
    if comparison.has_widened:
        check_same(value, restore_integers(decoded, data))
    return data, comparison.has_widened


def encode_argument(value: Any, decoder: Decoder[Any], *, has_any: bool, is_any: bool) -> bytes:
    """Encode `value`, and raise `ValueChanged` if it would lose anything.

    The value may be converted to the annotated type, such as a string to a `UUID`. `has_any` says
    whether the annotation contains `Any`, and `is_any` whether it is `Any`.
    """
    comparison = _Arguments(has_any=has_any, is_any=is_any)
    data, decoded = _encode(value, decoder, comparison)
    # The server's `check_decoded` accepts only the annotated form.
    return _encode(decoded, decoder, comparison)[0] if comparison.has_converted else data


def _encode(value: Any, decoder: Decoder[Any], comparison: _Comparison) -> tuple[bytes, Any]:
    data = encode(value)
    try:
        comparison.check(value, decoded := decoder.decode(data))
    except _OffsetChanged:
        data = encode_with_offsets(value)
        comparison.check(value, decoded := decoder.decode(data))
    return data, decoded


def encode_with_offsets(value: Any) -> bytes:
    """Encode `value`, with RFC 3339 strings for the datetimes whose UTC offset is not zero."""
    try:
        return encode(_spell_offsets(msgspec.to_builtins(value, builtin_types=_BUILTINS)))
    except TypeError:  # for example, a dataclass as a dictionary key
        return encode(value)


def _spell_offsets(value: Any) -> Any:
    if isinstance(value, datetime):
        return value.isoformat() if value.utcoffset() else value
    if isinstance(value, dict):
        return {_spell_offsets(key): _spell_offsets(item) for key, item in value.items()}
    return tuple(map(_spell_offsets, value)) if isinstance(value, (list, tuple)) else value


# --- the writer's check


def check_same(before: Any, after: Any) -> None:
    """Raise `ValueChanged` unless two values have the same types and contents at every depth."""
    _Comparison(widens=False).check(before, after)


class _Comparison:
    """Compares all values of one level together, so that the loops run in C.

    With `widens`, an `int` may become an equal `float` or `Decimal`.
    """

    def __init__(self, *, widens: bool) -> None:
        self._widens, self.has_widened = widens, False
        self._seen: set[tuple[int, int]] = set()

    def check(self, before: Any, after: Any) -> None:
        self._seen.clear()
        self.columns([before], [after], "")

    def columns(self, before: list[Any], after: list[Any], where: str) -> None:
        if len(set(map(type, before))) == 1 == len(set(map(type, after))):
            self._uniform(before, after, where)
            return
        groups: dict[object, tuple[list[Any], list[Any]]] = defaultdict(lambda: ([], []))
        for old, new in zip(before, after, strict=True):
            group = groups[type(old), type(new)]
            group[0].append(old)
            group[1].append(new)
        for group in groups.values():
            self._uniform(*group, where)

    def _uniform(self, before: list[Any], after: list[Any], where: str) -> None:
        old: type = type(before[0])
        new: type = type(after[0])
        if old is not new and not self._may_convert(old, new):
            advice = "annotate its exact type"
            if fields_of(old) is not None and issubclass(old, new):
                advice = "its fields would be lost"
            raise ValueChanged(f"{old.__name__}{where} would become {new.__name__}: {advice}")
        self._contents(before, after, where)

    def _contents(self, before: list[Any], after: list[Any], where: str) -> None:
        old: type = type(before[0])
        if issubclass(old, Enum):
            _check_equal(before, after, where)
        elif issubclass(old, (dict, *_SEQUENCES, *_SETS)):
            self._containers(before, after, where)
        elif (fields := fields_of(old)) is not None:
            self._records(fields, before, after)
        elif issubclass(old, (datetime, time)):
            _check_times(before, after, where)
        else:
            _check_equal(before, after, where)

    def _may_convert(self, old: type, new: type) -> bool:
        is_widened = self._widens and old is int and new in (float, Decimal)
        self.has_widened |= is_widened
        return is_widened

    def _containers(self, before: list[Any], after: list[Any], where: str) -> None:
        _check_equal(list(map(len, before)), list(map(len, after)), f"{where} (a length)")
        if isinstance(before[0], _SETS):
            pairs = list(map(_align, before, after))
            before, after = [pair[0] for pair in pairs], [pair[1] for pair in pairs]
        self.columns(list(chain.from_iterable(before)), list(chain.from_iterable(after)), where)
        if isinstance(before[0], dict):
            old, new = (
                [item for each in side for item in each.values()] for side in (before, after)
            )
            self.columns(old, new, where)

    def _records(self, fields: Sequence[str], before: list[Any], after: list[Any]) -> None:
        cls = type(before[0])
        for name in fields:
            old, new = ([getattr(each, name, ...) for each in side] for side in (before, after))
            self.columns(old, new, f" in {cls.__name__}.{name}")
        if not hasattr(before[0], "__dict__"):
            return
        for name in sorted(set(chain.from_iterable(map(vars, before))).difference(fields)):
            if name.startswith("__") or isinstance(getattr(cls, name, None), cached_property):
                continue
            # Only `__post_init__` can restore such an attribute, which may refer to its parent.
            where, old, new = f" in {cls.__name__}.{name}", [], []
            for first, second in zip(map(vars, before), map(vars, after), strict=True):
                if name in first and name not in second:
                    raise ValueChanged(f"the value{where} would be lost: declare it as a field")
                if (
                    name in first
                    and (pair := (id(first[name]), id(second[name]))) not in self._seen
                ):
                    self._seen.add(pair)
                    old.append(first[name])
                    new.append(second[name])
            self.columns(old, new, where)


class _Arguments(_Comparison):
    """Allows conversions to the annotated type, and from a subclass of `dict` to `dict`."""

    def __init__(self, *, has_any: bool, is_any: bool) -> None:
        super().__init__(widens=True)
        self._has_any, self._is_any = has_any, is_any
        self._root: Any = None
        self.has_converted = False

    def check(self, before: Any, after: Any) -> None:
        self._root = before
        super().check(before, after)

    def _uniform(self, before: list[Any], after: list[Any], where: str) -> None:
        old, new = type(before[0]), type(after[0])
        may_be_any = self._is_any if before[0] is self._root else self._has_any
        is_annotated = not may_be_any or new not in _UNTYPED
        if issubclass(old, datetime):
            before = list(map(_with_fixed_offset, before))
        if old is new or (issubclass(old, dict) and issubclass(new, dict)):
            self._contents(before, after, where)
        elif not is_annotated or fields_of(old) is not None or issubclass(old, datetime):
            super()._uniform(before, after, where)
        elif old is dict and (names := fields_of(new)) and not issubclass(new, msgspec.Struct):
            self.has_converted = True
            for first, second in zip(before, after, strict=True):
                if unknown := first.keys() - names:
                    raise ValueChanged(f"the unknown field `{unknown.pop()}`{where} would be lost")
                self.columns(list(first.values()), [getattr(second, it) for it in first], where)
        elif any(issubclass(old, it) and issubclass(new, it) for it in (_SEQUENCES, _SETS)):
            self._contents(before, after, where)
        else:
            self.has_converted = True
            for first, second in zip(before, after, strict=True):
                _check_converted(first, second, where)


def _with_fixed_offset(value: datetime) -> datetime:
    offset = value.utcoffset()
    return value if offset is None else value.replace(tzinfo=timezone(offset))


def _check_converted(before: Any, after: Any, where: str) -> None:
    """Accept a value of another type if it contains `before`, or was parsed from that text."""
    if isinstance(before, str):
        return
    if isinstance(before, (int, float)) and isinstance(after, Decimal):
        before = Decimal(str(before))
    data = encode_with_offsets(before)
    if isinstance(after, _SETS):  # duplicates are no loss
        data = encode(list(map(Raw, set(split(data)[1]))))
    _check_contains(data, encode_with_offsets(after), where)


def fields_of(cls: Any) -> tuple[str, ...] | None:
    """Return the names of a record's fields; None if `cls` is not a record class."""
    return _fields_of(cls)


@lru_cache(maxsize=1024)
def _fields_of(cls: type) -> tuple[str, ...] | None:
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    return tuple(field.name for field in attrs.fields(cls)) if attrs.has(cls) else None


def set_field(record: Any, name: str, value: Any) -> None:
    """Set a field, even of a frozen record."""
    if isinstance(record, msgspec.Struct):
        msgspec.structs.force_setattr(record, name, value)
    else:
        object.__setattr__(record, name, value)


def store_defaults(value: Any, classes: Mapping[type, Mapping[str, Any]]) -> None:
    """Give the decoded dataclasses in `value` the defaults that they only inherit from `classes`.

    msgspec leaves a missing field to the class attribute, and then omits it from the encoding.
    """
    pending = [[value]]
    while pending:
        values = pending.pop()
        kinds = set(map(type, values))
        for cls in kinds:
            if not (names := fields_of(cls)) and not issubclass(cls, (dict, *_SEQUENCES, *_SETS)):
                continue
            group: list[Any] = (
                values if len(kinds) == 1 else [it for it in values if type(it) is cls]
            )
            for name, default in classes.get(cls, {}).items():
                for record in group:
                    vars(record).setdefault(name, default)
            if names:
                pending += ([getattr(it, name, None) for it in group] for name in names)
                continue
            pending.append(list(chain.from_iterable(group)))
            if issubclass(cls, dict):
                pending.append(list(chain.from_iterable(map(dict.values, group))))


def _align(before: set[Any], after: set[Any]) -> tuple[list[Any], list[Any]]:
    """Return the elements of two sets in corresponding order."""
    if before != after:
        return sorted(before, key=repr), sorted(after, key=repr)
    twins = dict(zip(after, after, strict=True))
    return list(before), list(map(twins.__getitem__, before))


def _check_equal(before: list[Any], after: list[Any], where: str) -> None:
    if before == after:
        return
    for old, new in zip(before, after, strict=True):
        if old != new and (old == old or new == new):  # noqa: PLR0124 - NaN
            raise ValueChanged(f"{old!r:.60}{where} would become {new!r:.60}")


def _check_times(before: list[Any], after: list[Any], where: str) -> None:
    for old, new in zip(before, after, strict=True):
        if old.tzinfo is not None and old.tzinfo.utcoffset(None) is None:
            raise ValueChanged(
                f"{old}{where} would lose its time zone {old.tzinfo}: use a fixed offset, such as"
                " `value.astimezone(timezone(value.utcoffset()))`"
            )
        if old.utcoffset() != new.utcoffset():
            raise _OffsetChanged(f"{old}{where} would become {new}")
    _check_equal(before, after, where)


# --- the reader's check


def check_decoded(data: bytes, value: Any) -> None:
    """Raise `ValueChanged` unless `value`, decoded from `data`, contains everything in `data`.

    `value` may have additional fields.
    """
    if encode(value) != data:
        _check_contains(data, encode_with_offsets(value), "")


def restore_integers(value: Any, data: bytes | Raw) -> Any:
    """Return `value`, decoded from `data`, with the integers that became floats or decimals.

    Python accepts `total: float = 0`, and `0` and `0.0` give different results. Records are changed
    in place.
    """
    cls: Any = type(value)
    if cls is float or cls is Decimal:
        return number if type(number := decode(data)) is int and number == value else value
    if cls is str or cls is int or (data := bytes(data)) == encode(value):
        return value
    if (names := fields_of(cls)) is not None:
        _restore_fields(value, names, data)
    elif cls is dict and len(items := split(data)[1]) == 2 * len(value):
        keys = map(restore_integers, value, items[::2])
        value = dict(zip(keys, map(restore_integers, value.values(), items[1::2]), strict=True))
    elif issubclass(cls, (list, tuple)):
        items = split(data)[1]
        restored = [*map(restore_integers, value, items), *value[len(items) :]]
        value = tuple.__new__(cls, restored) if issubclass(cls, tuple) else restored
    elif cls in _SETS:
        stored = {_as_text(item): item for item in split(data)[1]}
        pairs = ((each, stored.get(_as_text(encode(each)))) for each in value)
        value = cls(restore_integers(each, item) if item else each for each, item in pairs)
    return value


def _restore_fields(record: Any, names: Sequence[str], data: bytes) -> None:
    if not isinstance(record, msgspec.Struct):
        stored = _FIELDS.decode(data)
    elif (config := record.__struct_config__).array_like:
        stored = dict(zip(names, _ITEMS.decode(data)[config.tag is not None :], strict=False))
    else:
        renamed = dict(zip(record.__struct_encode_fields__, names, strict=True))
        stored = {renamed[key]: it for key, it in _FIELDS.decode(data).items() if key in renamed}

    def restore() -> None:
        for name in filter(stored.__contains__, names):
            if (new := restore_integers(old := getattr(record, name), stored[name])) is not old:
                set_field(record, name, new)

    restore()
    # Attributes that are not fields were derived from the converted numbers.
    if hasattr(record, "__post_init__") and getattr(record, "__dict__", {}).keys() - set(names):
        record.__post_init__()
        restore()


def _as_text(data: bytes) -> Hashable:
    """Return a form of an encoded value that does not depend on the types of its numbers."""
    kind, items = split(data)
    if kind is not None:
        return tuple(map(_as_text, items))
    value = decode(data)
    return str(int(value) if type(value) is float and value.is_integer() else value)


def split(data: bytes) -> tuple[type | None, list[bytes]]:
    """Return `list` and the items of an encoded array, or `dict` and a map's keys and values."""
    head = data[0]
    if 0x90 <= head <= 0x9F or head in (0xDC, 0xDD):
        return list, list(map(bytes, _ITEMS.decode(data)))
    if 0x80 <= head <= 0x8F or head in (0xDE, 0xDF):
        start = {0xDE: 3, 0xDF: 5}.get(head, 1)
        count = int.from_bytes(data[1:start], "big") if start > 1 else head & 0x0F
        return dict, split(b"\xdd" + (2 * count).to_bytes(4, "big") + data[start:])[1]
    return None, []


def _is_text(data: bytes) -> bool:
    return 0xA0 <= data[0] <= 0xBF or data[0] in (0xD9, 0xDA, 0xDB)


def _check_contains(old: bytes, new: bytes, where: str) -> None:
    if old == new:
        return
    (kind, items), (new_kind, new_items) = split(old), split(new)
    if kind is not new_kind or (kind is list and len(new_items) < len(items)):
        raise ValueChanged(f"the value{where} would change its type or lose items")
    if kind is dict:
        _check_map(items, new_items, where)
    elif kind is list:
        _check_array(items, new_items, where)
    elif (first := decode(old)) != (second := decode(new)) and str(first) != second:  # a Decimal
        raise ValueChanged(f"{first!r:.60}{where} would become {second!r:.60}")


def _check_map(old: list[bytes], new: list[bytes], where: str) -> None:
    values = dict(zip(new[::2], new[1::2], strict=True))
    for at in range(0, len(old), 2):
        key, value = old[at : at + 2]
        if key not in values and _is_text(key):
            raise ValueChanged(f"the unknown field `{decode(key):.60}`{where} would be lost")
        if key not in values:  # the key is a record or a number whose encoding has changed
            if len(old) != len(new):
                raise ValueChanged(f"the value{where} would lose items")
            _check_contains(key, key := new[at], where)
        if value != values[key]:
            inner = f" in `{decode(key):.60}`" if _is_text(key) else where
            _check_contains(value, values[key], inner)


def _check_array(old: list[bytes], new: list[bytes], where: str) -> None:
    try:
        for first, second in zip(old, new, strict=False):
            _check_contains(first, second, where)
    except ValueChanged:  # the array may be a set, whose order differs between processes
        if sorted(old) == sorted(new):
            return
        keys = set(chain.from_iterable(map(_keys, old)))
        before, after = (Counter(_unordered(item, keys) for item in side) for side in (old, new))
        if before != after:
            raise


def _keys(data: bytes) -> Iterator[bytes]:
    kind, items = split(data)
    if kind is dict:
        yield from items[::2]
    for item in items:
        yield from _keys(item)


def _unordered(data: bytes, keys: set[bytes]) -> Hashable:
    """Return an order-independent form of an encoded value, without the keys not in `keys`."""
    kind, items = split(data)
    if kind is dict:
        pairs = zip(items[::2], items[1::2], strict=True)
        return frozenset((key, _unordered(item, keys)) for key, item in pairs if key in keys)
    if kind is list:
        return frozenset(Counter(_unordered(item, keys) for item in items).items())
    return value if isinstance(value := decode(data), (int, float)) else data
