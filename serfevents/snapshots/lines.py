"""Encoding and decoding of records as lines of Serf's snapshot file.

This module defines the format of one line. reader.py applies the lines to recover the state, and
snapshot.py decides when lines are written.

Each line is a comment that starts with `#`, or one record: `alive: NAME ADDRESS`, `alive-by-name:
NAME`, `not-alive: NAME`, `clock: N`, `event-clock: N`, `query-clock: N` or `leave`. Old Serf
versions also wrote `coordinate: JSON`. A name may contain spaces, and the address begins after the
last space. Names are decoded with the `surrogateescape` error handler, which preserves bytes that
are not valid UTF-8.

Source: serf/snapshot.go replay and the functions that call tryAppend.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import AddressValueError, IPv6Address
from typing import Final, assert_never

from serfevents.errors import DecodeError
from serfevents.lamport import LTIME_MAX
from serfevents.records import (
    Address,
    Alive,
    Clock,
    Coordinate,
    EventClock,
    Leave,
    NotAlive,
    QueryClock,
    Record,
)

# Maximum size of a member's name in bytes. Serf sets no limit, but a longer name cannot fit in a
# UDP datagram.
NAME_MAX: Final = 65_535

# Maximum size of a line without its line break: a name, an address and the fixed text.
LINE_MAX: Final = NAME_MAX + 65

# What `ipaddress.IPv4Address` accepts. Its parser would take half the time of reading a file.
_IPV4: Final = re.compile(r"\.".join(["(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))


def encode_record(record: Record) -> bytes:
    r"""Encode a record as one line of the snapshot file, including the line break.

    Raises:
        ValueError: `record` cannot be encoded as a line. A member name or coordinate JSON must not
            exceed `NAME_MAX` bytes or contain a line break. A Lamport time must fit in 64 bits. An
            address must be an IP address and a port, or `(name, 0)` for a member that is addressed
            by name.

    >>> encode_record(Alive("n1", ("2001:db8::1", 7946)))
    b'alive: n1 [2001:db8::1]:7946\n'
    """
    match record:
        case Alive(name, address) if address == (name, 0):
            text = f"alive-by-name: {_checked_text(name)}"
        case Alive(name, address):
            text = f"alive: {_checked_text(name)} {_format_address(address)}"
        case NotAlive(name):
            text = f"not-alive: {_checked_text(name)}"
        case Clock(ltime):
            text = f"clock: {_checked(ltime)}"
        case EventClock(ltime):
            text = f"event-clock: {_checked(ltime)}"
        case QueryClock(ltime):
            text = f"query-clock: {_checked(ltime)}"
        case Leave():
            text = "leave"
        case Coordinate(json):
            text = f"coordinate: {_checked_text(json)}"
        case _:
            assert_never(record)
    return text.encode("utf-8", "surrogateescape") + b"\n"


def decode_line(line: bytes) -> Record | None:
    """Decode a line, given without its line break, into a record; return None for a comment.

    Raises:
        DecodeError: The line is malformed. The error's `reason` is `too-long`, `address` (an
            invalid address), `number` (an invalid Lamport time) or `unknown` (an unknown record
            type).

    Deviation from Serf: this function rejects an address that is not an IP address and a port. Serf
    does not validate the address when it reads the line.
    """
    if len(line) > LINE_MAX:
        raise DecodeError(
            "too-long", f"the snapshot line has {len(line)} bytes; the limit is {LINE_MAX}"
        )
    if line == b"leave":
        return Leave()
    if line.startswith(b"#"):
        return None
    kind, colon, value = line.partition(b": ")
    decode = _DECODERS.get(kind)
    if decode is None or not colon:
        raise DecodeError("unknown", repr(line[:64]))
    return decode(value)


def _decode_alive(value: bytes) -> Record:
    name, _, address = value.rpartition(b" ")
    if b" " not in value or (endpoint := _parse_address(address)) is None:
        raise DecodeError("address", repr(address[:64]))
    return Alive(_decode_text(name), endpoint)


def _decode_alive_by_name(value: bytes) -> Record:
    """Decode an `alive-by-name` line, which records a live member that has no IP address.

    HashiCorp's Serf skips such lines when it reads a snapshot file.
    """
    if not value:
        raise DecodeError("address", "the alive-by-name line has an empty member name")
    name = _decode_text(value)
    return Alive(name, (name, 0))


def _decode_not_alive(value: bytes) -> Record:
    return NotAlive(_decode_text(value))


def _decode_coordinate(value: bytes) -> Record:
    return Coordinate(_decode_text(value))


def _decode_clock(make: Callable[[int], Record]) -> Callable[[bytes], Record]:
    def decode(value: bytes) -> Record:
        # Serf allows leading zeros. Strip them first, so that the number of digits can be checked
        # before parsing.
        digits = value.lstrip(b"0")
        ltime = int(digits or b"0") if value.isdigit() and len(digits) <= 20 else -1
        if not 0 <= ltime <= LTIME_MAX:
            raise DecodeError("number", repr(value[:64]))
        return make(ltime)

    return decode


_DECODERS: Final[dict[bytes, Callable[[bytes], Record]]] = {
    b"alive": _decode_alive,
    b"alive-by-name": _decode_alive_by_name,
    b"not-alive": _decode_not_alive,
    b"clock": _decode_clock(Clock),
    b"event-clock": _decode_clock(EventClock),
    b"query-clock": _decode_clock(QueryClock),
    b"coordinate": _decode_coordinate,
}


def _decode_text(value: bytes) -> str:
    if len(value) > NAME_MAX:
        raise DecodeError(
            "too-long", f"the snapshot line's value has {len(value)} bytes; the limit is {NAME_MAX}"
        )
    return value.decode("utf-8", "surrogateescape")


def _checked_text(text: str) -> str:
    if "\n" in text:
        raise ValueError(f"a snapshot record must not contain a line break: {text[:64]!r}")
    if len(text.encode("utf-8", "surrogateescape")) > NAME_MAX:
        raise ValueError(
            f"a string in a snapshot record must have at most {NAME_MAX} bytes: {text[:64]!r}"
        )
    return text


def _checked(ltime: int) -> int:
    if not 0 <= ltime <= LTIME_MAX:
        raise ValueError(f"a Lamport time must fit in 64 bits: {ltime}")
    return ltime


def _format_address(address: Address) -> str:
    """Format an address as `IP:PORT`, or `[IP]:PORT` for IPv6, as Go's `net.TCPAddr` does."""
    text = f"[{address[0]}]:{address[1]}" if ":" in address[0] else f"{address[0]}:{address[1]}"
    if _parse_address(text.encode()) is None:
        raise ValueError(
            f"an address in a snapshot record must be a valid IP address and port, not {address!r}"
        )
    return text


def _parse_address(text: bytes) -> Address | None:
    """Parse `IPv4:PORT` or `[IPv6]:PORT` into `(ip, port)`; return None if `text` is invalid.

    Raise `DecodeError` instead if `text` is longer than `NAME_MAX` bytes.
    """
    host, _, digits = _decode_text(text).rpartition(":")
    if not (digits.isascii() and digits.isdigit() and len(digits) <= 5):
        return None
    if not 0 < (port := int(digits)) < 65536:
        return None
    if not (host.startswith("[") and host.endswith("]") and "%" not in host):
        return (host, port) if _IPV4.fullmatch(host) else None
    try:
        return str(IPv6Address(host[1:-1])), port
    except AddressValueError:
        return None
