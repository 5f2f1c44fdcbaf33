"""Encodes, decodes and checksums the state of a replicated object in small steps.

A msgspec call holds the GIL until it returns, so encoding a large state in one call would block the
I/O thread and delay the server's Raft heartbeats. An attribute that is annotated as a dictionary,
list, set or deque is therefore split into batches.

An encoded state is a sequence of frames. Each frame is a length (8 bytes, big-endian), followed by
MessagePack data. The frames follow this grammar:

    state: (FIELD(name) value)*       # the attributes; the name is "" for a custom snapshot
    value: WHOLE(data)                # a value in one piece
         | (DICT | LIST) part* END    # a container
    part:  BATCH(items)               # several items of the container
         | ITEM(key) value            # one item that is itself a large container

A frame's kind is written in two bytes if the frame has an integer whose annotation is `float` or
`Decimal`.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from copy import copy
from datetime import date, datetime, time
from enum import Enum
from functools import lru_cache
from itertools import chain, islice, pairwise
from math import isnan
from traceback import walk_tb
from types import GenericAlias
from typing import (
    Any,
    ClassVar,
    Final,
    NamedTuple,
    TypeAlias,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)
from zlib import crc32

import attrs
import msgspec
from msgspec import Raw
from msgspec.msgpack import Decoder, Encoder, encode

from shoal.runtime.node.objects import schemas
from shoal.runtime.node.objects.fingerprints import fingerprint, read_source
from shoal.runtime.node.objects.schemas import Conversion, Mismatch, Schema
from shoal.runtime.node.objects.sharing import Shared, find_shared, share
from shoal.runtime.node.objects.values import (
    ValueChanged,
    check_decoded,
    check_same,
    encode_exact,
    encode_with_offsets,
    restore_integers,
    split,
    store_defaults,
)

_FIELD, _WHOLE, _DICT, _LIST, _BATCH, _ITEM, _END = range(7)

#: The target size in bytes, and the maximum number of items, of one batch: the part of a large
#: container that is encoded in one msgspec call.
BATCH_BYTES: Final = 1 << 18
BATCH_ITEMS: Final = 2048

_MAPPINGS: Final = (dict, OrderedDict, defaultdict, Counter)
_SEQUENCES: Final = (list, set, deque)
_CONTAINERS: Final = (dict, list, set, deque)
_WORD: Final = 8
_FRAME: Final = Decoder(tuple[int, Raw])
_encode_default: Final = Encoder(enc_hook=list).encode  # the hook is for `deque`
_SORTING: Final = Encoder(order="deterministic")

_UINT8: Final = 0xCC
_MIGRATE: Final = (
    "deploy the class that wrote it, or increase `snapshot_version` and define `migrate_snapshot`"
)

#: The kind and data of each frame, and whether the data needs `restore_integers`.
_Frames: TypeAlias = Iterator[tuple[int, Raw, bool]]

#: Encodes one frame from its kind, value and annotation.
_Pack: TypeAlias = Callable[[int, Any, Any], "_Part"]


@lru_cache(maxsize=1024)
def _decoder(annotation: Any) -> Decoder[Any]:
    return Decoder(annotation)


@lru_cache(maxsize=1024)
def inherited_defaults(decoder: Decoder[Any]) -> dict[type, dict[str, Any]]:
    """Return the argument of `store_defaults` for the values that `decoder` returns."""
    found = {}
    for part in _nested_types(msgspec.inspect.type_info(decoder.type)):
        cls: Any = getattr(part, "cls", None)
        cls = get_origin(cls) or cls
        if dataclasses.is_dataclass(cls) and "__dict__" in dir(cls):
            defaults = {
                field.name: field.default
                for field in dataclasses.fields(cls)
                if field.init and getattr(cls, field.name, ...) is field.default
            }
            if defaults:
                found[cast("type", cls)] = defaults
    return found


def complete(value: Any, decoder: Decoder[Any]) -> Any:
    """Return a value that `decoder` has returned, with the defaults of its missing fields."""
    if classes := inherited_defaults(decoder):
        store_defaults(value, classes)
    return value


def check_annotation(annotation: Any, subject: str) -> None:
    """Raise `TypeError` unless msgspec can decode the type `annotation` and its nested types.

    `subject` names the annotated item in the error message.
    """
    try:
        Decoder(annotation)
        root = msgspec.inspect.type_info(annotation)
    except (TypeError, NameError) as error:
        raise TypeError(f"the type of {subject} is not supported: {error}") from None
    for part in _nested_types(root):
        if isinstance(part, msgspec.inspect.CustomType) and part.cls is not object:
            raise TypeError(
                f"the type of {subject} is not supported: {part.cls.__name__} cannot be encoded;"
                " use dataclasses and built-in types"
            )


def mentions(annotation: Any, kind: type[msgspec.inspect.Type]) -> bool:
    """Return whether `annotation` contains a type of the given kind, at any depth."""
    parts = list(_nested_types(msgspec.inspect.type_info(annotation)))
    if kind is msgspec.inspect.AnyType and any(getattr(it, "cls", None) is object for it in parts):
        return True
    return any(isinstance(part, kind) for part in parts)


def outline(annotation: Any) -> str:
    """Describe how `annotation` is encoded, without the names of its classes."""
    parts = _nested_types(msgspec.inspect.type_info(annotation))
    return " ".join(getattr(part, "encode_name", type(part).__name__) for part in parts)


def _nested_types(root: msgspec.inspect.Type) -> Iterator[object]:
    """Yield msgspec's description of a type, and the descriptions of all nested types."""
    pending: list[Any] = [root]
    seen: set[int] = set()
    while pending:
        part = pending.pop()
        if isinstance(part, tuple):
            pending += part
        elif (
            isinstance(part, (msgspec.inspect.Type, msgspec.inspect.Field)) and id(part) not in seen
        ):
            seen.add(id(part))
            yield part
            pending += msgspec.structs.astuple(part)


