"""Encoding and decoding of Serf's messages, which travel as memberlist user messages.

This module defines the layout of each message. The module applies no protocol rules: a well-formed
message is rejected only if it exceeds a size limit. A decoder takes the whole payload, including
the type byte.

Gossip delivers the same message many times, so decoded intents, user events and queries are stored
in bounded caches, keyed by the whole payload.

Push/pull states are in states.py. Tags, which travel in memberlist's metadata, are in ../tags.py.

Source: serf/messages.go.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Final, TypeVar

from serfevents.errors import DecodeError
from serfevents.members import Member, pack_ip, unpack_ip
from serfevents.records import Address
from serfevents.wire.dialect import (
    INT_MAX,
    NIL,
    U8_MAX,
    U16_MAX,
    U32_MAX,
    U64_MAX,
    decode_fields,
    decode_fields_and_rest,
    decode_value,
    encode_array,
    encode_bool,
    encode_bytes,
    encode_map,
    encode_raw,
    encode_text,
    encode_uint,
    take_bool,
    take_int,
    take_list,
    take_raw,
    take_text,
    take_uint,
    to_bytes,
    to_text,
)
from serfevents.wire.messages import (
    ConflictResponse,
    Filter,
    FilterType,
    JoinIntent,
    KeyRequest,
    KeyResponse,
    LeaveIntent,
    MessageType,
    NodeFilter,
    Query,
    QueryResponse,
    Relay,
    TagFilter,
    UserEvent,
)

#: Maximum number of filters in one query.
FILTERS_MAX: Final = 128

#: The maximum size in bytes of a payload whose decoded message is cached. Larger payloads are
#: decoded each time.
MEMO_SIZE_MAX: Final = 2048

_NANOSECONDS: Final = 1_000_000_000

_T = TypeVar("_T")


def _remembered(decode: Callable[[bytes], _T]) -> Callable[[bytes], _T]:
    """Return a version of `decode` that caches its results.

    Caching helps because gossip delivers each payload many times. Payloads larger than
    `MEMO_SIZE_MAX` bytes are not cached.
    """
    memo = lru_cache(maxsize=4096)(decode)

    def remembering(payload: bytes) -> _T:
        return memo(payload) if len(payload) <= MEMO_SIZE_MAX else decode(payload)

    return remembering


# --- decoding --------------------------------------------------------------------------------


def _decode_join(payload: bytes) -> JoinIntent:
    fields = decode_fields(payload[1:])
    return JoinIntent(take_uint(fields, b"LTime", U64_MAX), take_text(fields, b"Node"))


def _decode_leave(payload: bytes) -> LeaveIntent:
    fields = decode_fields(payload[1:])
    return LeaveIntent(
        take_uint(fields, b"LTime", U64_MAX),
        take_text(fields, b"Node"),
        take_bool(fields, b"Prune"),
    )


def _decode_user_event(payload: bytes) -> UserEvent:
    fields = decode_fields(payload[1:])
    return UserEvent(
        take_uint(fields, b"LTime", U64_MAX),
        take_text(fields, b"Name"),
        take_raw(fields, b"Payload"),
        take_bool(fields, b"CC"),
    )


def _decode_query(payload: bytes) -> Query:
    fields = decode_fields(payload[1:])
    filters = take_list(fields, b"Filters")
    if len(filters) > FILTERS_MAX:
        raise DecodeError(
            "too-large", f"the query has {len(filters)} filters; the limit is {FILTERS_MAX}"
        )
    timeout = take_int(fields, b"Timeout", -INT_MAX - 1, INT_MAX)
    return Query(
        take_uint(fields, b"LTime", U64_MAX),
        take_uint(fields, b"ID", U32_MAX),
        _address(take_raw(fields, b"Addr"), take_uint(fields, b"Port", U16_MAX)),
        take_text(fields, b"SourceNode"),
        tuple(to_bytes(each, "a query filter") for each in filters),
        take_uint(fields, b"Flags", U32_MAX),
        take_uint(fields, b"RelayFactor", U8_MAX),
        timeout / _NANOSECONDS,
        take_text(fields, b"Name"),
        take_raw(fields, b"Payload"),
    )


decode_join = _remembered(_decode_join)
decode_leave = _remembered(_decode_leave)
decode_user_event = _remembered(_decode_user_event)
decode_query = _remembered(_decode_query)


def decode_query_response(payload: bytes) -> QueryResponse:
    """Decode a response to a query."""
    fields = decode_fields(payload[1:])
    return QueryResponse(
        take_uint(fields, b"LTime", U64_MAX),
        take_uint(fields, b"ID", U32_MAX),
        take_text(fields, b"From"),
        take_uint(fields, b"Flags", U32_MAX),
        take_raw(fields, b"Payload"),
    )


def decode_relay(payload: bytes) -> Relay:
    """Decode a relay request into the destination and the message to forward."""
    fields, message = decode_fields_and_rest(payload[1:])
    to = fields.get(b"DestAddr")
    if to is None:
        to = {}
    if type(to) is not dict:
        raise DecodeError("bad-field", "the field DestAddr must be a map")
    # The port is signed on the wire, because Go's net.UDPAddr uses an int.
    port = take_int(to, b"Port", -INT_MAX - 1, INT_MAX)
    address = _address(take_raw(to, b"IP"), port)
    return Relay(address, take_text(fields, b"DestName"), message)


def decode_filter(blob: bytes) -> Filter:
    """Decode one filter of a query.

    Raises:
        DecodeError: `blob` is malformed, or has an unknown filter type. The caller must treat an
            undecodable filter as matching no member.
    """
    kind = blob[0] if blob else -1
    if kind == FilterType.NODE:
        value, _ = decode_value(blob[1:])
        if type(value) is not list:
            raise DecodeError("malformed", "the node filter is not a list of names")
        return NodeFilter(tuple(to_text(name, "a name in a node filter") for name in value))
    if kind == FilterType.TAG:
        fields = decode_fields(blob[1:])
        return TagFilter(take_text(fields, b"Tag"), take_text(fields, b"Expr"))
    raise DecodeError("unknown-filter", f"the query has a filter of unknown type {kind}")


_VERSIONS = (
    b"ProtocolMin",
    b"ProtocolMax",
    b"ProtocolCur",
    b"DelegateMin",
    b"DelegateMax",
    b"DelegateCur",
)


def decode_conflict_response(payload: bytes) -> ConflictResponse:
    """Decode a response to a name conflict query.

    The result's `name` is empty if the responder knows no member with the conflicting name.

    Raises:
        DecodeError: `payload` is malformed.
    """
    if payload[:1] != _CONFLICT_RESPONSE:
        raise DecodeError("unknown-type", "the message is not a response to a name conflict query")
    fields = decode_fields(payload[1:])
    tags = fields.get(b"Tags")
    if tags is None:
        tags = {}
    if type(tags) is not dict:
        raise DecodeError("bad-field", "the field Tags must be a map")
    return ConflictResponse(
        take_text(fields, b"Name"),
        _address(take_raw(fields, b"Addr"), take_uint(fields, b"Port", U16_MAX)),
        tuple((to_text(key, "a tag"), to_text(value, "a tag")) for key, value in tags.items()),
        take_int(fields, b"Status", 0, U8_MAX),
        bytes(take_uint(fields, key, U8_MAX) for key in _VERSIONS),
    )


def decode_key_request(payload: bytes) -> KeyRequest:
    """Decode the payload of a keyring query, which may contain a gossip encryption key."""
    if payload[:1] != _KEY_REQUEST:
        raise DecodeError("unknown-type", "the message is not a key request")
    return KeyRequest(take_raw(decode_fields(payload[1:]), b"Key"))


def decode_key_response(payload: bytes) -> KeyResponse:
    """Decode a member's response to a query that lists or changes the gossip keyring."""
    if payload[:1] != _KEY_RESPONSE:
        raise DecodeError("unknown-type", "the message is not a response to a key query")
    fields = decode_fields(payload[1:])
    return KeyResponse(
        take_bool(fields, b"Result"),
        take_text(fields, b"Message"),
        tuple(to_text(key, "a key") for key in take_list(fields, b"Keys")),
        take_text(fields, b"PrimaryKey"),
    )


