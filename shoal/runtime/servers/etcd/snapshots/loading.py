"""Loads a database file of etcd 3.4 or later into a `State`, including the revision history.

Source: etcd server/storage/mvcc/{kvstore,revision}.go, server/storage/schema.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvstore.commands import Compact
from kvstore.dialects.etcd import CONFIG
from kvstore.dialects.etcd.keys import session_of, to_text
from kvstore.errors import ImportRefused
from kvstore.snapshots.export import config_scalars
from kvstore.store import Store
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.snapshots.bolt_reader import BoltReader, NotBolt
from shoal.runtime.servers.etcd.state.permissions import Permission
from shoal.runtime.servers.etcd.state.state import State
from shoal.runtime.servers.etcd.state.users import User, Users

#: The size of an etcd database file is a multiple of this many bytes. A snapshot from `etcdctl` is
#: 32 bytes longer, because the snapshot ends with a checksum.
_BLOCK: Final = 512

_REVISION: Final = 17  # the length of a revision without the tombstone marker
_NO_LINK: Final = -1


class NotASnapshot(ValueError):
    """A file is damaged, or not a snapshot of etcd."""


def read_database(data: bytes) -> State:
    """Parse a file from `etcdctl snapshot save`, or a copy of etcd's database, into a `State`.

    Raises:
        NotASnapshot: The data is not an etcd snapshot, or damage was detected.
    """
    if len(data) % _BLOCK == sha256().digest_size:
        data, found = data[:-32], data[-32:]
        if sha256(data).digest() != found:
            raise NotASnapshot("the checksum does not match: the file is damaged")
    try:
        reader = BoltReader(data)
        state = State()
        state.restore_store(_store(reader))
        state.users = _users(reader)
    except (NotBolt, ImportRefused, DecodeError) as error:
        raise NotASnapshot(str(error)) from error
    return state


def _store(reader: BoltReader) -> Store:
    """Return a `Store` with the leases, the keys and the key history of an etcd database."""
    leases = [pb.Lease.FromString(value) for _, value in reader.bucket(b"lease")]
    sessions = sorted(
        (session_of(each.ID), each.TTL * 1000, "delete", 0, (), "", (), 0, each.TTL * 1000)
        for each in leases
    )
    changes = list(_changes(reader, {session[0] for session in sessions}))
    newest = changes[-1][0] if changes else 0
    header = {
        "applied_index": max(newest, 1),
        "revision": newest,
        "floor": 0,
        "floor_sequence": 0,
        "sequence": len(changes),
        "clock": 0,
        "offset": 0,
        **config_scalars(CONFIG),
    }
    importer = Store(CONFIG).continuation(header, 0)
    importer.add("sessions", sessions)
    importer.add("changes", changes)
    store = importer.finish(None)
    meta = dict(reader.bucket(b"meta"))
    compacted = int.from_bytes(meta.get(b"finishedCompactRev", b"")[:8], "big")
    # No row has the last revision if that revision was a compacted deletion, or was bumped.
    stamps = (stamp for stamp, _ in reader.bucket(b"key"))
    last = max((int.from_bytes(stamp[:8], "big") for stamp in stamps), default=0)
    if (last := max(last, compacted)) > max(newest, 1):
        store.skip_to(last, compact=False)
    if compacted > 1:
        # The index marks a log command, which needs no time. Leases are rebased at the import.
        store.apply(Compact(compacted - 1), index=store.applied_index + 1)
    return store


def _changes(reader: BoltReader, sessions: set[str]) -> Iterator[tuple[Any, ...]]:
    """Yield one tuple for each put or deletion of a key in the database, in revision order.

    The tuples have the format that `kvstore.snapshots.export` describes for changes. A deletion is
    skipped if compaction has removed the earlier put of that key from the database.
    """
    # For each key: the sequence number of the last change, and whether it was a deletion.
    last: dict[str, tuple[int, bool]] = {}
    sequence = 0
    for stamp, value in reader.bucket(b"key"):
        revision, message = int.from_bytes(stamp[:8], "big"), pb.KeyValue.FromString(value)
        key, is_deletion = to_text(message.key), len(stamp) > _REVISION
        before, was_deleted = last.get(key, (_NO_LINK, True))
        if is_deletion and was_deleted:
            continue  # the deleted version was compacted
        new = None
        if not is_deletion:
            owner = session_of(message.lease) if message.lease else ""
            # An old version of a key may refer to a lease that has ended; load it without one.
            rest = (0, "", 0, owner, None) if owner in sessions else None
            stamps = message.create_revision, revision, message.version
            new = (key, message.value, 0, *stamps, rest, sequence)
        old, link = (None, before) if was_deleted else (before, _NO_LINK)
        yield revision, key, new, old, 0, link
        last[key] = sequence, is_deletion
        sequence += 1


def _users(reader: BoltReader) -> Users:
    users, settings = Users(), dict(reader.bucket(b"auth"))
    users.is_enabled = settings.get(b"authEnabled") == b"\x01"
    users.revision = int.from_bytes(settings.get(b"authRevision", b"\x01"), "big")
    for name, value in reader.bucket(b"authUsers"):
        message = pb.User.FromString(value)
        users.users[name.decode()] = User(message.password, set(message.roles))
    for name, value in reader.bucket(b"authRoles"):
        permissions = [
            Permission(each.permType, each.key, each.range_end)
            for each in pb.Role.FromString(value).keyPermission
        ]
        users.roles[name.decode()] = {(each.key, each.range_end): each for each in permissions}
    return users
