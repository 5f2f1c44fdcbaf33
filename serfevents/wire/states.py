"""Encoding and decoding of push/pull states.

Unknown fields are skipped without decoding them, and no container is built before its size has been
checked. The number of decoded values therefore depends on the limits for members and events, not on
the size of a malicious state. This module is independent of how states are merged.

Four fields are Shoal extensions, which Serf ignores:

- `LeavingMembers` lists the members that are about to leave.
- `StayingMembers` lists the members that have a join intent and a leave intent with the same
  Lamport time.
- `CC` preserves an event's coalesce flag.
- `Age` is an event's age in milliseconds, and is omitted if unknown.

Serf's own fields are not always enough to make two peers agree on a member's status after a
push/pull. `LeavingMembers` and `StayingMembers` supply the missing information.

Source: serf/messages.go messagePushPull, serf/delegate.go LocalState.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import groupby, islice
from operator import attrgetter
from typing import Any, Final, TypeAlias

import msgpack
from attrs import evolve

from serfevents.errors import DecodeError
from serfevents.wire.dialect import (
    NIL,
    TRUE,
    encode_array,
    encode_bytes,
    encode_map,
    encode_text,
    encode_uint,
    to_text,
)
from serfevents.wire.messages import MessageType, PushPull, UserEvent

_PUSH_PULL: Final = bytes([MessageType.PUSH_PULL])

#: Maximum number of Lamport times in a peer's event buffer; Serf's default is 512.
SLOTS_MAX: Final = 65536
#: Maximum number of fields in one map.
FIELDS_MAX: Final = 64
#: The bytes that an event counts besides its name and payload. So does each field beyond those that
#: Shoal writes, which are two in a slot and four in an event.
_OVERHEAD: Final = 64

_NOT_A_STRING: Final = "a name or payload in the push/pull state is not a string"
_NOT_A_TIME: Final = "a Lamport time in the push/pull state is not an unsigned integer"

_Fields: TypeAlias = Mapping[bytes, tuple[str, Callable[["_StateReader"], Any]]]

_by_ltime = attrgetter("ltime")


def encode_state(state: PushPull) -> bytes:
    """Encode a push/pull state. O(members + events).

    Serf sends its event buffer as an array with one slot per Lamport time. This function omits the
    empty slots, because the receiver uses each event's Lamport time and not its position in the
    array.
    """
    events = sorted(state.events, key=_by_ltime)
    slots = [_encode_slot(ltime, group) for ltime, group in groupby(events, key=_by_ltime)]
    fields = [
        ("EventLTime", encode_uint(state.event_ltime)),
        ("Events", encode_array(slots)),
        ("LTime", encode_uint(state.ltime)),
    ]
    if state.leaving:
        fields.append(("LeavingMembers", _pack(state.leaving)))
    fields += [
        ("LeftMembers", _pack(state.left)),
        ("QueryLTime", encode_uint(state.query_ltime)),
        ("StatusLTimes", _pack(state.status_ltimes)),
    ]
    if state.staying:
        fields.append(("StayingMembers", _pack(state.staying)))
    return _PUSH_PULL + encode_map(fields)


def encode_shortened(state: PushPull, sender: str, size_max: int) -> tuple[bytes, str]:
    """Encode a part of a state that exceeds `size_max`; also return what was omitted.

    The clocks always remain. So does the sender, by which a receiver recognises its own cluster.
    """
    left = set(state.left) - {sender}
    ltimes = {name: ltime for name, ltime in state.status_ltimes.items() if name not in left}
    data = encode_state(_only(state, ltimes))
    if len(data) <= size_max:
        return data, "the members that have left"
    least = evolve(_only(state, {sender: ltimes[sender]}), events=())
    return encode_state(least), "the events and the other members"


def _only(state: PushPull, ltimes: dict[str, int]) -> PushPull:
    left, leaving, staying = (
        tuple(name for name in names if name in ltimes)
        for names in (state.left, state.leaving, state.staying)
    )
    return evolve(state, status_ltimes=ltimes, left=left, leaving=leaving, staying=staying)


def _encode_slot(ltime: int, events: Iterable[UserEvent]) -> bytes:
    fields = [("Events", encode_array(map(_encode_event, events))), ("LTime", encode_uint(ltime))]
    return encode_map(fields)


def _encode_event(event: UserEvent) -> bytes:
    fields = [] if event.age is None else [("Age", encode_uint(event.age))]
    if event.coalesce:
        fields.append(("CC", TRUE))
    fields += [("Name", encode_text(event.name)), ("Payload", encode_bytes(event.payload))]
    return encode_map(fields)


def _pack(members: tuple[str, ...] | dict[str, int]) -> bytes:
    """Encode a value for each member in one call; the bytes are those of dialect.py."""
    return bytes(msgpack.packb(members, use_bin_type=False, unicode_errors="surrogateescape"))


def decode_state(data: bytes, *, size_max: int, members_max: int, events_size_max: int) -> PushPull:
    """Decode a peer's push/pull state.

    Args:
        data: The encoded state, including its leading message type byte.
        size_max: The maximum size of `data` in bytes.
        members_max: Maximum number of members in each of the state's lists.
        events_size_max: Maximum total length of the events' names (in characters) and payloads (in
            bytes). An overhead of 64 per event is added to the total.

    Raises:
        DecodeError: `data` is not a valid state, or exceeds a limit. The error's `reason` is
            `unknown-type`, `malformed`, `bad-field` or `too-large`.
    """
    if len(data) > size_max:
        raise DecodeError(
            "too-large", f"the push/pull state has {len(data)} bytes; state_size_max is {size_max}"
        )
    if data[:1] != _PUSH_PULL:
        raise DecodeError("unknown-type", "the message is not a push/pull state")
    reader = _StateReader(data, members_max, events_size_max)
    try:
        return reader.read(PushPull(), _FIELDS)
    except (ValueError, TypeError, msgpack.OutOfData) as error:
        raise DecodeError("malformed", str(error) or "the push/pull state is truncated") from None


def decode_clocks(data: bytes) -> PushPull:
    """Decode only the Lamport clocks of a state of any size; those that cannot be read are 0."""
    state = PushPull()
    with suppress(DecodeError, ValueError, TypeError, msgpack.OutOfData):
        if data[:1] == _PUSH_PULL:
            _StateReader(data, 0, 0).read(state, _CLOCKS)
    return state


class _StateReader:
    """Decodes the Serf state that a peer sent in a push/pull."""

    def __init__(self, data: bytes, members_max: int, events_size_max: int) -> None:
        self._data = data
        self._members_max = members_max
        self._events_room = events_size_max
        self._unpacker = msgpack.Unpacker(raw=True, max_buffer_size=len(data))
        self._unpacker.feed(data)
        self._unpacker.skip()  # msgpack reads the type byte as a small integer.

    def read(self, state: PushPull, fields: _Fields) -> PushPull:
        """Decode `fields` into `state`, and return it. A repeated field is skipped."""
        if self._is_nil():
            return state
        unread = dict(fields)
        for _ in range(self._fields()):
            field = unread.pop(self._raw(), None)
            if field is None:
                self._unpacker.skip()
            elif not self._is_nil():
                name, read = field
                setattr(state, name, read(self))
        return state

    def ltime(self) -> int:
        first = self._peek()
        value: object = None
        if first < 0x80 or 0xCC <= first <= 0xD3:
            value = self._unpacker.unpack()
        if type(value) is int and value >= 0:
            return value
        raise DecodeError("bad-field", _NOT_A_TIME)

    def names(self) -> tuple[str, ...]:
        return tuple(_as_names(self._scalars(self._count(self._unpacker.read_array_header()))))

    def ltimes(self) -> dict[str, int]:
        """Read a map from member names to Lamport times."""
        values = self._scalars(2 * self._count(self._unpacker.read_map_header()))
        ltimes = values[1::2]
        if not set(map(type, ltimes)) <= {int} or min(ltimes, default=0) < 0:
            raise DecodeError("bad-field", _NOT_A_TIME)
        return dict(zip(_as_names(values[::2]), ltimes, strict=True))

    def _scalars(self, count: int) -> list[Any]:
        """Read `count` values in one call; a nested value is rejected without being built."""
        flat = msgpack.Unpacker(
            unicode_errors="surrogateescape",
            max_buffer_size=len(self._data),
            max_array_len=0,
            max_map_len=0,
        )
        flat.feed(memoryview(self._data)[self._unpacker.tell() :])
        try:
            values = list(islice(flat, count))
        except ValueError:
            raise DecodeError("bad-field", _NOT_A_STRING) from None
        if len(values) < count:
            raise msgpack.OutOfData
        self._unpacker.read_bytes(flat.tell())
        return values

    def events(self) -> tuple[UserEvent, ...]:
        events: list[UserEvent] = []
        slots = self._unpacker.read_array_header()
        if slots > SLOTS_MAX:
            raise DecodeError(
                "too-large",
                f"the push/pull state has {slots} event slots; the limit is {SLOTS_MAX}",
            )
        for _ in range(slots):
            if not self._is_nil():
                self._read_slot(events)
        return tuple(events)

    def _read_slot(self, events: list[UserEvent]) -> None:
        """Read one slot of the event buffer (all events of one Lamport time) into `events`."""
        ltime = 0
        begun = len(events)
        for _ in range(self._counted_fields(2)):
            key = self._raw()
            if key == b"LTime":
                ltime = self.ltime()
            elif key != b"Events":
                self._unpacker.skip()
            elif not self._is_nil():
                events += [self._event() for _ in range(self._unpacker.read_array_header())]
        for event in events[begun:]:
            event.ltime = ltime

    def _event(self) -> UserEvent:
        event = UserEvent(0, "", b"")
        for _ in range(0 if self._is_nil() else self._counted_fields(4)):
            key = self._raw()
            if key == b"Name":
                event.name = self._text()
            elif key == b"Payload":
                event.payload = self._raw()
            elif key == b"CC" and self._peek() in (0xC2, 0xC3):
                event.coalesce = self._unpacker.unpack()
            elif key == b"Age" and ((first := self._peek()) < 0x80 or 0xCC <= first <= 0xCF):
                event.age = self._unpacker.unpack()
            else:
                self._unpacker.skip()
        self._use_room(len(event.name) + len(event.payload) + _OVERHEAD)
        return event

    def _counted_fields(self, usual: int) -> int:
        count = self._fields()
        if count > usual:
            self._use_room((count - usual) * _OVERHEAD)
        return count

    def _use_room(self, size: int) -> None:
        self._events_room -= size
        if self._events_room < 0:
            raise DecodeError(
                "too-large", "the events in the push/pull state exceed event_buffer_size_max"
            )

    def _fields(self) -> int:
        """Read a map's field count, and reject a count above `FIELDS_MAX`.

        Every Serf version sends far fewer fields than that limit.
        """
        count: int = self._unpacker.read_map_header()
        if count > FIELDS_MAX:
            raise DecodeError(
                "too-large",
                f"a map in the push/pull state has {count} fields; the limit is {FIELDS_MAX}",
            )
        return count

    def _count(self, count: int) -> int:
        if count > self._members_max:
            raise DecodeError(
                "too-large",
                f"the push/pull state lists {count} members; members_max is {self._members_max}",
            )
        return count

    def _peek(self) -> int:
        """Return the first byte of the next value, without advancing the read position."""
        at: int = self._unpacker.tell()
        if at >= len(self._data):
            raise DecodeError("malformed", "the push/pull state is truncated")
        return self._data[at]

    def _is_nil(self) -> bool:
        """Return whether the next value is nil; if so, skip it."""
        if self._peek() != NIL[0]:
            return False
        self._unpacker.skip()
        return True

    def _raw(self) -> bytes:
        """Read a msgpack string or binary value as bytes; return `b""` for nil.

        A value of any other type raises `DecodeError` without being decoded.
        """
        first = self._peek()
        if first == NIL[0] or 0xA0 <= first <= 0xBF or first in _RAW:
            return self._unpacker.unpack() or b""
        raise DecodeError("bad-field", _NOT_A_STRING)

    def _text(self) -> str:
        return self._raw().decode("utf-8", "surrogateescape")


def _as_names(values: list[Any]) -> list[str]:
    if set(map(type, values)) <= {str}:
        return values
    if not set(map(type, values)) <= {str, bytes, type(None)}:
        raise DecodeError("bad-field", _NOT_A_STRING)
    return [it if type(it) is str else to_text(it, "a name") for it in values]


#: First bytes of longer strings and bytes: bin8 to bin32, str8, raw16, raw32.
_RAW: Final = (0xC4, 0xC5, 0xC6, 0xD9, 0xDA, 0xDB)

_CLOCKS: Final[_Fields] = {
    b"LTime": ("ltime", _StateReader.ltime),
    b"EventLTime": ("event_ltime", _StateReader.ltime),
    b"QueryLTime": ("query_ltime", _StateReader.ltime),
}
_FIELDS: Final[_Fields] = {
    **_CLOCKS,
    b"StatusLTimes": ("status_ltimes", _StateReader.ltimes),
    b"LeftMembers": ("left", _StateReader.names),
    b"LeavingMembers": ("leaving", _StateReader.names),
    b"StayingMembers": ("staying", _StateReader.names),
    b"Events": ("events", _StateReader.events),
}


def in_ltime_order(events: Iterable[UserEvent]) -> list[UserEvent]:
    """Return events sorted by Lamport time; events with equal times keep their order."""
    return sorted(events, key=_by_ltime)