class _Shape:
    """Describes how the values of an annotated type are split into batches.

    Attributes:
        container: The container class, such as `dict` or `list`; None if values of the type are
            encoded in one piece.
        batch: The type to which one batch is decoded, such as `list[int]`. If `container` is None,
            `batch` is the annotated type itself.
        item: The type of the container's elements, or of its values if the container is a mapping.
        keys: The type `set[K]`, used to encode and decode the key of an `ITEM` frame. `K` is the
            key type if the container is a mapping, and `Any` otherwise.
    """

    def __init__(self, annotation: Any) -> None:
        origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
        self.is_mapping = origin in _MAPPINGS
        self.container = origin if self.is_mapping or origin in _SEQUENCES else None
        self.batch = annotation
        key: Any = Any
        self.item: Any = Any
        if self.is_mapping:
            key, self.item = (*arguments, int)[:2] if arguments else (Any, Any)
            self.batch = GenericAlias(dict, (key, self.item))
        elif self.container is not None:
            self.item = arguments[0] if arguments else Any
            self.batch = GenericAlias(set if origin is set else list, (self.item,))
        self.keys = GenericAlias(set, (key,))


class ConstructorError(Exception):
    """The constructor of the application's class raised an exception."""


class StateCodec:
    """Encodes and decodes the state of the replicated objects of one class.

    By default, the state consists of the attributes that have type annotations. If the class
    defines `to_snapshot` and `from_snapshot`, the state is the return value of `to_snapshot`.

    Attributes:
        version: The class's `snapshot_version`.
        schema: The stored format: a record of the attributes.
        label: Checksums are comparable only if their labels are equal.
        migration: The fingerprint of `migrate_snapshot`, or "".

    Raises:
        TypeError: The class is invalid. For example, the class needs constructor arguments, or its
            state cannot be encoded.
    """

    def __init__(self, cls: Any) -> None:
        self._cls = cls
        title = cls.__name__
        self.version = getattr(cls, "snapshot_version", 1)
        if type(self.version) is not int or self.version < 1:
            raise TypeError(f"{title}.snapshot_version must be a positive integer")
        self._is_custom = hasattr(cls, "to_snapshot")
        if self._is_custom != hasattr(cls, "from_snapshot"):
            raise TypeError(f"{title} must define both `to_snapshot` and `from_snapshot`")
        self._types = self._find_types()
        for name, annotation in self._types.items():
            subject = f"{title}.{name or 'to_snapshot()'}"
            check_annotation(_Shape(annotation).batch, subject)
        batches = tuple(_Shape(annotation).batch for annotation in self._types.values())
        decoder = Decoder(GenericAlias(tuple, batches))
        self._canonical = canonical_encoder(decoder)
        self.label = f"{self.version} {' '.join(self._types)} {' '.join(map(outline, batches))}"
        self.label += _fingerprint_of(cls, "to_snapshot")  # its result may be untyped
        if inherited_defaults(decoder):  # Shoal 0.4 omits these from its checksum
            self.label += " with defaults"
        self.migration = _fingerprint_of(cls, "migrate_snapshot")
        try:
            self._initial = cls()
        except TypeError as error:
            raise TypeError(
                f"the constructor {title}() must work without arguments: {error}"
            ) from error
        list(self._parts(self._initial, _pack_plain))
        self.schema = self._describe(dict(zip(self._types, batches, strict=True)))
        # Encoded now, because a mutable class attribute is shared with the live object.
        defaults = {} if self._is_custom else self._fields(self._initial)
        self._defaults = {name: (it, _encode_default(it)) for name, it in defaults.items()}

    def _describe(self, types: dict[str, Any]) -> Schema:
        if self._is_custom:
            is_untyped = mentions(types[""], msgspec.inspect.AnyType)
            code = _fingerprint_of(self._cls, "to_snapshot") if is_untyped else ""
            return schemas.describe_record(types, {}, code, {})
        first, second = self._fields(self._initial), self._fields(self._cls())
        defaults = {
            name: schemas.encode_default(first.get(name, msgspec.UNSET), second.get(name))
            for name in types
        }
        containers = {
            name: _settings(value)
            for name, value in first.items()
            if _Shape(self._types[name]).container is not None and isinstance(value, _CONTAINERS)
        }
        return schemas.describe_record(types, defaults, "", containers)

    def _find_types(self) -> dict[str, Any]:
        cls = self._cls
        try:
            hints = get_type_hints(cls.to_snapshot if self._is_custom else cls, include_extras=True)
        except NameError as error:
            text = f"an annotation of {cls.__name__} cannot be resolved: {error}"
            raise TypeError(text) from None
        if not self._is_custom:
            return {
                name: hint
                for name, hint in sorted(hints.items())
                if (get_origin(hint) or hint) is not ClassVar and name != "snapshot_version"
            }
        if "return" not in hints:
            raise TypeError(f"the result of {cls.__name__}.to_snapshot needs a type annotation")
        return {"": hints["return"]}

    def _fields(self, instance: Any) -> dict[str, Any]:
        if self._is_custom:
            return {"": instance.to_snapshot()}
        slots = [name for base in self._cls.__mro__ for name in vars(base).get("__slots__", ())]
        for name in (*getattr(instance, "__dict__", ()), *slots):
            if name not in self._types and not name.startswith("__"):
                raise TypeError(
                    f"{self._cls.__name__}.{name} would be missing from snapshots: annotate the"
                    " attribute in the class body, or define `to_snapshot` and `from_snapshot`"
                )
        return {name: getattr(instance, name) for name in self._types if hasattr(instance, name)}

    def encode(self, instance: object) -> list[bytes]:
        """Return the encoded state in chunks.

        Raises:
            TypeError: An attribute has no annotation, or `decode` would not restore its value.
        """
        try:
            return [part.frame for part in self._parts(instance, _pack_exact)]
        except ValueChanged:
            if not self._is_custom:
                raise
        # `from_snapshot` may convert the changed values back.
        frames = [part.frame for part in self._parts(instance, _pack_custom)]
        restored = self.decode(self.version, memoryview(b"".join(frames)))
        try:
            check_same(self._fields(instance), self._fields(restored))
        except ValueChanged as error:
            raise ValueChanged(
                f"{self._cls.__name__}.to_snapshot() would change: {error}"
            ) from None
        return frames

    def at_default(self, instance: object) -> list[str]:
        """Return the attributes that have their initial value, which a later class may lack."""
        return [
            name
            for name, (initial, data) in self._defaults.items()
            if (value := getattr(instance, name, ...)) == initial and _encode_default(value) == data
        ]

    def shared(self, instance: object) -> Shared:
        """Return the shared references, which `encode` omits."""
        return find_shared(self._fields(instance))

    def _parts(self, instance: object, pack: _Pack) -> Iterator[_Part]:
        fields = self._fields(instance)
        for name, annotation in self._types.items():
            subject = f"{self._cls.__name__}.{name or 'to_snapshot()'}"
            if name not in fields:
                if pack is _pack_exact and hasattr(self._initial, name):
                    raise ValueChanged(f"{subject} was deleted, but the constructor would set it")
                continue
            try:
                yield pack(_FIELD, name, str)
                yield from _write(
                    fields[name], annotation, pack, getattr(self._initial, name, None)
                )
            except ValueChanged as error:
                raise ValueChanged(f"{subject} would change in a snapshot: {error}") from None
            except (TypeError, OverflowError, msgspec.MsgspecError) as error:
                raise TypeError(f"{subject} does not match its annotation: {error}") from None

    def create(self) -> Any:
        """Return a new instance of the replicated object's class, constructed without arguments.

        Raises:
            ConstructorError: The constructor failed. The message names the line that raised.
        """
        try:
            return self._cls()
        except BaseException as error:
            *_, (frame, line) = walk_tb(error.__traceback__)
            where = f"{frame.f_code.co_filename}:{line}"
            text = f"the constructor {self._cls.__name__}() raised {error!r} at {where}"
            raise ConstructorError(text) from error

    def decode(
        self,
        version: int,
        data: memoryview,
        at_default: Collection[str] = (),
        shared: Shared | None = None,
        formats: Sequence[Schema] = (),
    ) -> Any:
        """Create an instance from the output of `encode`, after migrating an older `version`.

        Args:
            version: The `snapshot_version` of the class that encoded the data.
            data: The encoded state.
            at_default: The attributes that the class may lack.
            shared: See `shared`.
            formats: The schema of the class that encoded the data, and then the object's formats.

        Raises:
            ValueError: The class cannot hold all of the data.
        """
        cls, frames = self._cls, _frames(data)
        if version > self.version:
            raise ValueError(
                f"the snapshot has version {version}, which is newer than "
                f"{cls.__name__}.snapshot_version ({self.version}): deploy the newer class"
            )
        for old, new in pairwise(formats):
            frames = _converted(frames, Conversion(old, new, fills=True))
        if version < self.version:
            frames, shared = self._migrate(version, frames, formats), None
        elif formats:
            frames = self._adapt(frames, formats[-1])
        instance = None if self._is_custom else self.create()
        values = {}
        for _, raw, _ in frames:
            name = _decoder(str).decode(raw)
            if name not in self._types and name in at_default and not self._is_custom:
                _read(frames, Any)
                continue
            if name not in self._types:
                raise ValueError(
                    f"the snapshot has {f'the attribute `{name}`' if name else 'a custom format'},"
                    f" which the class lacks: {_MIGRATE}"
                )
            values[name] = self._read_attribute(frames, name, getattr(instance, name, None))
        share(values, shared or [])
        if self._is_custom:
            return cls.from_snapshot(values[""]) if values else self.create()
        for name, value in values.items():
            object.__setattr__(instance, name, value)
        return instance

    def _read_attribute(self, frames: _Frames, name: str, initial: Any) -> Any:
        try:
            value = _read(frames, self._types[name], initial)
        except (ValueChanged, msgspec.ValidationError) as error:
            subject = f"{self._cls.__name__}.{name or 'to_snapshot()'}"
            raise ValueError(f"{subject} does not fit the snapshot ({error}): {_MIGRATE}") from None
        if type(value) is dict and type(initial) in _MAPPINGS[1:]:
            # An annotation such as `MutableMapping` is decoded as a plain dictionary.
            items, value = value, initial.copy()
            value.clear()
            value.update(items)
        return value

    def _adapt(self, frames: _Frames, stored: Schema) -> _Frames:
        try:
            schemas.check_meaning(stored, self.schema)
        except Mismatch as error:
            text = f"{self._cls.__name__} does not fit the snapshot ({error}): {_MIGRATE}"
            raise ValueError(text) from None
        return _converted(frames, Conversion(stored, self.schema))

    def _migrate(self, version: int, frames: _Frames, formats: Sequence[Schema]) -> _Frames:
        if not hasattr(self._cls, "migrate_snapshot"):
            raise ValueError(
                f"the snapshot has version {version}, which is older than "
                f"{self._cls.__name__}.snapshot_version ({self.version}): define `migrate_snapshot`"
            )
        stored = {_decoder(str).decode(raw): list(_value_frames(frames)) for _, raw, _ in frames}
        old = {name: _read(iter(each), Any) for name, each in stored.items()}
        try:
            new = self._cls.migrate_snapshot(version, old.get("", old))
        except Exception as error:
            raise ValueError(f"`migrate_snapshot` raised {error!r}") from error
        new = {"": new} if self._is_custom else new
        if not isinstance(new, Mapping):
            raise ValueError(f"`migrate_snapshot` returned {type(new).__name__}, not a dict")  # noqa: TRY004
        for name, value in new.items():
            if name not in self._types and name not in stored:
                raise ValueError(f"`migrate_snapshot` returned `{name}`, which the class lacks")
            yield _FIELD, Raw(encode(name)), False
            for part in _write(value, self._types.get(name, Any), _pack_migrated):
                yield from _frames(memoryview(part.frame))
        omitted = (it for it in stored if it in self._types and it not in new)
        kept = chain.from_iterable(
            [(_FIELD, Raw(encode(it)), False), *stored[it]] for it in omitted
        )
        yield from _converted(kept, Conversion(formats[-1], self.schema)) if formats else kept

    def checksum(self, instance: object) -> int:
        """Return a checksum of the state, converted to the annotated types: `0` equals `0.0`.

        The checksum depends neither on the iteration order of sets, nor on how a large container is
        split into batches.
        """
        total, to_bytes = 0, self._canonical
        for kind, _, value in self._parts(instance, _pack_plain):
            if kind != _BATCH:
                total = crc32(to_bytes((kind, value)), total)
            elif isinstance(value, set):
                total = (total + sum(map(crc32, map(to_bytes, value)))) & 0xFFFFFFFF
            else:
                items = value.items() if isinstance(value, dict) else value
                total = crc32(b"".join(map(to_bytes, items)), total)
        return total


