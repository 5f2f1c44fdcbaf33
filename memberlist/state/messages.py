"""The messages of member state, and their encoding.

A message is `STATE_PREFIX`, a kind byte, the sender's name and the body. Integers are big-endian,
a string has a 16-bit length, and a list has a 32-bit count. A receiver ignores unknown kinds and
trailing bytes. A summary, a digest and deltas end with a byte of capability flags.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from struct import error as StructError  # noqa: N812
from typing import Any, Final, NamedTuple, TypeAlias

from memberlist.errors import DecodeError
from memberlist.wire.messages import STATE_PREFIX

#: The number of buckets into which a summary divides the members.
BUCKETS: Final = 64
#: The number of earlier generations that a state remembers.
REPLACED_MAX: Final = 8
#: A version that no state reaches. An owner that hears of it starts a new generation.
VERSION_MAX: Final = 2**64 - 1

_SUMMARY, _DIGEST, _REQUEST, _DELTAS, _FETCH, _PIECE = range(6)
#: The one flag says that the sender answers a `Fetch`. Some peers fetch only if it is set.
_CAPABILITIES: Final = b"\x01"
_DELETED: Final = 2**32 - 1  # in place of a value's length

_U8, _U16, _U32, _U64 = Struct(">B"), Struct(">H"), Struct(">I"), Struct(">Q")
_STAMP, _PAIR, _ENTRY = Struct(">QQQI"), Struct(">QQ"), Struct(">QI")
_FETCH_HEAD, _PIECE_HEAD = Struct(">IQI"), Struct(">IQIII")


class Stamp(NamedTuple):
    """Identifies one version of a member's state."""

    owner: str
    generation: int  # random, nonzero, and new at each start of the owner
    version: int
    checksum: int
    size: int


class Entry(NamedTuple):
    version: int
    key: str
    value: bytes | None  # None is a tombstone


class Delta(NamedTuple):
    """The entries that bring a copy from version `since` to `stamp`; 0 means the whole state."""

    stamp: Stamp
    since: int
    floor: int  # tombstones up to this version were discarded
    replaced: tuple[int, ...]  # generations that are known to be older
    entries: tuple[Entry, ...]


class Want(NamedTuple):
    owner: str
    generation: int  # of the requester's copy, or 0
    since: int


class Summary(NamedTuple):
    """One hash of all the sender's stamps, or one for each bucket."""

    hashes: tuple[int, ...]


class Digest(NamedTuple):
    """Stamps. They are complete for the buckets in the bit mask, and the receiver answers those."""

    is_rumour: bool
    buckets: int
    stamps: tuple[Stamp, ...]


class Request(NamedTuple):
    """Asks whether an owner still has member state; see absence.py."""

    wants: tuple[Want, ...]


class Deltas(NamedTuple):
    """State changes. The receiver forwards a rumour; it does not forward a response."""

    is_rumour: bool
    deltas: tuple[Delta, ...]


class Fetch(NamedTuple):
    """Requests `limit` bytes at `offset` of the response with this `hash`, or of a new response."""

    wants: tuple[Want, ...]
    limit: int
    hash: int
    offset: int


class Piece(NamedTuple):
    """Part of a list of deltas, which has `size` bytes and answers the first `answered` wants."""

    answered: int
    hash: int
    size: int
    offset: int
    data: bytes


Message: TypeAlias = Summary | Digest | Request | Deltas | Fetch | Piece


def _text(text: str) -> bytes:
    data = text.encode()
    return _U16.pack(len(data)) + data


def _list(items: Iterable[bytes]) -> bytes:
    parts = list(items)
    return _U32.pack(len(parts)) + b"".join(parts)


def _head(kind: int, sender: str) -> bytes:
    return STATE_PREFIX + _U8.pack(kind) + _text(sender)


def encode_stamp(stamp: Stamp) -> bytes:
    return _text(stamp.owner) + _STAMP.pack(*stamp[1:])


def _entry(entry: Entry) -> bytes:
    version, key, value = entry
    size = _DELETED if value is None else len(value)
    return _text(key) + _ENTRY.pack(version, size) + (value or b"")


def encode_delta(delta: Delta) -> bytes:
    return b"".join(
        (
            encode_stamp(delta.stamp),
            _PAIR.pack(delta.since, delta.floor),
            _list(map(_U64.pack, delta.replaced)),
            _list(map(_entry, delta.entries)),
        )
    )


def encode_summary(sender: str, hashes: Iterable[int]) -> bytes:
    return _head(_SUMMARY, sender) + _list(map(_U64.pack, hashes)) + _CAPABILITIES


def encode_digest(
    sender: str, stamps: Iterable[Stamp], *, buckets: int = 0, is_rumour: bool = False
) -> bytes:
    flags = _U8.pack(is_rumour) + _U64.pack(buckets)
    return _head(_DIGEST, sender) + flags + _list(map(encode_stamp, stamps)) + _CAPABILITIES


