"""The requests of Raft client sessions, and their encoding as log entries.

There are three request types. `raft.sessions.client` creates the `Command` requests; the
application creates `Register` and `Close` itself. `raft.sessions.table` applies all three.

A request is a msgpack array, which begins with the format version:

    Register  [1, 0]
    Close     [1, 1, session]
    Command   [1, 2, session, serial, lowest unanswered serial, payload]

Serial numbers start at 1, and the payload is a `bin`. The header `array 16`, in place of
`fixarray`, lets a slow server redirect the command.

Any change to the encoding needs a new format version, because a request in the log must mean the
same to every replica. A replica treats a request with an unknown version as malformed, so clients
may use a new version only once all replicas support that version.

The result of a malformed request is `RequestMalformed`.

Source: Raft dissertation 6.3.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import count, repeat
from typing import Any, ClassVar, NoReturn, TypeAlias, assert_never

import msgpack

OUTSTANDING_MAX = 256
"""The default maximum number of commands that one session may have in flight."""

_VERSION = 1
_REGISTER, _CLOSE, _COMMAND = 0, 1, 2
_COMMAND_LENGTH = 6
_SERIAL_MAX = 2**63 - 1
_MALFORMED = f"not a request of version {_VERSION}"
#: Two msgpack headers for the array of a command. Every release reads both as the same request.
_SHORT_HEADER, _LONG_HEADER = b"\x96", b"\xdc\x00\x06"


class _Request:
    """Base class of requests, which are immutable and compared by their fields.

    These classes do not use the attrs library, because importing attrs would take most of a
    short-lived client's run time.

    >>> Close(7), Close(7) == Close(7), Close(1) == Register()
    (Close(session=7), True, False)
    """

    __slots__ = ()
    __match_args__: ClassVar[tuple[str, ...]] = ()

    def _values(self) -> tuple[Any, ...]:
        return tuple([getattr(self, name) for name in self.__match_args__])

    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        assert isinstance(other, _Request)
        return self._values() == other._values()

    def __hash__(self) -> int:
        return self._values().__hash__()

    def __repr__(self) -> str:
        pairs = zip(self.__match_args__, self._values(), strict=True)
        shown = ", ".join([f"{name}={value!r}" for name, value in pairs])
        return f"{self.__class__.__name__}({shown})"

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"a request is immutable: {name!r} can't be set")

    def __reduce__(self) -> tuple[Any, ...]:
        return self.__class__, self._values()


_set = object.__setattr__


class Register(_Request):
    """Open a session. The index of this request's log entry becomes the session ID."""

    __slots__ = ()


class Close(_Request):
    """Close a session. Closing is optional, because unused sessions expire when the table is full.

    Attributes:
        session: The id of the session.
    """

    __slots__ = __match_args__ = ("session",)

    session: int

    def __init__(self, session: int) -> None:
        _set(self, "session", session)


class Command(_Request):
    """A request to execute an application command at most once.

    Attributes:
        session: The id of the session.
        serial: The command's serial number within the session, starting at 1.
        acknowledged: The lowest serial number for which the client has not received a response. The
            value is between 1 and `serial`.
        payload: The command for the application.
    """

    __slots__ = __match_args__ = ("session", "serial", "acknowledged", "payload")

    session: int
    serial: int
    acknowledged: int
    payload: bytes

    def __init__(self, session: int, serial: int, acknowledged: int, payload: bytes) -> None:
        _set(self, "session", session)
        _set(self, "serial", serial)
        _set(self, "acknowledged", acknowledged)
        _set(self, "payload", payload)


Request: TypeAlias = Register | Close | Command
#: The fields of a `Command`, in the order in which the class defines them.
CommandFields: TypeAlias = tuple[int, int, int, bytes]