def _fingerprint_of(cls: type, name: str) -> str:
    function = getattr(cls, name, None)
    function = getattr(function, "__func__", function)
    return fingerprint(function, read_source(function)) if inspect.isfunction(function) else ""


def _frame(kind: int, value: object, has_integers: bool = False) -> bytes:
    data = encode((Raw(bytes([_UINT8, kind])) if has_integers else kind, value))
    return len(data).to_bytes(_WORD, "big") + data


def _frames(data: memoryview) -> _Frames:
    offset = 0
    while offset < len(data):
        start = offset + _WORD
        offset = start + int.from_bytes(data[offset:start], "big")
        yield *_FRAME.decode(data[start:offset]), data[start + 1] == _UINT8


def _value_frames(frames: _Frames) -> _Frames:
    """Yield the frames of the next value."""
    depth = 0
    for frame in frames:
        yield frame
        depth += (frame[0] in (_DICT, _LIST)) - (frame[0] == _END)
        if not depth:
            return


def _converted(frames: _Frames, conversion: Conversion) -> _Frames:
    """Convert a state, one frame at a time."""
    if not conversion.changes():
        yield from frames
        return
    old, new = conversion.old[0], conversion.new[0]
    missing = dict.fromkeys(new.parts if conversion.fills else ())
    for field in frames:
        name, value = _decoder(str).decode(field[1]), _value_frames(frames)
        missing.pop(name, None)
        if name in old.parts and name in new.parts:
            value = _converted_value(value, conversion, old.parts[name], new.parts[name])
        elif name in old.values:
            value = iter(stored := list(value))
            data = _joined(iter(stored))
            if schemas.normal(data, conversion.old, old.parts[name]) == old.values[name]:
                continue
        yield field
        yield from value
    for name in missing:
        if (default := schemas.fillable(new, name)) is not None:
            yield _FIELD, Raw(encode(name)), False
            kind = conversion.new[new.parts[name]].kind
            if kind in ("dict", "list", "set"):
                yield _DICT if kind == "dict" else _LIST, Raw(), False
                yield from [(_BATCH, Raw(default), True), (_END, Raw(), False)]
            else:
                yield _WHOLE, Raw(default), True


