"""The fast path of `raft.codec` for `AppendEntries`, `Heartbeat` and their responses.

`raft.codec` encodes a message as a MessagePack array, by looping over a table of fields
(`_FIELDS`). This module avoids that loop: it has one function to encode and one function to decode
each of the four message types. A function returns None for any case that it does not handle,
including every malformed message that it is given to decode, and `raft.codec` then uses the table.
A property test checks that the fast path and the table give the same results.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from raft.messages import (
    KINDS,
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    Message,
)
from raft.packing import pack_entries, unpack_entries

# The version of `raft.codec` whose layout the functions below implement.
_VERSION: Final = 1
_APPEND: Final = KINDS.index(AppendEntries)
_APPEND_RESPONSE: Final = KINDS.index(AppendEntriesResponse)
_HEARTBEAT: Final = KINDS.index(Heartbeat)
_HEARTBEAT_RESPONSE: Final = KINDS.index(HeartbeatResponse)
# A count is from 0 to `INDEX_MAX` if it is 0 after a right shift by this many bits.
_COUNT_BITS: Final = 63


# --- encoding: each function returns the elements that precede the cluster ID


def _pack_append(message: AppendEntries) -> list[Any] | None:
    if message.entries.marks:
        return None  # A configuration may need a supplement.
    return [
        _VERSION,
        _APPEND,
        message.to,
        message.source,
        message.term,
        message.prev_index,
        message.prev_term,
        *pack_entries(message.entries),
        message.commit,
    ]


def _pack_append_response(message: AppendEntriesResponse) -> list[Any]:
    return [
        _VERSION,
        _APPEND_RESPONSE,
        message.to,
        message.source,
        message.term,
        message.rejected,
        message.index,
        message.hint_index,
        message.hint_term,
        message.regressed,
    ]


def _pack_heartbeat(message: Heartbeat) -> list[Any]:
    return [
        _VERSION,
        _HEARTBEAT,
        message.to,
        message.source,
        message.term,
        message.commit,
        message.match,
        message.round,
        message.quiesce,
    ]


def _pack_heartbeat_response(message: HeartbeatResponse) -> list[Any]:
    return [
        _VERSION,
        _HEARTBEAT_RESPONSE,
        message.to,
        message.source,
        message.term,
        message.round,
        message.regressed,
        message.priority,
    ]


#: Maps a message class to the function that returns the msgpack array elements of such a message,
#: without the cluster ID.
PACKERS: Final[dict[type, Callable[[Any], list[Any] | None]]] = {
    AppendEntries: _pack_append,
    AppendEntriesResponse: _pack_append_response,
    Heartbeat: _pack_heartbeat,
    HeartbeatResponse: _pack_heartbeat_response,
}


# --- decoding: `unpack_frequent` validates the kind, the server IDs and the cluster ID


def _unpack_append(elements: list[Any]) -> Message | None:
    _, _, to, source, term, prev_index, prev_term, *columns, commit, cluster_id = elements
    if not (
        type(term) is type(prev_index) is type(prev_term) is type(commit) is int
        and not (term | prev_index | prev_term | commit) >> _COUNT_BITS
    ):
        return None
    try:
        entries = unpack_entries(columns)
    except ValueError:
        return None
    return AppendEntries(to, source, term, prev_index, prev_term, entries, commit, cluster_id)


def _unpack_append_response(elements: list[Any]) -> Message | None:
    _, _, to, source, term, rejected, index, hint_index, hint_term, regressed, cluster_id = elements
    if not (
        type(term) is type(index) is type(hint_index) is type(hint_term) is int
        and not (term | index | hint_index | hint_term) >> _COUNT_BITS
        and type(rejected) is type(regressed) is bool
    ):
        return None
    return AppendEntriesResponse(
        to, source, term, rejected, index, hint_index, hint_term, regressed, cluster_id
    )


def _unpack_heartbeat(elements: list[Any]) -> Message | None:
    _, _, to, source, term, commit, match, round_number, quiesce, cluster_id = elements
    if not (
        type(term) is type(commit) is type(match) is type(round_number) is int
        and not (term | commit | match | round_number) >> _COUNT_BITS
        and type(quiesce) is bool
    ):
        return None
    return Heartbeat(to, source, term, commit, match, round_number, quiesce, cluster_id)


def _unpack_heartbeat_response(elements: list[Any]) -> Message | None:
    _, _, to, source, term, round_number, regressed, priority, cluster_id = elements
    if not (
        type(term) is type(round_number) is type(priority) is int
        and not (term | round_number) >> _COUNT_BITS
        and type(regressed) is bool
        and priority == 0
    ):
        return None
    message = HeartbeatResponse(to, source, term, round_number, regressed)
    message.cluster_id = cluster_id
    return message


#: Maps a message kind to the number of array elements before the cluster ID, and to the decoding
#: function.
_UNPACKERS: Final[dict[int, tuple[int, Callable[[list[Any]], Message | None]]]] = {
    _APPEND: (16, _unpack_append),
    _APPEND_RESPONSE: (10, _unpack_append_response),
    _HEARTBEAT: (9, _unpack_heartbeat),
    _HEARTBEAT_RESPONSE: (8, _unpack_heartbeat_response),
}


def unpack_frequent(kind: int, elements: list[Any]) -> Message | None:
    """Return the message that `elements` encode, or None if the fast path cannot decode it.

    After a result of None, the caller must use the general decoder in `raft.codec`.

    Args:
        kind: The index of the message's class in `raft.messages.KINDS`.
        elements: The decoded msgpack array, whose version and string lengths the caller has already
            validated.
    """
    if kind not in _UNPACKERS:
        return None
    size, unpack = _UNPACKERS[kind]
    if len(elements) != size + 1:
        if len(elements) == size + 2 and type(elements[-1]) is int:
            message = unpack_frequent(kind, elements[:-1])
            if message is not None:
                message.origin = elements[-1]
            return message
        if len(elements) != size:
            return None
        elements = [*elements, ""]
    to, source = elements[2], elements[3]
    if type(to) is type(source) is type(elements[size]) is str and to and source:
        return unpack(elements)
    return None
