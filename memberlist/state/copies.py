"""The local copies of the members' states, with their sizes, hashes and tombstones.

A delta is applied whole or not at all, so a copy is always a state that its owner once had.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from functools import reduce
from hashlib import blake2b
from itertools import takewhile
from operator import xor
from types import MappingProxyType
from typing import Final
from zlib import crc32

from memberlist.core import Core
from memberlist.outputs import KeyChanged, MemberRestarted
from memberlist.state.messages import BUCKETS, Delta, Entry, Stamp, Want, encode_delta, encode_stamp

#: Bytes that each key counts beyond its name and value, so that the limits also bound small keys.
KEY_OVERHEAD: Final = 64
#: Seconds after which a tombstone is discarded. A peer that missed it then gets the whole state.
TOMBSTONE_TIME: Final = 3600.0


def hash64(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=8).digest(), "big")


def bucket_of(owner: str) -> int:
    return crc32(owner.encode()) % BUCKETS


def entry_size(entry: Entry) -> int:
    return KEY_OVERHEAD + len(entry.key.encode()) + len(entry.value or b"")


def _checksum(entry: Entry) -> int:
    return hash64(f"{entry.version} {len(entry.key)} {entry.key}".encode() + (entry.value or b""))


class Copy:
    """One member's state. `entries` includes the tombstones, and is in version order."""

    __slots__ = ("_values", "entries", "floor", "hash", "replaced", "stamp")

    def __init__(self, owner: str, generation: int) -> None:
        self.stamp = Stamp(owner, generation, 0, 0, 0)
        self.hash = 0
        self.floor = 0  # the highest version of a discarded tombstone
        self.replaced: tuple[int, ...] = ()  # the owner's earlier generations
        self.entries: dict[str, Entry] = {}
        self._values: Mapping[str, bytes] | None = None

    @property
    def values(self) -> Mapping[str, bytes]:
        if self._values is None:
            pairs = ((key, value) for _, key, value in self.entries.values() if value is not None)
            self._values = MappingProxyType(dict(sorted(pairs)))
        return self._values

    def value(self, key: str) -> bytes | None:
        entry = self.entries.get(key)
        return None if entry is None else entry.value

    def put(self, entry: Entry) -> None:
        self.entries.pop(entry.key, None)
        self.entries[entry.key] = entry
        self._values = None

    def clear(self) -> None:
        self.entries, self._values = {}, None

    def totals_after(self, entries: Iterable[Entry]) -> tuple[int, int]:
        """Return the checksum and the size that the state has once `entries` are applied."""
        checksum, size = self.stamp.checksum, self.stamp.size
        for entry in entries:
            for sign, each in ((-1, self.entries.get(entry.key)), (1, entry)):
                if each is not None and each.value is not None:
                    checksum ^= _checksum(each)
                    size += sign * entry_size(each)
        return checksum, size

    def delta(self, since: int) -> Delta:
        """Return the changes after version `since`, or the whole state if they are not known."""
        since = 0 if since < self.floor else since
        return Delta(self.stamp, since, self.floor, self.replaced, tuple(self._after(since))[::-1])

    def packed_delta(self, since: int, room: int) -> bytes:
        """Return the encoded delta, or b"" if it exceeds `room`; the cost is bounded by `room`."""
        size = 0
        for entry in self._after(0 if since < self.floor else since):
            size += 1 + len(entry.key) + len(entry.value or b"")
            if size > room:
                return b""
        data = encode_delta(self.delta(since))
        return data if len(data) <= room else b""

    def _after(self, version: int) -> Iterator[Entry]:
        return takewhile(lambda entry: entry.version > version, reversed(self.entries.values()))