def _converted_value(frames: _Frames, conversion: Conversion, first: int, second: int) -> _Frames:
    one, other = conversion.old[first].parts, conversion.new[second].parts
    for kind, raw, has_integers in _value_frames(frames):
        data = raw
        if kind in (_WHOLE, _BATCH):
            data = Raw(conversion.convert(bytes(raw), first, second))
        elif kind == _ITEM and "key" in one and "key" in other:
            key = conversion.convert(split(bytes(raw))[1][0], one["key"], other["key"])
            data = Raw(schemas.join(list, [key]))
        yield kind, data, has_integers
        if kind == _ITEM and "item" in one and "item" in other:
            yield from _converted_value(frames, conversion, one["item"], other["item"])
        elif kind == _ITEM:
            yield from _value_frames(frames)


def _joined(frames: _Frames) -> bytes:
    """Return the next value in one piece."""
    kind, raw, _ = next(frames)
    if kind == _WHOLE:
        return bytes(raw)
    items = []
    while (part := next(frames))[0] != _END:
        if part[0] == _BATCH or kind == _DICT:
            items += split(bytes(part[1]))[1]
        if part[0] == _ITEM:
            items.append(_joined(frames))
    return schemas.join(dict if kind == _DICT else list, items)


class _Part(NamedTuple):
    """One length-prefixed piece (frame) of an object's encoded state, with its decoded value."""

    kind: int
    frame: bytes
    value: Any = None