def encode_request(request: Request) -> bytes:
    """Encode a session request as the payload of a Raft log entry.

    >>> decode_request(encode_request(Close(7)))
    Close(session=7)
    """
    if isinstance(request, Command):
        return encode_command(
            request.session, request.serial, request.acknowledged, request.payload
        )
    if isinstance(request, Close):
        return bytes(msgpack.packb((_VERSION, _CLOSE, request.session)))
    if isinstance(request, Register):
        return bytes(msgpack.packb((_VERSION, _REGISTER)))
    assert_never(request)


def encode_command(session: int, serial: int, acknowledged: int, payload: bytes) -> bytes:
    """Encode the `Command` with these fields."""
    data: bytes = msgpack.Packer().pack(
        (_VERSION, _COMMAND, session, serial, acknowledged, payload)
    )
    return data


def redirectable(command: bytes) -> bytes:
    """Mark an encoded `Command`, so that a slow server may redirect it instead of serving it.

    A further element would make the request malformed, so the mark is the array's longer header.
    """
    return _LONG_HEADER + command[1:]


def without_mark(request: bytes) -> tuple[bytes, bool]:
    """Undo `redirectable`, and also return whether the request had the mark."""
    if request.startswith(_LONG_HEADER):
        return _SHORT_HEADER + request[len(_LONG_HEADER) :], True
    return request, False


def encode_run(
    session: int, first: int, acknowledged: int, payloads: Iterable[bytes]
) -> Iterator[bytes]:
    """Encode commands whose serial numbers count from `first`."""
    shared = map(repeat, (_VERSION, _COMMAND, session))
    return map(msgpack.Packer().pack, zip(*shared, count(first), repeat(acknowledged), payloads))


def decode_request(data: bytes) -> Request:
    """Decode the result of `encode_request`.

    Raises:
        ValueError: `data` is malformed, has an unsupported version, or has extra elements. Extra
            elements are rejected because every replica must interpret a request identically. The
            error message is a fixed string, because the message becomes the log entry's result.
            That result must not depend on the replica's Python or msgpack version.
    """
    request = read_request(data)
    return Command(*request) if isinstance(request, tuple) else request


def read_run(entries: Iterable[bytes], offset: int, first: CommandFields) -> list[bytes]:
    """Return the payloads of the commands that continue `first`, up to the first that does not.

    They have the following serial numbers, and the same session and acknowledgement. Each request
    begins at `offset` in its entry.
    """
    session, last, acknowledged, _ = first
    payloads, unpack = [], msgpack.unpackb
    with suppress(ValueError, TypeError):
        for expected, entry in enumerate(entries, last + 1):
            version, kind, its_session, serial, its_acknowledged, payload = unpack(
                entry[offset:], use_list=False, max_array_len=6, max_map_len=0
            )
            if (
                serial != expected
                or its_session != session
                or its_acknowledged != acknowledged
                or version != _VERSION
                or kind != _COMMAND
                or type(its_session + serial + its_acknowledged) is not int
                or type(payload) is not bytes
            ):
                break
            payloads.append(payload)
    return payloads[: _SERIAL_MAX - last]


def read_request(data: bytes) -> CommandFields | Register | Close:
    """Like `decode_request`, but faster, because a `Command` is returned as a plain tuple."""
    try:
        elements = msgpack.unpackb(data, use_list=False, max_array_len=6, max_map_len=0)
        if len(elements) == _COMMAND_LENGTH:  # A pattern would take twice as long.
            version, kind, session, serial, acknowledged, payload = elements
            if (
                version == _VERSION
                and kind == _COMMAND
                and session > 0
                and 0 < acknowledged <= serial <= _SERIAL_MAX
                and type(session + serial + acknowledged) is int
                and type(payload) is bytes
            ):
                return session, serial, acknowledged, payload
    except (ValueError, TypeError):
        raise ValueError(_MALFORMED) from None
    match elements:
        case (1, 1, int(session)):
            return Close(session)
        case (1, 0):
            return Register()
        case _:
            raise ValueError(_MALFORMED)
