"""Encoding and decoding of push/pull states.

A peer's state is read value by value, and unknown fields are skipped without decoding them, which
limits the time and memory that a malicious state can consume. This module is independent of how
states are merged.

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
from itertools import groupby
from operator import attrgetter
from typing import Any, Final

import msgpack

from serfevents.errors import DecodeError
from serfevents.wire.dialect import (
    NIL,
    TRUE,
    encode_array,
    encode_bytes,
    encode_map,
    encode_text,
    encode_uint,
)
from serfevents.wire.messages import MessageType, PushPull, UserEvent

_PUSH_PULL: Final = bytes([MessageType.PUSH_PULL])

#: Maximum number of Lamport times in a peer's event buffer; Serf's default is 512.
SLOTS_MAX: Final = 65536
#: Maximum number of fields in one map.
FIELDS_MAX: Final = 64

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
        fields.append(("LeavingMembers", encode_array(map(encode_text, state.leaving))))
    fields += [
        ("LeftMembers", encode_array(map(encode_text, state.left))),
        ("QueryLTime", encode_uint(state.query_ltime)),
        ("StatusLTimes", _encode_ltimes(state.status_ltimes)),
    ]
    if state.staying:
        fields.append(("StayingMembers", encode_array(map(encode_text, state.staying))))
    return _PUSH_PULL + encode_map(fields)


def _encode_slot(ltime: int, events: Iterable[UserEvent]) -> bytes:
    fields = [("Events", encode_array(map(_encode_event, events))), ("LTime", encode_uint(ltime))]
    return encode_map(fields)


def _encode_event(event: UserEvent) -> bytes:
    fields = [] if event.age is None else [("Age", encode_uint(event.age))]
    if event.coalesce:
        fields.append(("CC", TRUE))
    fields += [("Name", encode_text(event.name)), ("Payload", encode_bytes(event.payload))]
    return encode_map(fields)


def _encode_ltimes(ltimes: Mapping[str, int]) -> bytes:
    return encode_map((name, encode_uint(ltime)) for name, ltime in ltimes.items())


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
            "too-large", f"the push/pull state has {len(data)} bytes; the limit is {size_max}"
        )
    if data[:1] != _PUSH_PULL:
        raise DecodeError("unknown-type", "the message is not a push/pull state")
    reader = _StateReader(data, members_max, events_size_max)
    try:
        return reader.read()
    except (ValueError, TypeError, msgpack.OutOfData) as error:
        raise DecodeError("malformed", str(error) or "the push/pull state is truncated") from None


class _StateReader:
    """Decodes the Serf state that a peer sent in a push/pull, one msgpack value at a time."""

    def __init__(self, data: bytes, members_max: int, events_size_max: int) -> None:
        self._data = data
        self._members_max = members_max
        self._events_room = events_size_max
        self._unpacker = msgpack.Unpacker(raw=True, max_buffer_size=len(data))
        self._unpacker.feed(data)
        self._unpacker.skip()  # msgpack reads the type byte as a small integer.

    def read(self) -> PushPull:
        """Decode and return the whole push/pull state."""
        state = PushPull()
        if self._is_nil():
            return state
        for _ in range(self._fields()):
            field = _FIELDS.get(self._raw())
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
        raise DecodeError(
            "bad-field", "a Lamport time in the push/pull state is not an unsigned integer"
        )

    def names(self) -> tuple[str, ...]:
        count = self._count(self._unpacker.read_array_header())
        return tuple(self._text() for _ in range(count))

    def ltimes(self) -> dict[str, int]:
        """Read a map from member names to Lamport times."""
        count = self._count(self._unpacker.read_map_header())
        return {self._text(): self.ltime() for _ in range(count)}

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
        for _ in range(self._fields()):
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
        for _ in range(0 if self._is_nil() else self._fields()):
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
        self._events_room -= len(event.name) + len(event.payload) + 64
        if self._events_room < 0:
            raise DecodeError(
                "too-large", "the events in the push/pull state exceed the size limit"
            )
        return event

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
                f"the push/pull state lists {count} members; the limit is {self._members_max}",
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
        raise DecodeError("bad-field", "a name or payload in the push/pull state is not a string")

    def _text(self) -> str:
        return self._raw().decode("utf-8", "surrogateescape")


#: First bytes of longer strings and bytes: bin8 to bin32, str8, raw16, raw32.
_RAW: Final = (0xC4, 0xC5, 0xC6, 0xD9, 0xDA, 0xDB)

_FIELDS: dict[bytes, tuple[str, Callable[[_StateReader], Any]]] = {
    b"LTime": ("ltime", _StateReader.ltime),
    b"StatusLTimes": ("status_ltimes", _StateReader.ltimes),
    b"LeftMembers": ("left", _StateReader.names),
    b"LeavingMembers": ("leaving", _StateReader.names),
    b"StayingMembers": ("staying", _StateReader.names),
    b"EventLTime": ("event_ltime", _StateReader.ltime),
    b"Events": ("events", _StateReader.events),
    b"QueryLTime": ("query_ltime", _StateReader.ltime),
}


def in_ltime_order(events: Iterable[UserEvent]) -> list[UserEvent]:
    """Return events sorted by Lamport time; events with equal times keep their order."""
    return sorted(events, key=_by_ltime)
