"""Converts a znode tree imported from Apache ZooKeeper into Shoal's replicated state."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

import msgpack
from attrs import evolve

from kvstore.commands import Operation, Txn
from kvstore.dialects.zookeeper import CONFIG
from kvstore.dialects.zookeeper.nodes import Node, changes, read_node, stored_keys
from kvstore.dialects.zookeeper.values import Stat
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.state.directories import Directories
from kvstore.store import Store
from shoal.runtime.servers.zookeeper.state.access import AccessLists
from shoal.runtime.servers.zookeeper.wire.requests import OPEN, REQUEST_SIZE_LIMIT, Acl, Entry


def encode_tree(nodes: Iterable[tuple[str, Node, Acl]], zxid: int) -> bytes:
    """Serialise znodes and their ACLs as a replica state whose last applied zxid is `zxid`.

    `nodes` must not contain ephemeral znodes. Each znode's stat is preserved as far as the store
    can represent the stat; `kvstore.dialects.zookeeper` lists the limitations.
    """
    empty = Store(evolve(CONFIG, value_size_max=REQUEST_SIZE_LIMIT))
    lists = AccessLists(empty)
    keys: list[tuple[str, bytes, int, int, int, int]] = []
    for path, node, acl in nodes:
        keys += stored_keys(path, node)
        lists.assign(path, node.stat.czxid, acl, node.stat.aversion)
    keys.sort()

    # The store derives pzxid from the latest change in each of its directories.
    directories, latest = Directories(CONFIG.separator), dict[str, int]()
    for key, _, _, _, modified, _ in keys:
        for name in directories.above(key):
            if latest.get(name, 0) >= modified:
                break
            latest[name] = modified

    view = empty.view()
    revision = max(key[4] for key in keys)
    counts = {"sequence": len(keys), "floor_sequence": len(keys)}
    numbers = {"applied_index": zxid, "revision": revision, "floor": revision}
    importer = Store.importer({**view.header, **counts, **numbers})
    view.close()
    importer.add("entries", [(*key, None, sequence) for sequence, key in enumerate(keys)])
    importer.add("directories", sorted(latest.items()))
    snapshot = b"".join(SnapshotWriter(importer.finish().view()))
    return bytes(msgpack.packb((snapshot, lists.export())))


def decode_tree(data: bytes) -> tuple[Store, bytes]:
    """Decode the result of `encode_tree` into a store and the serialised ACLs."""
    snapshot, acls = msgpack.unpackb(data)
    reader = SnapshotReader(Store.importer)
    reader.feed(snapshot)
    return reader.finish(), acls


#: A znode in an import log entry of Shoal 0.1: path, data, version, number of children ever
#: created, ctime, mtime, lifetime and ACL.
Row: TypeAlias = tuple[str, bytes | None, int, int, int, int, int, Iterable[tuple[int, str, str]]]


def load(store: Store, lists: AccessLists, rows: Iterable[Row]) -> int:
    """Import the znodes in `rows`, and return the number of imported znodes.

    The rows come from a Raft log entry in the format of Shoal 0.1.
    """
    operations: list[Operation] = []
    acls: dict[str, tuple[Entry, ...]] = {}
    zxid = store._settled_state.newest + 1  # noqa: SLF001
    for path, data, version, creates, ctime, mtime, lifetime, acl in rows:
        before = read_node(store, path)
        writes = 0 if before is None else before.writes
        created = creates if before is None else max(creates, before.creates)
        # The node has no children yet, so `cversion` is twice the number ever created.
        numbers = max(version, writes), 2 * created, 0, 0, len(data or b""), 0
        stat = Stat(zxid, zxid, ctime, mtime, *numbers, zxid)
        node = Node(data, stat, lifetime, writes)
        operations += changes(path, before, node, zxid)
        # Version 0.1 did not protect the built-in nodes.
        acls[path] = tuple(Entry(*entry) for entry in acl) if before is None else OPEN
    applied = store.apply(Txn(then=tuple(operations)))
    assert applied.ok, applied.result
    for path, entries in acls.items():
        lists.assign(path, zxid, entries)
    return len(acls)
