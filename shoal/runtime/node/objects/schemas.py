"""Describes how a type is encoded, so that servers can compare their classes and convert data.

A schema omits the names of classes, which the encoding does not contain. Two schemas are
*compatible* if they differ only in fields that have a constant default.

Schemas are stored in the log and in snapshots, so the description of a type must never change.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Iterator, Mapping
from datetime import date, time
from hashlib import sha256
from typing import Any, Final, TypeAlias

import msgspec
from msgspec import NODEFAULT, Raw
from msgspec import inspect as info
from msgspec.msgpack import Encoder, decode, encode

from shoal.runtime.node.objects.fingerprints import differ, fingerprint, read_source
from shoal.runtime.node.objects.values import split

#: The default of a field that is omitted from the encoding until it is set.
ABSENT: Final = b""

#: The default of a field whose factory may return another value each time, such as `uuid4`. A
#: large default is this byte, which begins no MessagePack value, followed by a hash.
VARIABLE: Final = b"\xc1"
_DEFAULT_BYTES_MAX: Final = 1024

_RECORDS: Final = (info.DataclassType, info.StructType, info.TypedDictType, info.NamedTupleType)
_KINDS: Final = {"vartuple": "list", "frozenset": "set", "custom": "any"}
_CONSTRAINTS: Final = "gt ge lt le multiple_of min_length max_length pattern tz".split()  # noqa: SIM905
_MEASURED: Final = (int, float, str, bytes, date, time)
_encode: Final = Encoder(enc_hook=list).encode  # the hook is for `deque`


class Type(msgspec.Struct, array_like=True, frozen=True, omit_defaults=True):
    """One type in a `Schema`.

    Attributes:
        kind: "record" is encoded as a map of its fields, and "row" as an array of them.
        parts: The positions of the nested types in the schema, by field name or role.
        values: The encoded defaults of a record's fields, or the members of an enumeration.
        rules: What else decoding depends on: constraints, and the tag of a `Struct`.
        code: The fingerprint of the application's code that runs on decoding, or the container
            that the constructor supplies.
    """

    kind: str
    parts: dict[str, int] = {}
    values: dict[str, bytes] = {}
    rules: dict[str, bytes] = {}
    code: str = ""


#: A type and its nested types, which may be recursive.
Schema: TypeAlias = tuple[Type, ...]


class Mismatch(ValueError):
    """Two schemas are not compatible, or data does not fit a schema."""


def _at(path: str) -> str:
    return f"`{path}`" if path else "the value"


def _child(path: str, kind: Type, label: str) -> str:
    return f"{path}.{label}".lstrip(".") if kind.kind in ("record", "row") else path


# --- descriptions


def describe(annotation: Any) -> Schema:
    """Return the schema of an annotation that msgspec supports."""
    builder = _Builder()
    builder.add(info.type_info(annotation))
    return builder.finish()


def describe_record(
    types: Mapping[str, Any],
    defaults: Mapping[str, bytes],
    code: str,
    containers: Mapping[str, str],
) -> Schema:
    """Return the schema of a record. `containers` describes what some fields are decoded into."""
    builder = _Builder()
    builder.types.append(Type(""))
    nodes = info.multi_type_info(list(types.values())) if types else ()
    parts = dict(zip(types, map(builder.add, nodes), strict=True))
    for name, container in containers.items():
        field = builder.types[parts[name]]
        builder.types[parts[name]] = msgspec.structs.replace(field, code=f"container:{container}")
    builder.types[0] = Type("record", parts, dict(defaults), code=code)
    return builder.finish()


def encode_default(first: Any, second: Any) -> bytes:
    """Return the default of a field, given the results of two calls of its factory."""
    if first is msgspec.UNSET:
        return ABSENT
    if type(first) is date and first is not second:  # `date.today` differs only between servers
        return VARIABLE
    try:
        data = _encode(first)
        return data if data == _encode(second) else VARIABLE
    except (TypeError, OverflowError, msgspec.MsgspecError):
        return VARIABLE


class _Builder:
    def __init__(self) -> None:
        self.types: list[Type] = []
        self._records: dict[int, int] = {}

    def add(self, node: Any) -> int:
        while isinstance(node, info.Metadata):
            node = node.type
        if id(node) in self._records:
            return self._records[id(node)]
        at = len(self.types)
        self.types.append(Type(""))
        if isinstance(node, _RECORDS):
            self._records[id(node)] = at
        self.types[at] = self._record(node) if isinstance(node, _RECORDS) else self._other(node)
        return at

    def _record(self, node: Any) -> Type:
        is_row = isinstance(node, info.NamedTupleType) or getattr(node, "array_like", False)
        fields = node.fields if is_row else sorted(node.fields, key=lambda it: it.encode_name)
        parts = {each.encode_name: self.add(each.type) for each in fields}
        values = {each.encode_name: _default(node, each) for each in fields if not each.required}
        rules = {}
        if getattr(node, "tag", None) is not None:
            rules = {"tag_field": encode(node.tag_field), "tag": encode(node.tag)}
        hooks = (getattr(node.cls, it, None) for it in ("__post_init__", "__attrs_post_init__"))
        hook = next(filter(inspect.isfunction, hooks), None)
        code = "none" if hook is None else fingerprint(hook, read_source(hook))
        return Type("row" if is_row else "record", parts, values, rules, code)

    def _other(self, node: Any) -> Type:
        kind = type(node).__name__.removesuffix("Type").lower()
        kind, values = _KINDS.get(kind, kind), {}
        parts: dict[str, int] = {}
        if isinstance(node, info.UnionType):
            for member in map(self.add, node.types):
                parts[f"{len(parts)}"] = member
        elif isinstance(node, info.EnumType):
            values = {each.name: encode(each) for each in node.cls}
        elif isinstance(node, info.LiteralType):
            values = {repr(each): encode(each) for each in node.values}
        elif isinstance(node, info.TupleType):
            parts = {f"{at}": self.add(each) for at, each in enumerate(node.item_types)}
        elif hasattr(node, "key_type"):
            parts = {"key": self.add(node.key_type), "item": self.add(node.value_type)}
        elif hasattr(node, "item_type"):
            parts = {"item": self.add(node.item_type)}
        found = ((name, getattr(node, name, None)) for name in _CONSTRAINTS)
        return Type(kind, parts, values, {name: encode(it) for name, it in found if it is not None})

    def finish(self) -> Schema:
        """Name the members of unions, and bring the defaults into their normal form."""
        types = self.types
        for at, each in enumerate(types):
            if each.kind == "union":
                parts: dict[str, int] = {}
                for member in each.parts.values():
                    label = types[member].kind + types[member].rules.get("tag", b"").hex()
                    parts[label + "'" * (label in parts)] = member
                types[at] = Type("union", dict(sorted(parts.items())))
        # A default may contain records, whose own defaults must be normal first. The passes repeat
        # because types can be recursive.
        original, before = tuple(types), None
        for _ in original:
            if before == (before := tuple(types)):
                break
            for at, each in reversed(list(enumerate(original))):
                if each.kind in ("record", "row"):
                    values = {
                        name: data if data == VARIABLE else normal(data, types, each.parts[name])
                        for name, data in each.values.items()
                    }
                    types[at] = msgspec.structs.replace(each, values=values)
        return tuple(types)


def _default(record: Any, field: Any) -> bytes:
    cls, factory = record.cls, field.default_factory
    if factory is not NODEFAULT:
        try:
            first, second = factory(), factory()
        except Exception:  # noqa: BLE001 - the factory belongs to the application
            return VARIABLE
        # Two calls of `date.today` agree, but not on every server.
        is_constant = isinstance(factory, type) or not (first and isinstance(first, _MEASURED))
        return encode_default(first, second) if is_constant else VARIABLE
    is_unset = dataclasses.is_dataclass(cls) and not cls.__dataclass_fields__[field.name].init
    if field.default is NODEFAULT or (is_unset and not hasattr(cls, "__slots__")):
        return ABSENT
    return encode_default(field.default, field.default)


# --- comparisons


def common(first: Schema, second: Schema) -> Schema:
    """Return the schema with the fields that both have.

    Raises:
        Mismatch: The schemas are not compatible.
    """
    if first == second:
        return first
    types: list[Type] = []
    positions: dict[tuple[int, int], int] = {}

    def visit(pair: tuple[int, int], path: str) -> int:
        if pair not in positions:
            at = positions[pair] = len(types)
            one, other = first[pair[0]], second[pair[1]]
            types.append(one)
            values = _common_values(one, other, path)
            parts = {
                label: visit((part, other.parts[label]), _child(path, one, label))
                for label, part in one.parts.items()
                if label in other.parts
            }
            types[at] = Type(one.kind, parts, values, one.rules, one.code)
        return positions[pair]

    visit((0, 0), "")
    return tuple(types)


def mismatch(first: Schema, second: Schema) -> str:
    """Return why two schemas are not compatible, or ""."""
    try:
        common(first, second)
    except Mismatch as error:
        return str(error)
    return ""


def _same_code(one: Type, other: Type) -> bool:
    return not differ(one.code, other.code) and (one.code == "none") == (other.code == "none")


def _common_values(one: Type, other: Type, path: str) -> dict[str, bytes]:
    is_record = one.kind in ("record", "row")
    is_reordered = one.kind == "row" and any(map(str.__ne__, one.parts, other.parts))
    if (one.kind, one.rules) != (other.kind, other.rules) or is_reordered:
        raise Mismatch(f"{_at(path)} has another type")
    if not _same_code(one, other):
        raise Mismatch(f"{_at(path)} is encoded or decoded by other code")
    if not is_record:
        if one.parts.keys() != other.parts.keys():
            raise Mismatch(f"{_at(path)} has another type")
        if one.values != other.values:
            raise Mismatch(f"{_at(path)} has other members")
        return one.values
    for label in sorted(one.parts.keys() ^ other.parts.keys()):
        if one.values.get(label, other.values.get(label, VARIABLE)) == VARIABLE:
            where = _at(_child(path, one, label))
            raise Mismatch(f"only one of them has {where}, which has no constant default")
    for label in filter(other.parts.__contains__, one.parts):
        if one.values.get(label) != other.values.get(label):
            raise Mismatch(f"{_at(_child(path, one, label))} has another default")
    return {label: default for label, default in one.values.items() if label in other.parts}


def has_variable_default(schema: Schema) -> bool:
    return any(VARIABLE in each.values.values() for each in schema)


def _pairs(old: Schema, new: Schema) -> Iterator[tuple[int, int, str]]:
    """Yield the positions of the corresponding types of two schemas, and their paths."""
    pending, seen = [(0, 0, "")], set()
    while pending:
        first, second, path = pending.pop()
        one, other = old[first], new[second]
        if (first, second) in seen:
            continue
        seen.add((first, second))
        yield first, second, path
        if other.kind == "union" != one.kind:
            pending += ((first, each, path) for each in other.parts.values())
        elif one.kind == "union" != other.kind:
            pending += ((each, second, path) for each in one.parts.values())
        elif one.kind == other.kind:
            for label in filter(other.parts.__contains__, one.parts):
                pending.append((one.parts[label], other.parts[label], _child(path, one, label)))


def check_meaning(old: Schema, new: Schema) -> None:
    """Raise `Mismatch` if data in the schema `old` may decode as `new`, but to other values."""
    for first, second, path in _pairs(old, new):
        one, other = old[first], new[second]
        if one.kind == other.kind == "enum":
            if any(other.values.get(name, it) != it for name, it in one.values.items()):
                raise Mismatch(f"the members of {_at(path)} have other values")
        elif one.kind == other.kind in ("record", "row"):
            for at, label in enumerate(other.parts):
                where = _at(_child(path, one, label))
                if label not in one.parts and other.values.get(label) == VARIABLE:
                    raise Mismatch(f"{where} is new, and its default is not constant")
                if one.kind == "row" and label in one.parts and [*one.parts].index(label) != at:
                    raise Mismatch(f"{where} has another position")


# --- data


def normal(data: bytes, schema: Schema | list[Type], at: int) -> bytes:
    """Return a form of an encoded value that depends neither on order nor on unused fields."""
    if data == ABSENT:
        return data
    data = _normal(data, schema, at)
    return data if len(data) <= _DEFAULT_BYTES_MAX else VARIABLE + sha256(data).digest()[:16]


def _normal(data: bytes, schema: Schema | list[Type], at: int) -> bytes:
    shape, items = split(data)
    kind = schema[_member(schema, at, shape, items)]
    if shape is None or not _fits(kind, shape):
        return data
    if kind.kind in ("record", "row"):
        head, fields = _fields(kind, items)
        for label in [*filter(kind.parts.__contains__, reversed(fields))]:
            is_last = kind.kind == "record" or label == next(reversed(fields))
            if is_last and _is_default(fields[label], schema, kind, label):
                del fields[label]
            else:
                fields[label] = _normal(fields[label], schema, kind.parts[label])
        return _record(kind, head, fields if shape is list else dict(sorted(fields.items())))
    items = [_normal(it, schema, kind.parts[_role(kind, at)]) for at, it in enumerate(items)]
    if shape is dict:
        items = [it for pair in sorted(zip(items[::2], items[1::2], strict=True)) for it in pair]
    return join(shape, sorted(items) if kind.kind == "set" else items)


def _is_default(data: bytes, schema: Schema | list[Type], record: Type, label: str) -> bool:
    default = record.values.get(label, VARIABLE)
    return data == default or default == normal(data, schema, record.parts[label])


class Conversion:
    """Converts encoded values from the schema `old` to `new`, by dropping unused fields.

    Args:
        fills: Whether to add the defaults of the fields that only `new` has.
        is_strict: Whether a field in use that `new` lacks raises `Mismatch`, instead of staying.
    """

    def __init__(
        self, old: Schema, new: Schema, *, fills: bool = False, is_strict: bool = False
    ) -> None:
        self.old, self.new, self.fills, self._is_strict = old, new, fills, is_strict
        self._changed: set[tuple[int, int]] = set()
        pairs = [] if old == new else [(first, second) for first, second, _ in _pairs(old, new)]
        for first, second in pairs:
            one, other = old[first], new[second]
            if one.kind == other.kind in ("record", "row") and (
                one.parts.keys() - other.parts.keys()
                or (fills and other.parts.keys() - one.parts.keys())
            ):
                self._changed.add((first, second))
        count = 0
        while count != (count := len(self._changed)):
            self._changed.update(pair for pair in pairs if self._contains_change(*pair))

    def _contains_change(self, first: int, second: int) -> bool:
        ones, others = self.old[first].parts.values(), self.new[second].parts.values()
        return any(
            (one, other) in self._changed for one in (first, *ones) for other in (second, *others)
        )

    def changes(self, first: int = 0, second: int = 0) -> bool:
        """Return whether `convert` may change a value of the types at these positions."""
        return (first, second) in self._changed

    def convert(self, data: bytes, first: int = 0, second: int = 0) -> bytes:
        if (first, second) not in self._changed:
            return data
        shape, items = split(data)
        one = self.old[_member(self.old, first, shape, items)]
        other = self.new[_member(self.new, second, shape, items)]
        if shape is None or one.kind != other.kind or not _fits(one, shape):
            return data
        if one.kind in ("record", "row"):
            head, fields = _fields(one, items)
            return _record(one, head, self._convert_fields(fields, one, other))
        roles = (_role(one, at) for at in range(len(items)))
        pairs = ((one.parts[it], other.parts.get(it, -1)) for it in roles)
        return join(shape, [self.convert(it, *pair) for it, pair in zip(items, pairs, strict=True)])

    def _convert_fields(self, fields: dict[str, bytes], one: Type, other: Type) -> dict[str, bytes]:
        for label in [*filter(one.parts.__contains__, reversed(fields))]:
            is_last = one.kind == "record" or label == next(reversed(fields))
            if label in other.parts:
                fields[label] = self.convert(fields[label], one.parts[label], other.parts[label])
            elif is_last and _is_default(fields[label], self.old, one, label):
                del fields[label]
            elif self._is_strict:
                raise Mismatch(f"the field `{label}` does not have its default")
        # A new `__post_init__` may derive the new fields, and would then contradict a default.
        for at, label in enumerate(other.parts if self.fills and _same_code(one, other) else ()):
            is_next = label not in fields and (one.kind == "record" or at == len(fields))
            if is_next and (default := fillable(other, label)) is not None:
                fields[label] = default
        return fields


def fillable(record: Type, label: str) -> bytes | None:
    """Return the encoded default of a field, if the schema contains it."""
    default = record.values.get(label, ABSENT)
    return None if default == ABSENT or default.startswith(VARIABLE) else default


def join(shape: type, items: list[bytes]) -> bytes:
    """Reverse `split`."""
    if shape is list:
        return encode(list(map(Raw, items)))
    count = len(items) // 2
    head = bytes([0x80 | count]) if count < 16 else b"\xdf" + count.to_bytes(4, "big")
    return b"".join([head, *items])


def _fits(kind: Type, shape: type | None) -> bool:
    return kind.kind in (("record", "dict") if shape is dict else ("row", "list", "set", "tuple"))


def _role(container: Type, at: int) -> str:
    if container.kind == "tuple":
        return f"{min(at, len(container.parts) - 1)}"
    return "key" if container.kind == "dict" and at % 2 == 0 else "item"


def _member(schema: Schema | list[Type], at: int, shape: type | None, items: list[bytes]) -> int:
    """Return the member of the union at `at` that an encoded container has."""
    if schema[at].kind == "union" and shape is not None:
        tags = {*zip(items[::2], items[1::2], strict=True)} if shape is dict else ()
        for member in schema[at].parts.values():
            rules = schema[member].rules
            is_tagged = "tag" not in rules or (
                (rules["tag_field"], rules["tag"]) in tags
                if shape is dict
                else items[:1] == [rules["tag"]]
            )
            if is_tagged and _fits(schema[member], shape):
                return member
    return at


def _fields(record: Type, items: list[bytes]) -> tuple[list[bytes], dict[str, bytes]]:
    """Return the tag of a row, and the fields of a row or record by name."""
    if record.kind == "record":
        return [], dict(zip(map(decode, items[::2]), items[1::2], strict=True))
    start = int("tag" in record.rules)
    labels = [*record.parts, *map(str, range(len(items)))]
    return items[:start], dict(zip(labels, items[start:], strict=False))


def _record(record: Type, head: list[bytes], fields: dict[str, bytes]) -> bytes:
    if record.kind == "record":
        return encode({label: Raw(data) for label, data in fields.items()})
    return join(list, [*head, *fields.values()])