def _wants(wants: Iterable[Want]) -> bytes:
    return _list(_text(want.owner) + _PAIR.pack(want.generation, want.since) for want in wants)


def encode_request(sender: str, wants: Iterable[Want]) -> bytes:
    return _head(_REQUEST, sender) + _wants(wants)


def encode_deltas(sender: str, deltas: Iterable[bytes], *, is_rumour: bool) -> bytes:
    """Join results of `encode_delta` into a message."""
    return _head(_DELTAS, sender) + _U8.pack(is_rumour) + _list(deltas) + _CAPABILITIES


def join_deltas(deltas: Iterable[bytes]) -> bytes:
    """Join results of `encode_delta` into the data of pieces."""
    return _list(deltas)


def encode_fetch(sender: str, fetch: Fetch) -> bytes:
    return _head(_FETCH, sender) + _wants(fetch.wants) + _FETCH_HEAD.pack(*fetch[1:])


def encode_piece(sender: str, piece: Piece) -> bytes:
    return _head(_PIECE, sender) + _PIECE_HEAD.pack(*piece[:-1], len(piece.data)) + piece.data


class _Reader:
    """Every list item consumes bytes, so a false count fails when the data ends."""

    def __init__(self, data: bytes, at: int) -> None:
        self._data, self._at = data, at

    def numbers(self, form: Struct) -> tuple[Any, ...]:
        values = form.unpack_from(self._data, self._at)
        self._at += form.size
        return values

    def number(self, form: Struct) -> int:
        return int(self.numbers(form)[0])

    def items(self) -> range:
        return range(self.number(_U32))

    def raw(self, size: int) -> bytes:
        data = self._data[self._at : self._at + size]
        if len(data) != size:
            raise ValueError("the message is truncated")
        self._at += size
        return data

    def text(self) -> str:
        return self.raw(self.number(_U16)).decode()

    def stamp(self) -> Stamp:
        stamp = Stamp(self.text(), *self.numbers(_STAMP))
        if not stamp.generation:
            raise ValueError("a generation is 0")
        return stamp

    def delta(self) -> Delta:
        stamp = self.stamp()
        since, floor = self.numbers(_PAIR)
        replaced = tuple(self.number(_U64) for _ in self.items())
        entries: dict[str, Entry] = {}
        last = since
        for _ in self.items():
            key = self.text()
            version, size = self.numbers(_ENTRY)
            if version <= last or key in entries:
                raise ValueError("a delta's entries are repeated or out of order")
            entries[key] = Entry(version, key, None if size == _DELETED else self.raw(size))
            last = version
        if not max(last, floor) <= stamp.version < VERSION_MAX or len(replaced) > REPLACED_MAX:
            raise ValueError("a delta does not match its stamp")
        return Delta(stamp, since, floor, replaced, tuple(entries.values()))

    def deltas(self) -> tuple[Delta, ...]:
        return tuple(self.delta() for _ in self.items())

    def wants(self) -> tuple[Want, ...]:
        return tuple(Want(self.text(), *self.numbers(_PAIR)) for _ in self.items())

    def body(self, kind: int) -> Message | None:  # noqa: PLR0911 - one for each kind
        if kind == _SUMMARY:
            hashes = tuple(self.number(_U64) for _ in self.items())
            if len(hashes) not in (1, BUCKETS):
                raise ValueError(f"a summary has {len(hashes)} hashes")
            return Summary(hashes)
        if kind == _DIGEST:
            is_rumour, buckets = bool(self.number(_U8)), self.number(_U64)
            return Digest(is_rumour, buckets, tuple(self.stamp() for _ in self.items()))
        if kind == _REQUEST:
            return Request(self.wants())
        if kind == _DELTAS:
            return Deltas(bool(self.number(_U8)), self.deltas())
        if kind == _FETCH:
            return Fetch(self.wants(), *self.numbers(_FETCH_HEAD))
        if kind == _PIECE:
            answered, hash_, size, offset, length = self.numbers(_PIECE_HEAD)
            return Piece(answered, hash_, size, offset, self.raw(length))
        return None


def decode(data: bytes) -> tuple[str, Message | None]:
    """Return the sender's name and the message, which is None if its kind is unknown.

    Raises:
        DecodeError: The reason is `bad-member-state`.
    """
    reader = _Reader(data, len(STATE_PREFIX))
    try:
        kind = reader.number(_U8)
        return reader.text(), reader.body(kind)
    except (StructError, ValueError) as error:
        raise DecodeError("bad-member-state", str(error)) from None


def decode_deltas(data: bytes) -> tuple[Delta, ...]:
    """Decode the result of `join_deltas`; raises like `decode`."""
    try:
        return _Reader(data, 0).deltas()
    except (StructError, ValueError) as error:
        raise DecodeError("bad-member-state", str(error)) from None
