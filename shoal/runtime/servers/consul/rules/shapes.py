"""Decodes JSON into records, with error messages that follow Go's `encoding/json`.

Field names are case-insensitive. Values of the wrong type are rejected, and so are unknown fields
unless the record's schema (`Shape`) sets `is_open`.

A `Shape` maps each allowed field to a `Kind`, which is the function that decodes the field's value.
The decoded record has its fields in the order of the shape, so that equal records are serialized
identically in the Raft log. Fields that the JSON omits get no default value.
"""

from __future__ import annotations

import base64
import binascii
import json
import math
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, TypeAlias

from shoal.base.parsing.durations import SECOND, parse_duration
from shoal.errors import reduce_error


class Malformed(ValueError):
    """The JSON is invalid or does not match its schema."""


class UnknownField(Malformed):
    """A JSON object has a field that its schema (`Shape`) does not define.

    Attributes:
        path: The path to the field, with the names as the client sent them.
    """

    def __init__(self, path: tuple[str, ...]) -> None:
        super().__init__(f'json: unknown field "{path[-1]}"')
        self.path = path

    __reduce__ = reduce_error


_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")

#: Integers with more digits are read as floats. Every 64-bit integer has fewer digits.
_DIGITS_MAX: Final = 40

#: A function that validates and converts a JSON value other than null. The second argument is the
#: field's name, for error messages.
Kind: TypeAlias = Callable[[Any, str], Any]


def load(body: bytes) -> Any:
    """Return the first JSON value in `body`, and ignore any trailing data.

    Raises:
        Malformed: `body` is not UTF-8, or does not begin with a JSON value.
    """
    try:
        text = body.decode()
    except UnicodeDecodeError:
        raise Malformed("invalid character '\\x80' looking for beginning of value") from None
    start = len(text) - len(text.lstrip(" \t\r\n"))
    if start == len(text):
        raise Malformed("EOF")
    try:
        return _DECODER.raw_decode(text, start)[0]
    except json.JSONDecodeError as error:
        if error.pos >= len(text) or "Unterminated" in error.msg:
            raise Malformed("unexpected EOF") from None
        wrong = text[error.pos]
        raise Malformed(f"invalid character {wrong!r} looking for beginning of value") from None
    except RecursionError:
        raise Malformed("exceeded max depth") from None


def _constant(name: str) -> Any:
    raise Malformed(f"invalid character {name[0]!r} looking for beginning of value")


def _real(digits: str) -> float:
    value = float(digits)
    if math.isinf(value):
        raise Malformed(f"json: cannot unmarshal number {digits:.40} into Go value of type float64")
    return value


def _whole(digits: str) -> float:
    # Python rejects integers of thousands of digits, and no field can hold them.
    return int(digits) if len(digits) <= _DIGITS_MAX else _real(digits)


_DECODER: Final = json.JSONDecoder(parse_constant=_constant, parse_int=_whole, parse_float=_real)


def _of(type_: type | tuple[type, ...], go_type: str) -> Kind:
    def read(value: Any, field: str) -> Any:
        if not isinstance(value, type_) or (isinstance(value, bool) and type_ is not bool):
            raise _wrong(value, field, go_type)
        return value

    return read


def _wrong(value: Any, field: str, go_type: str) -> Malformed:
    names = {str: "string", bool: "bool", dict: "object", list: "array"}
    name = names.get(type(value), "number")
    return Malformed(
        f"json: cannot unmarshal {name} into Go struct field {field} of type {go_type}"
    )


def text(value: Any, field: str) -> str:
    """Return a JSON value that must be a string. As in Go, unpaired surrogates become U+FFFD."""
    if not isinstance(value, str):
        raise _wrong(value, field, "string")
    if value.isascii():
        return value
    return value.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


TEXT: Final = text
FLAG: Final = _of(bool, "bool")
FLOAT: Final = _of((int, float), "float64")


def any_value(value: Any, field: str) -> Any:  # noqa: ARG001 (the signature of a `Kind`)
    """Accept a JSON value of any type, and return it unchanged."""
    return value


def number(value: Any, field: str) -> int:
    """Read an integer that fits in Go's `int64`."""
    if isinstance(value, bool) or not isinstance(value, int) or not -(2**63) <= value < 2**63:
        raise _wrong(value, field, "int")
    return value


def unsigned(value: Any, field: str) -> int:
    """Read an integer that fits in Go's `uint64`."""
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 2**64:
        raise _wrong(value, field, "uint64")
    return value


def data(value: Any, field: str) -> bytes:
    """Decode the base64 string in a JSON field, and return the bytes."""
    if not isinstance(value, str):
        raise _wrong(value, field, "[]uint8")
    try:
        return base64.b64decode(value, validate=True)
    except (binascii.Error, ValueError):
        allowed = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
        at = next((i for i, char in enumerate(value) if char not in allowed), len(value))
        raise Malformed(f"illegal base64 data at input byte {at}") from None