def _endpoint(address: Address | None, name: str) -> Address:
    """Return the host and port to encode, or `("", 0)` if the member has no IP address.

    For a member without an IP address, `address` is either None or `(name, 0)`. The second form
    means that the transport addresses the member by its name.
    """
    return ("", 0) if address is None or address == (name, 0) else address


def _address(packed: bytes, port: int) -> Address | None:
    """Return `(ip, port)` for a packed IP; None if `packed` or `port` is invalid or all zeros."""
    if len(packed) not in (4, 16) or not any(packed) or not 0 < port <= U16_MAX:
        return None
    return unpack_ip(packed), port


# --- encoding --------------------------------------------------------------------------------


_LEAVE = bytes([MessageType.LEAVE])
_JOIN = bytes([MessageType.JOIN])
_USER_EVENT = bytes([MessageType.USER_EVENT])
_QUERY = bytes([MessageType.QUERY])
_QUERY_RESPONSE = bytes([MessageType.QUERY_RESPONSE])
_CONFLICT_RESPONSE = bytes([MessageType.CONFLICT_RESPONSE])
_KEY_REQUEST = bytes([MessageType.KEY_REQUEST])
_KEY_RESPONSE = bytes([MessageType.KEY_RESPONSE])
_RELAY = bytes([MessageType.RELAY])


def encode_join(intent: JoinIntent) -> bytes:
    return _JOIN + encode_map(
        [("LTime", encode_uint(intent.ltime)), ("Node", encode_text(intent.node))]
    )


def encode_leave(intent: LeaveIntent) -> bytes:
    return _LEAVE + encode_map(
        [
            ("LTime", encode_uint(intent.ltime)),
            ("Node", encode_text(intent.node)),
            ("Prune", encode_bool(intent.prune)),
        ]
    )