def _pack_exact(kind: int, value: Any, annotation: Any) -> _Part:
    data, has_integers = encode_exact(value, _decoder(annotation))
    return _Part(kind, _frame(kind, Raw(data), has_integers))


def _pack_custom(kind: int, value: Any, _: Any) -> _Part:
    return _Part(kind, _frame(kind, value, has_integers=True))


def _pack_migrated(kind: int, value: Any, _: Any) -> _Part:
    return _Part(kind, _frame(kind, Raw(encode_with_offsets(value))))


def _pack_plain(kind: int, value: Any, annotation: Any) -> _Part:
    data = encode(value)
    return _Part(kind, _frame(kind, Raw(data)), _decoder(annotation).decode(data))


def _settings(container: Any) -> str:
    """Describe the class of a container, and the settings that `_read` does not decode."""
    if isinstance(container, defaultdict):
        factory = container.default_factory
        return f"defaultdict({getattr(factory, '__name__', type(factory).__name__)})"
    suffix = f"(maxlen={container.maxlen})" if isinstance(container, deque) else ""
    return type(container).__name__ + suffix


def _check_container(value: Any, restored: Any) -> None:
    if _settings(value) != _settings(restored):
        raise ValueChanged(f"{_settings(value)} would become {_settings(restored)}")


def _empty(container: type, initial: Any) -> Any:
    """Return an empty container, with the class and settings of `initial` if these fit."""
    if isinstance(initial, container) and type(initial) in (*_MAPPINGS, *_SEQUENCES):
        value: Any = copy(initial)
        value.clear()
        return value
    return container()


