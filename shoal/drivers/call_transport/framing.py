"""Packs messages into bodies of a limited size, and restores them. Sans-I/O.

The format is released. Sizes are in bytes, and integers are big-endian. A body that does not begin
with 0xC1 is one bare message.

    body            0xC1, version (1), CRC-32 of the records (4), up to 10,000 records
    record          kind (1), length of the data (4), data
    data of kind 0  a whole message, or a frame of `raft.groups`
    data of kind 1  SHA-256 of all blocks (32), their count (4), index of this record's first
                    block (4), head (128), tail (128), consecutive blocks

A body may have no records. After an overdue call, up to 16 such bodies find the pool's dead
connections.

A body of an unknown version is dropped, with a warning.

A split message consists of two edges, its head and its tail, and the blocks between them, whose
digest identifies it. The blocks are numbered from 0, and have 512 bytes; the last may be shorter.
With server IDs of up to 50 bytes, a retransmitted message differs only in its edges, which hold the
commit index or the request ID. It therefore fills the gaps of earlier copies.

Different messages can have equal blocks too, as when two followers forward the same command. Once
the blocks are complete, they are therefore kept for all other edges that arrived with them. The
next fragment with such edges completes its message. An earlier copy has none, and expires.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator
from hashlib import sha256
from struct import Struct
from typing import Final, NamedTuple, TypeAlias
from zlib import crc32

VERSION: Final = 1
#: The smallest limit of a body's size.
SIZE_MIN: Final = 1024
#: The first byte of a body that is not one bare message.
MARKER: Final = b"\xc1"
#: The size of a peer's queue: twice the default of `Config.inflight_size_max`.
QUEUE_BYTES_MAX: Final = 32 << 20

_EDGE: Final = 128
_BLOCK: Final = 512
_HEADER: Final = Struct(">cBI")
_RECORD: Final = Struct(">BI")
_FRAGMENT: Final = Struct(f">32sII{_EDGE}s{_EDGE}s")
_WHOLE, _SPLIT = range(2)
#: The approximate memory of a queued message or a stored block, apart from its bytes.
_OVERHEAD: Final = 128
_URGENT_BYTES_MAX: Final = 1 << 20
#: The records of one body; more than a full queue of urgent messages.
_RECORDS_MAX: Final = 10_000

#: The head and the tail of a split message.
_Edges: TypeAlias = tuple[bytes, bytes]
#: The sender, the digest and, if the blocks are complete, the edges for which they are kept.
_Key: TypeAlias = tuple[str, bytes, _Edges | None]


class MalformedBody(ValueError):
    """A body is damaged, has an unknown version, or is part of too large a message."""


class Part(NamedTuple):
    """A whole message or, with a digest, some of its blocks."""

    message: bytes
    is_urgent: bool
    digest: bytes = b""
    blocks: range = range(0)

    @property
    def size(self) -> int:
        """An upper bound of the record's size."""
        if self.digest:
            return _RECORD.size + _FRAGMENT.size + len(self.blocks) * _BLOCK
        return _RECORD.size + len(self.message)

    def split(self, count: int) -> tuple[Part, Part]:
        """Return the first `count` blocks, and the others."""
        message, is_urgent, digest, blocks = self
        if not digest:
            digest = sha256(memoryview(message)[_EDGE:-_EDGE]).digest()
            blocks = range(_count_blocks(message))
        first = Part(message, is_urgent, digest, blocks[:count])
        return first, Part(message, is_urgent, digest, blocks[count:])

    def encode(self) -> bytes:
        message, _, digest, blocks = self
        if not digest:
            return _RECORD.pack(_WHOLE, len(message)) + message
        edges = message[:_EDGE], message[-_EDGE:]
        header = _FRAGMENT.pack(digest, _count_blocks(message), blocks.start, *edges)
        data = memoryview(message)[_EDGE:-_EDGE][blocks.start * _BLOCK : blocks.stop * _BLOCK]
        return _RECORD.pack(_SPLIT, len(header) + len(data)) + header + data


def _count_blocks(message: bytes) -> int:
    return len(range(_EDGE, len(message) - _EDGE, _BLOCK))


def encode_body(parts: list[Part]) -> bytes:
    records = b"".join(map(Part.encode, parts))
    return _HEADER.pack(MARKER, VERSION, crc32(records)) + records


