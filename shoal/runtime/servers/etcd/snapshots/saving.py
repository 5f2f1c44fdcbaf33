"""Writes a server's replicated state in the format of etcd's database file.

Each row of the bbolt bucket `key` holds one version of an etcd key. The row's bbolt key consists of
the revision (8 bytes), `_`, and the change's position within that revision (8 bytes). If the change
is a deletion, the bbolt key has the suffix `t`.

Source: etcd server/storage/mvcc/{kvstore,revision}.go, server/storage/schema.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO, Final, TypeAlias

from kvstore.dialects.etcd.keys import lease_of, to_bytes
from kvstore.snapshots.export import View
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.snapshots.bolt_writer import BoltWriter
from shoal.runtime.servers.etcd.state.state import State

# (sequence of the change, revision, key, record or None for a deletion)
_Row: TypeAlias = tuple[int, int, str, Any]

#: The number of key versions that the generator `write_database` writes between two yields.
STEP: Final = 1000

_SEQUENCE, _OWNER = 7, 3


def write_database(state: State, file: BinaryIO) -> Iterator[None]:
    """Write `state` to `file` as an etcd database, in small steps.

    Each iteration of this generator performs one step. The file contains the state as of the first
    step. The caller may modify `state` between steps.

    Args:
        state: The keys, leases, users and roles to write.
        file: An empty file, opened for writing.
    """
    compacted = state.etcd.compacted_revision
    small = {
        b"meta": list(_meta(compacted)),
        b"lease": list(_leases(state)),
        b"auth": [
            (b"authRevision", state.users.revision.to_bytes(8, "big")),
            (b"authEnabled", bytes((state.users.is_enabled,))),
        ],
        b"authUsers": list(_users(state)),
        b"authRoles": list(_roles(state)),
        b"alarm": [],
        b"cluster": [(b"clusterVersion", b"3.5.0")],
        b"members": [],
        b"members_removed": [],
    }
    writer = BoltWriter(file)
    rows: list[_Row] = []
    with state.etcd.store.view() as view:
        for part in _rows(view):
            rows += part
            yield
    rows.sort()
    keys, last, number = writer.begin(b"key"), 0, 0
    for count, (_, revision, key, record) in enumerate(rows):
        number = number + 1 if revision == last else 0
        last = revision
        keys.add(*_key(revision, number, key, record))
        if not count % STEP:
            yield
    keys.finish()
    for name, pairs in small.items():
        writer.bucket(name, pairs)
    writer.finish()


def _rows(view: View) -> Iterator[list[_Row]]:
    """Yield batches of rows, with one row for each version of a key in the uncompacted history."""
    first = view.header["floor_sequence"]
    assert isinstance(first, int)
    sequence = first
    for section, part in view.batches():
        found: list[_Row] = []
        if section == "entries":
            found = [(row[7], row[4], row[0], row) for row in part if row[_SEQUENCE] < first]
        elif section == "changes":
            for revision, key, new, old, _, _ in part:
                found.append((sequence, revision, key, new))
                if isinstance(old, tuple):  # the key existed before the first retained change
                    found.append((old[_SEQUENCE], old[4], key, old))
                sequence += 1
        yield found


def _key(revision: int, number: int, key: str, record: Any) -> tuple[bytes, bytes]:
    stamp = b"%b_%b" % (revision.to_bytes(8, "big"), number.to_bytes(8, "big"))
    if record is None:
        return stamp + b"t", pb.KeyValue(key=to_bytes(key)).SerializeToString()
    _, value, _, created, modified, version, rest, _ = record
    message = pb.KeyValue(
        key=to_bytes(key),
        value=value,
        create_revision=created,
        mod_revision=modified,
        version=version,
        lease=0 if rest is None else lease_of(rest[_OWNER]),
    )
    return stamp, message.SerializeToString()


def _meta(compacted: int) -> Iterator[tuple[bytes, bytes]]:
    yield b"consistent_index", (1).to_bytes(8, "big")
    yield b"term", (1).to_bytes(8, "big")
    if compacted:
        stamp = b"%b_%b" % (compacted.to_bytes(8, "big"), bytes(8))
        yield b"scheduledCompactRev", stamp
        yield b"finishedCompactRev", stamp


def _leases(state: State) -> Iterator[tuple[bytes, bytes]]:
    for lease in state.etcd.lease_leases().leases:
        found = state.etcd.lease_time_to_live(lease)
        message = pb.Lease(ID=lease, TTL=found.granted_ttl, RemainingTTL=found.ttl)
        yield (lease % 2**64).to_bytes(8, "big"), message.SerializeToString()


def _users(state: State) -> Iterator[tuple[bytes, bytes]]:
    for name, user in state.users.users.items():
        options = pb.UserAddOptions(no_password=not user.password)
        message = pb.User(
            name=name.encode(), password=user.password, roles=sorted(user.roles), options=options
        )
        yield name.encode(), message.SerializeToString()


def _roles(state: State) -> Iterator[tuple[bytes, bytes]]:
    for name, role in state.users.roles.items():
        permissions = [
            pb.Permission(permType=each.kind, key=each.key, range_end=each.range_end)
            for each in (role[key] for key in sorted(role))
        ]
        message = pb.Role(name=name.encode(), keyPermission=permissions)
        yield name.encode(), message.SerializeToString()