class Copies:
    """All copies, including this member's own state. Each change emits its events."""

    def __init__(self, core: Core, size_max: int) -> None:
        self._core = core
        self._size_max = size_max  # of one state, and of all tombstones together
        self._copies: dict[str, Copy] = {}
        self._buckets: dict[int, dict[str, Copy]] = {}
        self._hashes: dict[int, int] = {}
        # The deadline of each tombstone by (owner, key), oldest first.
        self._tombstones: OrderedDict[tuple[str, str], float] = OrderedDict()
        self._tombstones_size = 0
        # The last stamp of each forgotten member. Without it, a member that returns after a
        # partition could be learned again from a peer with an older copy.
        self._forgotten: OrderedDict[str, Stamp] = OrderedDict()
        self.owners: list[str] = []
        self.size = 0
        self.get = self._copies.get
        self.of = self._copies.__getitem__

    def last_stamp(self, owner: str) -> Stamp | None:
        """Return the stamp of the copy, or of the copy that was dropped."""
        copy = self._copies.get(owner)
        return self._forgotten.get(owner) if copy is None else copy.stamp

    def size_of(self, owner: str) -> int:
        copy = self._copies.get(owner)
        return 0 if copy is None else copy.stamp.size

    def want(self, owner: str) -> Want:
        """Return a request for the changes that the copy lacks."""
        last = self.last_stamp(owner) or Stamp(owner, 0, 0, 0, 0)
        return Want(owner, last.generation, last.version if owner in self._copies else 0)

    @property
    def hashes(self) -> list[int]:
        return [self._hashes.get(bucket, 0) for bucket in range(BUCKETS)]

    @property
    def hash(self) -> int:
        return reduce(xor, self._hashes.values(), 0)

    def stamps(self, bucket: int) -> list[Stamp]:
        return [copy.stamp for copy in self._buckets.get(bucket, {}).values()]

    def apply(self, delta: Delta) -> None:
        """Apply a delta that the caller has checked."""
        owner, emit = delta.stamp.owner, self._core.emit
        last = self.last_stamp(owner)
        if last is not None and last.generation != delta.stamp.generation:
            emit(MemberRestarted(owner))
        copy = self._copies.get(owner) or self._add(owner, delta.stamp.generation)
        entries = [e for e in delta.entries if not delta.since or e.version > copy.stamp.version]
        changed = [entry for entry in entries if entry.value != copy.value(entry.key)]
        if not delta.since:
            self._clear(copy, {entry.key for entry in entries})
            copy.floor = delta.floor
        for entry in entries:
            self._remove_tombstone(copy, entry.key)
            copy.put(entry)
            if entry.value is None:
                self._tombstones[owner, entry.key] = self._core.now + TOMBSTONE_TIME
                self._tombstones_size += entry_size(entry)
        for entry in changed:
            emit(KeyChanged(owner, entry.key, entry.value))
        copy.replaced = delta.replaced
        self.restamp(copy, delta.stamp)
        self.discard_tombstones()

    def restamp(self, copy: Copy, stamp: Stamp) -> None:
        self._account(copy, hash64(encode_stamp(stamp)), stamp.size)
        copy.stamp = stamp

    def drop(self, owner: str) -> None:
        copy = self._copies.pop(owner, None)
        if copy is None:
            return
        self._clear(copy, set())
        self._account(copy, 0, 0)
        del self._buckets[bucket_of(owner)][owner]
        self.owners.remove(owner)
        self._forgotten[owner] = copy.stamp
        if len(self._forgotten) > self._core.config.members_max:
            self._forgotten.popitem(last=False)

    def discard_tombstones(self) -> None:
        """Discard those that have expired, and the oldest ones beyond the size limit."""
        while self._tombstones:
            (owner, key), deadline = next(iter(self._tombstones.items()))
            if self._tombstones_size <= self._size_max and deadline > self._core.now:
                return
            copy = self._copies[owner]
            self._remove_tombstone(copy, key)
            copy.floor = max(copy.floor, copy.entries.pop(key).version)

    def _add(self, owner: str, generation: int) -> Copy:
        copy = self._copies[owner] = Copy(owner, generation)
        self._buckets.setdefault(bucket_of(owner), {})[owner] = copy
        self._forgotten.pop(owner, None)
        self.owners.append(owner)
        return copy

    def _clear(self, copy: Copy, kept: set[str]) -> None:
        """Empty a copy, and report the deletion of its keys except those in `kept`."""
        for _, key, value in copy.entries.values():
            self._remove_tombstone(copy, key)
            if value is not None and key not in kept:
                self._core.emit(KeyChanged(copy.stamp.owner, key, None))
        copy.clear()

    def _remove_tombstone(self, copy: Copy, key: str) -> None:
        if self._tombstones.pop((copy.stamp.owner, key), None) is not None:
            self._tombstones_size -= entry_size(copy.entries[key])

    def _account(self, copy: Copy, new_hash: int, new_size: int) -> None:
        bucket = bucket_of(copy.stamp.owner)
        self._hashes[bucket] = self._hashes.get(bucket, 0) ^ copy.hash ^ new_hash
        self.size += new_size - copy.stamp.size
        copy.hash = new_hash

    def check_invariants(self) -> None:
        config, copies = self._core.config, self._copies.values()
        assert self.owners == list(self._copies)
        assert self.size == sum(copy.stamp.size for copy in copies) <= config.states_size_max
        assert self.hash == reduce(xor, (hash64(encode_stamp(copy.stamp)) for copy in copies), 0)
        deleted = [e for copy in copies for e in copy.entries.values() if e.value is None]
        assert len(deleted) == len(self._tombstones)
        assert sum(map(entry_size, deleted)) == self._tombstones_size <= self._size_max
        for copy in copies:
            assert Copy("", 0).totals_after(copy.entries.values()) == copy.stamp[3:]
            assert copy.stamp.size <= self._size_max
