"""Defines the request fields of each Serf RPC command, and validates incoming requests.

A request consists of a header (`Command`, `Seq`) and, for most commands, a body. The header and the
body are separate msgpack values. As in Serf, a missing or nil field is treated as empty, and
unknown fields are ignored.

To add a command, add a line to `COMMANDS`. Then add a `case` to `Commands._execute` (`commands.py`)
that ends with `client.answer(asked, error, body)`. Define the response body in `records.py`, with
the field names that clients expect. Code that acts on the cluster belongs in `agent.py`, which does
no I/O and can therefore run in a simulator.

Source: serf's cmd/serf/command/agent/ipc.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias, TypeVar

_T = TypeVar("_T")

_I64: Final = (1 << 63) - 1

#: The maximum number of elements in one array or map of a request. The limit is needed because
#: msgpack allocates memory for as many elements as the header declares.
ELEMENTS_MAX: Final = 4096


class BadRequest(Exception):
    """A request has invalid fields. As in Serf, the client is disconnected."""


# --- values ----------------------------------------------------------------------------------

#: A function that validates and converts a value. Its second argument is the field name for error
#: messages.
Read: TypeAlias = Callable[[object, str], Any]


def _typed(value: object, name: str, kind: type[_T]) -> _T:
    """Return `value` if its type is `kind`, or `kind()` if `value` is None (msgpack nil).

    For any other type, raise `BadRequest` with the field name `name`.
    """
    if value is None:
        return kind()
    if type(value) is not kind:
        raise BadRequest(f"{name} must be of type {kind.__name__}, not {type(value).__name__}")
    return value


def _decoded(value: object) -> str:
    """Decode a string, preserving invalid UTF-8, because names in Serf are arbitrary bytes."""
    if not isinstance(value, bytes):
        raise BadRequest(f"expected a string, not {type(value).__name__}")
    return value.decode("utf-8", "surrogateescape")


def _payload(value: object, name: str) -> bytes:
    return _typed(value, name, bytes)


def _text(value: object, name: str) -> str:
    return _decoded(_payload(value, name))


def _flag(value: object, name: str) -> bool:
    return _typed(value, name, bool)


def _texts(value: object, name: str) -> tuple[str, ...]:
    return tuple(map(_decoded, _typed(value, name, list)))


def _tags(value: object, name: str) -> dict[str, str]:
    return {_decoded(key): _decoded(text) for key, text in _typed(value, name, dict).items()}


def _number(low: int, high: int) -> Read:
    """Return a function that reads an integer within [low, high]."""

    def read(value: object, name: str) -> int:
        number = _typed(value, name, int)
        if not low <= number <= high:
            raise BadRequest(f"{name} must be from {low} to {high}, not {number}")
        return number

    return read


_UNSIGNED: Final = _number(0, (1 << 64) - 1)


# --- fields ----------------------------------------------------------------------------------

#: The fields of an RPC request's header, each with the function that validates the field.
HEADER: Final[Mapping[str, Read]] = {"Command": _text, "Seq": _UNSIGNED}

#: The fields of each command's body. A command without fields has no body.
COMMANDS: Final[Mapping[str, Mapping[str, Read]]] = {
    "auth": {"AuthKey": _text},
    "event": {"Name": _text, "Payload": _payload, "Coalesce": _flag},
    "force-leave": {"Node": _text, "Prune": _flag},
    "get-coordinate": {"Node": _text},
    "handshake": {"Version": _number(-(1 << 31), (1 << 31) - 1)},
    "install-key": {"Key": _text},
    "join": {"Existing": _texts, "Replay": _flag},
    "leave": {},
    "list-keys": {},
    "members": {},
    "members-filtered": {"Tags": _tags, "Status": _text, "Name": _text},
    "monitor": {"LogLevel": _text},
    "query": {
        "Name": _text,
        "Payload": _payload,
        "FilterNodes": _texts,
        "FilterTags": _tags,
        "RequestAck": _flag,
        "RelayFactor": _number(0, 255),
        "Timeout": _number(-_I64 - 1, _I64),  # nanoseconds; 0 for the default
    },
    "remove-key": {"Key": _text},
    "respond": {"ID": _UNSIGNED, "Payload": _payload},
    "stats": {},
    "stop": {"Stop": _UNSIGNED},
    "stream": {"Type": _text},
    "tags": {"Tags": _tags, "DeleteTags": _texts},
    "use-key": {"Key": _text},
}


def read_fields(value: object, fields: Mapping[str, Read]) -> dict[str, Any]:
    """Validate a decoded RPC header or body, and return its field values by field name.

    `fields` maps each field name to the function that validates and converts the field.

    Raises:
        BadRequest: The value is neither a map nor nil, or a field has an invalid value.
    """
    if not isinstance(value, dict) and value is not None:
        raise BadRequest(f"expected a map of fields, not {type(value).__name__}")
    given: dict[object, object] = value or {}
    return {name: read(given.get(name.encode()), name) for name, read in fields.items()}