def encode_user_event(event: UserEvent) -> bytes:
    return _USER_EVENT + encode_map(
        [
            ("CC", encode_bool(event.coalesce)),
            ("LTime", encode_uint(event.ltime)),
            ("Name", encode_text(event.name)),
            ("Payload", encode_bytes(event.payload)),
        ]
    )


def encode_query(query: Query) -> bytes:
    """Encode a query; its timeout must not be negative."""
    host, port = _endpoint(query.address, query.source)
    filters = encode_array(map(encode_raw, query.filters)) if query.filters else NIL
    return _QUERY + encode_map(
        [
            ("Addr", encode_bytes(pack_ip(host) if host else b"")),
            ("Filters", filters),
            ("Flags", encode_uint(query.flags)),
            ("ID", encode_uint(query.id)),
            ("LTime", encode_uint(query.ltime)),
            ("Name", encode_text(query.name)),
            ("Payload", encode_bytes(query.payload)),
            ("Port", encode_uint(port)),
            ("RelayFactor", encode_uint(query.relay_factor)),
            ("SourceNode", encode_text(query.source)),
            ("Timeout", encode_uint(nanoseconds(query.timeout))),
        ]
    )


def nanoseconds(seconds: float) -> int:
    """Convert `seconds` to the nearest whole number of nanoseconds, at most 2**63 - 1."""
    return min(math.floor(seconds * _NANOSECONDS + 0.5), INT_MAX)


def encode_query_response(response: QueryResponse) -> bytes:
    return _QUERY_RESPONSE + encode_map(
        [
            ("Flags", encode_uint(response.flags)),
            ("From", encode_text(response.source)),
            ("ID", encode_uint(response.id)),
            ("LTime", encode_uint(response.ltime)),
            ("Payload", encode_bytes(response.payload)),
        ]
    )


def encode_relay(relay: Relay) -> bytes:
    host, port = _endpoint(relay.address, relay.name)
    to = [
        ("IP", encode_bytes(pack_ip(host) if host else b"")),
        ("Port", encode_uint(port)),
        ("Zone", encode_text("")),
    ]
    fields = [("DestAddr", encode_map(to)), ("DestName", encode_text(relay.name))]
    return _RELAY + encode_map(fields) + relay.message


def encode_filter(each: Filter) -> bytes:
    if isinstance(each, NodeFilter):
        return bytes([FilterType.NODE]) + encode_array(map(encode_text, each.names))
    fields = [("Expr", encode_text(each.expression)), ("Tag", encode_text(each.tag))]
    return bytes([FilterType.TAG]) + encode_map(fields)


def encode_conflict_response(response: ConflictResponse | None) -> bytes:
    """Encode a response to a name conflict query; pass None if no member has the queried name."""
    if response is None:
        return _CONFLICT_RESPONSE + NIL
    host, port = _endpoint(response.address, response.name)
    low, high, current, delegate_low, delegate_high, delegate_current = response.versions
    return _CONFLICT_RESPONSE + encode_map(
        [
            ("Addr", encode_bytes(pack_ip(host) if host else b"")),
            ("DelegateCur", encode_uint(delegate_current)),
            ("DelegateMax", encode_uint(delegate_high)),
            ("DelegateMin", encode_uint(delegate_low)),
            ("Name", encode_text(response.name)),
            ("Port", encode_uint(port)),
            ("ProtocolCur", encode_uint(current)),
            ("ProtocolMax", encode_uint(high)),
            ("ProtocolMin", encode_uint(low)),
            ("Status", encode_uint(response.status)),
            ("Tags", encode_pairs(response.tags)),
        ]
    )


def conflict_response_of(member: Member) -> ConflictResponse:
    """Build the response to a name conflict query from the local record of `member`."""
    versions = member.versions if len(member.versions) == 6 else bytes(6)
    tags = tuple(member.tags.items())
    return ConflictResponse(member.name, member.address, tags, int(member.status), versions)


def encode_pairs(pairs: Iterable[tuple[str, str]]) -> bytes:
    """Encode a map of strings, in the given order."""
    return encode_map((key, encode_text(value)) for key, value in pairs)


def encode_key_request(request: KeyRequest) -> bytes:
    """Encode the payload of a keyring query.

    As in Serf, an empty key is encoded as an empty msgpack raw value, not as nil.
    """
    return _KEY_REQUEST + encode_map([("Key", encode_raw(request.key))])


def encode_key_response(response: KeyResponse) -> bytes:
    """Encode the response to a query that lists or changes the gossip keyring."""
    keys = encode_array(map(encode_text, response.keys)) if response.keys else NIL
    return _KEY_RESPONSE + encode_map(
        [
            ("Keys", keys),
            ("Message", encode_text(response.message)),
            ("PrimaryKey", encode_text(response.primary_key)),
            ("Result", encode_bool(response.result)),
        ]
    )