def _write(value: Any, annotation: Any, pack: _Pack, initial: Any = None) -> Iterator[_Part]:
    shape = _Shape(annotation)
    is_mapping = shape.is_mapping
    if shape.container is None or not isinstance(value, dict if is_mapping else _SEQUENCES):
        if pack is _pack_exact and isinstance(value, dict) and type(initial) in _MAPPINGS[1:]:
            _check_container(value, initial)  # see `StateCodec.decode`
            value = dict(value)
        yield pack(_WHOLE, value, annotation)
        return
    if pack is _pack_exact:
        _check_container(value, _empty(shape.container, initial))
    yield pack(_DICT if is_mapping else _LIST, None, None)
    items: Iterator[Any] = iter(value.items() if isinstance(value, dict) else value)
    gather: Any = dict if is_mapping else list
    if pack is _pack_exact and shape.container is set:
        gather = set
    may_nest, count = _Shape(shape.item).container is not None, 1
    while batch := list(islice(items, count)):
        start = 0
        for position, item in enumerate(batch if may_nest else ()):
            key, inner = item if is_mapping else (None, item)
            if isinstance(inner, _CONTAINERS) and len(inner) > BATCH_ITEMS:
                yield pack(_BATCH, gather(batch[start:position]), shape.batch)
                yield pack(_ITEM, {key}, shape.keys)
                yield from _write(inner, shape.item, pack)
                start = position + 1
        part = pack(_BATCH, gather(batch[start:]), shape.batch)
        count = max(1, min(2 * count, BATCH_ITEMS, count * BATCH_BYTES // len(part.frame)))
        yield part
    yield pack(_END, None, None)


def _decode(data: Raw | bytes, annotation: Any, has_integers: bool = False) -> Any:
    value = _decoder(annotation).decode(data)
    if has_integers:
        value = restore_integers(value, data)
    check_decoded(bytes(data), value)
    return complete(value, _decoder(annotation))


def _read(frames: _Frames, annotation: Any, initial: Any = None) -> Any:
    """Decode the next value from `frames`.

    `initial` is the attribute's value in a newly constructed object. If `initial` is a
    `defaultdict` or a `deque`, the decoded container gets the same `default_factory` or `maxlen`.
    This does not apply to a container that was encoded as a single frame, for example because its
    annotation is `MutableMapping`; `StateCodec.decode` restores the class of such a mapping.
    """
    kind, raw, has_integers = next(frames)
    if kind == _WHOLE:
        return _decode(raw, annotation, has_integers)
    shape = _Shape(annotation)
    if shape.container is None:  # a migration, or an annotation that has changed
        shape = _Shape(dict if kind == _DICT else list)
    elif shape.is_mapping != (kind == _DICT):
        raise ValueError(f"the container type in the snapshot does not match {annotation}")
    assert shape.container is not None
    value = _empty(shape.container, initial)
    while (part := next(frames))[0] != _END:
        if part[0] == _BATCH:
            batch = _decode(part[1], shape.batch, part[2])
        elif shape.is_mapping:
            (key,) = _decode(part[1], shape.keys, part[2])
            batch = {key: _read(frames, shape.item)}
        else:
            batch = [_read(frames, shape.item)]
        (value.update if isinstance(value, (dict, set)) else value.extend)(batch)
    if annotation is not Any and _Shape(annotation).container is None:
        return _decode(encode_with_offsets(value), annotation)
    return value


def canonical(value: Any) -> bytes:
    """Encode `value` with sets and dictionaries sorted, so that processes can compare the bytes."""
    if _has_random_order(value):
        return _encode_members(value, canonical)
    return _encode_sorted(value, canonical)


@lru_cache(maxsize=1024)
def canonical_encoder(decoder: Decoder[Any]) -> Callable[[Any], bytes]:
    """Return a function that is equivalent to `canonical` for the values that `decoder` returns.

    The function skips the slow search for partially ordered sets if the decoder's type cannot
    contain such a set.
    """
    sets = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType)
    partially_ordered = (*sets, msgspec.inspect.FloatType, msgspec.inspect.AnyType)
    may_contain = any(
        isinstance(inner, partially_ordered)
        for part in _nested_types(msgspec.inspect.type_info(decoder.type))
        if isinstance(part, sets)
        for inner in _nested_types(part.item_type)
    )
    return canonical if may_contain else _encode_sorted


def _encode_sorted(value: Any, encode_member: Callable[[Any], bytes] | None = None) -> bytes:
    """Encode `value` in msgspec's sort order, or member by member if msgspec cannot sort."""
    try:
        return _SORTING.encode(value)
    except TypeError:  # keys or elements that msgspec cannot sort
        pass
    return _encode_members(value, encode_member or _encode_sorted)


def _encode_members(value: Any, encode_member: Callable[[Any], bytes]) -> bytes:
    """Encode each member of `value`; sort the encoded members of a set or a dictionary."""
    if value is msgspec.UNSET:
        return b""
    if (members := _members(value)) is None:
        raise TypeError(f"{type(value).__name__} cannot be encoded")
    gather = sorted if isinstance(value, (set, frozenset, dict)) else list
    return encode(gather(map(encode_member, members)))


def _members(value: Any) -> Iterable[Any] | None:
    """Return the items of a container or the field values of a record; otherwise return None."""
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, (set, frozenset, list, tuple, deque)):
        return value
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.astuple(value)
    if dataclasses.is_dataclass(value):
        return [getattr(value, field.name, msgspec.UNSET) for field in dataclasses.fields(value)]
    if attrs.has(cls := type(value)):
        return [getattr(value, field.name, msgspec.UNSET) for field in attrs.fields(cls)]
    return None


def _has_random_order(value: Any) -> bool:
    """Return whether `value` contains a set whose sorted order differs between processes.

    msgspec sorts with `<`, which is only a partial order for frozensets and for NaN. The result
    then depends on the set's iteration order, and thus on the hashes of the elements. Sets with a
    total order or with repeatable hashes must keep msgspec's order, because servers of different
    releases compare checksums.
    """
    if isinstance(value, (str, bytes, int, float)):
        return False
    if isinstance(value, (set, frozenset)):
        try:
            is_total = all(first < second for first, second in pairwise(sorted(value)))
        except TypeError:  # msgspec's sort may compare fewer pairs, and succeed
            is_total = False
        if not is_total and any(map(_has_random_hash, value)):
            return True
    return any(map(_has_random_order, _members(value) or ()))


def _has_random_hash(value: Any) -> bool:
    """Return whether the hash of `value` differs between processes."""
    if isinstance(value, (str, bytes)):
        return len(value) > 0
    if isinstance(value, (int, float)):
        return isinstance(value, float) and isnan(value)
    if isinstance(value, (datetime, time)):
        return value.utcoffset() is None
    return isinstance(value, (date, Enum)) or any(map(_has_random_hash, _members(value) or ()))
