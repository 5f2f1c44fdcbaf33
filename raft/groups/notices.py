"""The messages about replicas that hosts exchange outside of Raft, and their encoding.

A frame of notices is an empty batch of `raft.codec` followed by two extra elements, so a release
without notices ignores it. Each notice is the msgpack array `[kind, fields...]`. Unknown kinds and
extra fields are ignored. Notices may be lost, duplicated and delayed.

A managed host appends its disk ID to every frame, as a last element.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, TypeAlias, get_args

import msgpack
from attrs import astuple, fields, frozen

from raft.codec import DecodeError, encode_batch
from raft.entries import INDEX_MAX
from raft.groups.identity import View, check_host
from raft.membership.changes import check_id
from raft.membership.details import check_cluster_id
from raft.packing import pack_strings, unpack_strings

Names: TypeAlias = tuple[str, ...]

DISK_ID_SIZE: Final = 12
NAMES_MAX: Final = 1024


@frozen
class _Notice:
    group: str
    to: str
    source: str
    cluster_id: str


@frozen
class Invite(_Notice):
    """Create the replica `to`: the configuration lists it as new. `Record` explains the fields."""

    predecessors: Names = ()
    backup_hosts: Names = ()
    origin: int = 0


@frozen
class Probe(_Notice):
    """`source` hears no leader, and asks for a view whose index is above `index`."""

    index: int


@frozen
class Members(_Notice):
    """A view that proves the removal of `to`, or that names newer members to ask."""

    view: View


@frozen
class Gone(_Notice):
    """Acknowledges a `Members` notice that removed `source`, once that is durable.

    Attributes:
        contacts: The other replicas of a dropped group that the host knows.
        members: The members in the host's last view, which may prove that a contact was removed.
    """

    contacts: Names = ()
    members: Names = ()


@frozen
class MoveRequest(_Notice):
    """Asks the leader to replace the replica on `old_host` with one on `new_host`.

    Attributes:
        index: The sender's configuration index. The leader ignores any other index than its own, so
            a delayed copy cannot start the move again.
        nonce: The leader's next configuration entry carries it as an acknowledgement. A request
            without a nonce only updates the deadline of a move in progress.
        old_host: "" to add a replica.
        new_host: "" to remove a replica.
        milliseconds: The time left until the move is rolled back.
    """

    index: int
    nonce: bytes
    old_host: str
    new_host: str
    milliseconds: int


@frozen
class MoveRefused(_Notice):
    """The configuration at `index` does not allow the `MoveRequest` with this `nonce`."""

    index: int
    nonce: bytes
    reason: str


@frozen
class Missing(_Notice):
    """The host of `source` does not run that replica. `reason` is "" if it has never seen it."""

    reason: str


@frozen
class Disks(_Notice):
    """The disk IDs that `source` has recorded for `servers`. "?" asks to check a server."""

    servers: Names
    disks: Names
    origin: int = 0


@frozen
class FenceRequest(_Notice):
    """Store the `Fence` whose subject is `cluster_id`. `to` and `source` are hosts."""

    generation: int
    successor: str
    successor_hosts: Names


@frozen
class FenceResponse(_Notice):
    """Acknowledges a `FenceRequest`, once the fence is durable."""


Notice: TypeAlias = (
    Invite
    | Probe
    | Members
    | Gone
    | MoveRequest
    | MoveRefused
    | Missing
    | Disks
    | FenceRequest
    | FenceResponse
)

_KINDS: Final = get_args(Notice)
_EMPTY_BATCH: Final = tuple(msgpack.unpackb(encode_batch([])))
_FRAME_OVERHEAD, _NOTICE_OVERHEAD = 32, 4
_TYPES: Final = {"str": str, "int": int, "bytes": bytes, "View": bytes, "Names": bytes}


def with_disk_id(frame: bytes, disk: str) -> bytes:
    """Append an element to a frame, whose first byte holds the length of its array."""
    return b"".join((bytes([frame[0] + 1]), memoryview(frame)[1:], msgpack.packb(disk)))


def disk_id_of(frame: bytes) -> str:
    """Return the disk ID in a frame that has been decoded, or ""."""
    tail = frame[-DISK_ID_SIZE - 1 :]
    has_id = frame[0] in (0x96, 0x98) and tail[0] == 0xA0 + DISK_ID_SIZE
    return tail[1:].decode("latin-1") if has_id else ""


def encode_notices(notices: Iterable[Notice], size_max: int) -> list[bytes]:
    """Encode notices as frames of at most `size_max` bytes, or with one notice each."""
    frames: list[list[bytes]] = []
    room = 0
    for notice in notices:
        values = astuple(notice, recurse=False)
        data = msgpack.packb((_KINDS.index(type(notice)), *map(_flat, values)))
        if len(data) + _NOTICE_OVERHEAD > room:
            frames.append([])
            room = size_max - _FRAME_OVERHEAD
        frames[-1].append(data)
        room -= len(data) + _NOTICE_OVERHEAD
    return [msgpack.packb((*_EMPTY_BATCH, *pack_strings(frame))) for frame in frames]


def _flat(value: Any) -> Any:
    if type(value) is tuple:
        return msgpack.packb(value[:NAMES_MAX])
    return value.encode() if type(value) is View else value


def decode_notices(data: bytes) -> list[Notice]:
    """Decode a frame that `raft.codec.decode_batch` found empty, or raise `DecodeError`."""
    try:
        columns = msgpack.unpackb(data)[len(_EMPTY_BATCH) :]
        decoded = map(_decode, unpack_strings(*columns[:2])) if len(columns) > 1 else ()
        return [notice for notice in decoded if notice is not None]
    except (ValueError, TypeError):
        raise DecodeError("malformed", "a notice is invalid") from None


def _decode(data: bytes) -> Notice | None:
    kind, *values = msgpack.unpackb(data, max_array_len=32, max_map_len=0)
    if type(kind) is not int or not 0 <= kind < len(_KINDS):
        return None
    names = [field.type for field in fields(_KINDS[kind])]
    notice: Notice = _KINDS[kind](*map(_field, names, values))
    for name in (notice.group, notice.to, notice.source):
        check_id(name)
    check_cluster_id(notice.cluster_id)
    if type(notice) is FenceRequest:
        check_cluster_id(notice.successor)
        check_id(notice.cluster_id)
    if type(notice) is MoveRequest:
        for host in filter(None, (notice.old_host, notice.new_host)):
            check_host(host)
        if notice.old_host == notice.new_host or len(notice.nonce) > 64:
            raise ValueError("invalid move")
    return notice


def _field(kind: str, value: Any) -> Any:
    is_typed = type(value) is _TYPES[kind]
    if not is_typed or (kind == "int" and not 0 <= value <= INDEX_MAX):
        raise ValueError("invalid field")
    if kind == "Names":
        names = msgpack.unpackb(value, max_array_len=NAMES_MAX, max_map_len=0)
        return tuple(map(check_id, names))
    return View.decode(value) if kind == "View" else value
