"""Encodes keys and values for etcd's messages, and caches the bytes for repeated reads.

The cache helps clients that read the same keys repeatedly, such as a Kubernetes API server that
pages through a large list.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kvstore.dialects.etcd.keys import lease_of, to_bytes
from kvstore.entry import KEY, LOCK_AND_TTL, MOD_REVISION, OWNER, VALUE, Entry, Record
from shoal.runtime.servers.etcd.messages import pb

#: The maximum size of the cache in bytes.
SIZE_MAX: Final = 16 << 20

# The memory overhead of a cached record, in bytes.
_OVERHEAD: Final = 200

# The field `kvs`.
_KVS: Final = b"\x12"

_BYTES: Final = tuple(bytes((number,)) for number in range(256))


def varint(number: int) -> bytes:
    r"""Encode a non-negative integer as a protobuf varint.

    >>> varint(1), varint(300)
    (b'\x01', b'\xac\x02')
    """
    if number < 0x80:
        return _BYTES[number]
    parts = bytearray()
    while number >= 0x80:
        parts.append(number & 0x7F | 0x80)
        number >>= 7
    parts.append(number)
    return bytes(parts)


def field(tag: bytes, data: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return tag + varint(len(data)) + data


def _encode(
    key: str, value: bytes, created: int, modified: int, version: int, owner: str, tag: bytes = _KVS
) -> bytes:
    message = pb.KeyValue(
        key=to_bytes(key),
        create_revision=created,
        mod_revision=modified,
        version=version,
        value=value,
        lease=lease_of(owner) if owner else 0,
    )
    return field(tag, message.SerializeToString())


def encode_records(records: Iterable[Record], *, keys_only: bool, tag: bytes = _KVS) -> bytes:
    """Encode stored key-value records as the field `tag` of a response, without caching."""
    parts = []
    for record in records:
        lock_and_ttl = record[LOCK_AND_TTL]
        owner = "" if lock_and_ttl is None else lock_and_ttl[OWNER]
        value = b"" if keys_only else record[VALUE]
        parts.append(_encode(record[KEY], value, *record[3:6], owner, tag))
    return b"".join(parts)


class Records:
    """A cache of the protobuf encodings of one store's key-value pairs.

    Each pair is encoded as one element of the `kvs` field of a `RangeResponse`. All cached
    encodings are discarded when their total size exceeds `SIZE_MAX` bytes.
    """

    def __init__(self) -> None:
        # Indexed by key. A key has one version per revision, so the revision identifies the cached
        # version.
        self._kept: dict[str, tuple[int, bytes]] = {}
        self._size = 0

    def clear(self) -> None:
        """Clear the cache of encoded key-value entries, for example after the store is replaced."""
        self._kept.clear()
        self._size = 0

    def encode(self, records: Iterable[Record]) -> bytes:
        """Encode key-value records as the `kvs` field of a `RangeResponse`.

        A key's cached encoding is reused if the key's `mod_revision` is unchanged.
        """
        kept, parts = self._kept, []
        for record in records:
            found = kept.get(record[KEY])
            if found is not None and found[0] == record[MOD_REVISION]:
                parts.append(found[1])
            else:
                lock_and_ttl = record[LOCK_AND_TTL]
                owner = "" if lock_and_ttl is None else lock_and_ttl[OWNER]
                parts.append(self._add(record[KEY], record[VALUE], *record[3:6], owner))
        return b"".join(parts)

    def encode_entry(self, entry: Entry) -> bytes:
        """Encode one key-value entry as a `kvs` element of a `RangeResponse`, using the cache."""
        found = self._kept.get(entry[KEY])
        if found is not None and found[0] == entry[MOD_REVISION]:
            return found[1]
        return self._add(entry[KEY], entry[VALUE], *entry[3:6], entry.owner)

    def _add(
        self, key: str, value: bytes, created: int, modified: int, version: int, owner: str
    ) -> bytes:
        data = _encode(key, value, created, modified, version, owner)
        if self._size > SIZE_MAX:
            self.clear()
        self._size += len(data) + _OVERHEAD
        self._kept[key] = modified, data
        return data
