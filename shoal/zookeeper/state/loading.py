"""Nodes that another ZooKeeper had, put into the store with their stamps."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from kvstore.commands import Operation, Txn
from kvstore.dialects.zookeeper.nodes import Node, changes, read_node
from kvstore.dialects.zookeeper.values import Stat
from kvstore.store import Store
from shoal.zookeeper.state.access import AccessLists
from shoal.zookeeper.wire.requests import Entry

#: path, data, version, children ever created, ctime, mtime, lifetime, access list
Row: TypeAlias = tuple[str, bytes | None, int, int, int, int, int, Iterable[tuple[int, str, str]]]


def load(store: Store, lists: AccessLists, rows: Iterable[Row]) -> int:
    """Put nodes into a store, whose sequential names go on after those; return how many.

    A node that is there already gets the data. Parents have to come before their children.
    """
    operations: list[Operation] = []
    acls: dict[str, tuple[Entry, ...]] = {}
    zxid = store.state.newest + 1
    for path, data, version, creates, ctime, mtime, lifetime, acl in rows:
        before = read_node(store, path)
        writes = 0 if before is None else before.writes
        created = creates if before is None else max(creates, before.creates)
        # Without children yet, `cversion` is twice their number.
        numbers = max(version, writes), 2 * created, 0, 0, len(data or b""), 0
        stat = Stat(zxid, zxid, ctime, mtime, *numbers, zxid)
        node = Node(data, stat, lifetime, writes)
        operations += changes(path, before, node, zxid)
        acls[path] = tuple(Entry(*entry) for entry in acl)
    applied = store.apply(Txn(then=tuple(operations)))
    assert applied.ok, applied.result
    for path, entries in acls.items():
        lists.created(path, zxid, entries)
    return len(acls)