class SendQueue:
    """The messages for one peer. Urgent ones overtake the others, which keep their order."""

    def __init__(self, bytes_max: int) -> None:
        self._lanes = _Lane(bytes_max), _Lane(_URGENT_BYTES_MAX)

    def __bool__(self) -> bool:
        return bool(self._lanes[0].parts or self._lanes[1].parts)

    def add(self, message: bytes, *, is_urgent: bool = False) -> None:
        """Queue a message, or drop it if the queue is full."""
        self._lanes[is_urgent].append(Part(message, is_urgent))

    def take(self, size_max: int) -> list[Part]:
        """Remove the parts of one body. Urgent messages get the first half, and what is left."""
        ordered, urgent = self._lanes
        parts: list[Part] = []
        room = size_max - _HEADER.size
        room -= urgent.take(room // 2, parts)
        room -= ordered.take(room, parts)
        urgent.take(room, parts)
        return parts

    def put_back(self, parts: list[Part]) -> None:
        for part in reversed(parts):
            self._lanes[part.is_urgent].prepend(part)


class _Lane:
    def __init__(self, bytes_max: int) -> None:
        self.parts: deque[Part] = deque()
        self._free = bytes_max

    def append(self, part: Part) -> None:
        if self._free > 0:
            self.parts.append(part)
            self._free -= part.size + _OVERHEAD

    def prepend(self, part: Part) -> None:
        self.parts.appendleft(part)
        self._free -= part.size + _OVERHEAD

    def take(self, room: int, taken: list[Part]) -> int:
        """Move up to `room` bytes to `taken`, and return their number."""
        used = 0
        while self.parts and len(taken) < _RECORDS_MAX:
            size = self.parts[0].size
            count = (room - used - _RECORD.size - _FRAGMENT.size) // _BLOCK
            if used + size > room and count < 1:
                break
            part = self.parts.popleft()
            self._free += size + _OVERHEAD
            if used + size > room:
                part, rest = part.split(count)
                self.prepend(rest)
            taken.append(part)
            used += part.size
        return used


class _Collected(NamedTuple):
    """The time of the last fragment, the blocks by number, and the edges that came with them."""

    at: float
    blocks: dict[int, bytes]
    edges: dict[_Edges, None]

    @property
    def memory(self) -> int:
        return (len(self.blocks) + len(self.edges)) * (_BLOCK + _OVERHEAD)


class Reassembler:
    """Restores the messages of all peers from bodies in any order.

    Attributes:
        size: The approximate memory of the incomplete messages. Above `bytes_max`, those without a
            recent fragment are dropped.
    """

    def __init__(self, bytes_max: int) -> None:
        self.size = 0
        self._bytes_max = bytes_max
        self._incomplete: OrderedDict[_Key, _Collected] = OrderedDict()  # oldest first

    def receive(self, body: bytes, now: float, sender: str = "") -> Iterator[bytes]:
        """Yield the messages that a body completes, or raise `MalformedBody`.

        The messages of different `sender`s share no blocks.
        """
        if not body.startswith(MARKER):
            yield body
            return
        for kind, data in _records(body):
            if kind == _WHOLE:
                yield data
            elif kind != _SPLIT or len(data) <= _FRAGMENT.size:
                raise MalformedBody(f"a record of kind {kind} and {len(data)} bytes is invalid")
            elif message := self._add(data, now, sender):
                yield message

    def expire(self, before: float) -> None:
        """Drop the messages whose last fragment arrived before this time."""
        for key in [key for key, each in self._incomplete.items() if each.at < before]:
            self._remove(key)

    def _add(self, fragment: bytes, now: float, sender: str) -> bytes | None:
        digest, count, first, head, tail = _FRAGMENT.unpack_from(fragment)
        if count > (count_max := self._bytes_max // (_BLOCK + _OVERHEAD)):
            raise MalformedBody(
                f"a message of {count * _BLOCK} bytes exceeds the limit of {count_max * _BLOCK}:"
                " give every server the same `payload_size_max`"
            )
        if (kept := (sender, digest, (head, tail))) in self._incomplete:
            return _join(head, self._remove(kept).blocks, tail)
        key = sender, digest, None
        _, blocks, edges = self._remove(key) if key in self._incomplete else _Collected(now, {}, {})
        edges[head, tail] = None
        for number, at in enumerate(range(_FRAGMENT.size, len(fragment), _BLOCK), first):
            blocks[number] = fragment[at : at + _BLOCK]
        if len(blocks) < count:
            self._store(key, _Collected(now, blocks, edges))
            return None
        message = _join(head, blocks, tail)
        if sha256(memoryview(message)[_EDGE:-_EDGE]).digest() != digest:
            raise MalformedBody("the fragments of a message do not match its digest")
        del edges[head, tail]
        # Each counts in full, which limits the bytes that a few small fragments can yield.
        for other in edges:
            self._store((sender, digest, other), _Collected(now, blocks, {other: None}))
        return message

    def _store(self, key: _Key, collected: _Collected) -> None:
        self._incomplete[key] = collected
        self.size += collected.memory
        while self.size > self._bytes_max:
            self._remove(next(iter(self._incomplete)))

    def _remove(self, key: _Key) -> _Collected:
        collected = self._incomplete.pop(key)
        self.size -= collected.memory
        return collected


def _join(head: bytes, blocks: dict[int, bytes], tail: bytes) -> bytes:
    return b"".join([head, *(blocks[number] for number in sorted(blocks)), tail])


def _records(body: bytes) -> list[tuple[int, bytes]]:
    if len(body) < _HEADER.size:
        raise MalformedBody("its header is truncated")
    _, version, checksum = _HEADER.unpack_from(body)
    if version != VERSION:
        raise MalformedBody(f"its version is {version}, not {VERSION}")
    end = _HEADER.size
    if crc32(memoryview(body)[end:]) != checksum:
        raise MalformedBody("its checksum is wrong: pass each body whole and unchanged")
    records: list[tuple[int, bytes]] = []
    while end < len(body):
        if len(records) == _RECORDS_MAX:
            raise MalformedBody(f"it has more than {_RECORDS_MAX} records")
        kind, start = body[end], end + _RECORD.size
        end = start + int.from_bytes(body[end + 1 : start])
        if end > len(body):
            raise MalformedBody("a record is truncated")
        records.append((kind, body[start:end]))
    return records