def duration(value: Any, field: str) -> int:
    """Return a duration in nanoseconds, given a string such as "10s" or a number of nanoseconds."""
    if isinstance(value, str):
        try:
            return parse_duration(value) if value else 0
        except ValueError as error:
            raise Malformed(str(error)) from None
    nanoseconds = int(FLOAT(value, field))
    if not -(2**63) <= nanoseconds < 2**63:
        raise _wrong(value, field, "time.Duration")
    return nanoseconds


def moment(value: Any, field: str) -> float:
    """Read an RFC 3339 time as seconds since 1970.

    Return 0 for any time before 1970. This case includes Go's zero time (the year 1), which means
    "not set".
    """
    text = TEXT(value, field)
    if _TIME.fullmatch(text):
        with suppress(ValueError):
            return max(0.0, datetime.fromisoformat(text).timestamp())
    raise Malformed(f'parsing time "{text}" as "2006-01-02T15:04:05Z07:00": cannot parse it')


def delay(value: Any, field: str) -> int:
    """Read a session's lock delay, and return nanoseconds.

    The value is a string such as "10s", or a number. A number below 1,000 is in seconds, and a
    number of 1,000 or more is in nanoseconds.
    """
    if value == "":
        raise Malformed('time: invalid duration ""')
    read = duration(value, field)
    return read * SECOND if not isinstance(value, str) and read < 1000 else read


def list_of(kind: Kind) -> Kind:
    """Return a decoder for a JSON array; `kind` is the decoder for each non-null item."""

    def read(value: Any, field: str) -> list[Any]:
        if not isinstance(value, list):
            raise _wrong(value, field, "[]string")
        return [None if item is None else kind(item, field) for item in value]

    return read


def objects(kind: Kind) -> Kind:
    """Return a decoder for a JSON array of objects, which reads a null item as an empty object."""
    read = list_of(kind)
    return lambda value, field: [item or {} for item in read(value, field)]


def floats(value: Any, field: str) -> list[float]:
    """Read a list of numbers; a null item is 0, as in Go."""
    return [0.0 if item is None else item for item in list_of(FLOAT)(value, field)]


def texts(value: Any, field: str) -> list[str]:
    """Read a list of strings."""
    return [item or "" for item in list_of(TEXT)(value, field)]


def map_of(kind: Kind) -> Kind:
    """Return a decoder for a JSON object with any keys, which decodes each value with `kind`.

    Keys whose value is null are dropped.
    """

    def read(value: Any, field: str) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise _wrong(value, field, "map[string]string")
        return {
            text(name, field): kind(value[name], field)
            for name in sorted(value)
            if value[name] is not None
        }

    return read


class Shape:
    """The schema of a JSON object: the allowed fields, each with the function that decodes it.

    Args:
        name: The record's name in error messages; normally the type name in Consul's source code.
        fields: Maps each field's name to the function that reads the field.
        aliases: Maps alternative field names, in lower case, to the canonical names.
        is_open: Whether unknown fields are ignored instead of rejected.

    >>> shape = Shape("Thing", {"ID": TEXT, "Port": number})
    >>> shape.read({"port": 5, "id": "a"})
    {'ID': 'a', 'Port': 5}
    """

    def __init__(
        self,
        name: str,
        fields: Mapping[str, Kind],
        *,
        aliases: Mapping[str, str] | None = None,
        is_open: bool = False,
    ) -> None:
        self.name = name
        self.fields = fields
        self._names = {field.lower(): field for field in fields} | dict(aliases or {})
        self._is_open = is_open

    def __call__(self, value: Any, field: str) -> dict[str, Any]:
        """Decode `value`, the JSON object in the field `field`, so that shapes can be nested."""
        return self.read(value, field) or {}

    def read(self, value: Any, field: str = "") -> dict[str, Any] | None:
        """Decode the JSON object `value` into a dict; return None if `value` is null.

        The dict's keys have the same order as the fields of this schema.

        Raises:
            Malformed: `value` does not match the schema.
        """
        if value is None:
            return None
        if not isinstance(value, dict):
            if field:
                raise _wrong(value, field, self.name)
            reason = _wrong(value, "", self.name).args[0].partition(" into ")[0]
            raise Malformed(f"{reason} into Go value of type {self.name}")
        given: dict[str, Any] = {}
        for name, part in value.items():
            known = self._names.get(name.lower())
            if known is None:
                if not self._is_open:
                    raise UnknownField((name,))
            elif part is not None:
                try:
                    given[known] = self.fields[known](part, f"{self.name}.{known}")
                except UnknownField as error:
                    raise UnknownField((name, *error.path)) from None
        return {name: given[name] for name in self.fields if name in given}
