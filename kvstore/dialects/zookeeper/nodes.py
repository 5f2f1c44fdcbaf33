"""How ZooKeeper's nodes are represented in the store.

A node (znode) is stored as several keys, from which the node's `Stat` structure is derived. Because
the stat is derived from the store alone, the stat is also available on replicas, in restored
snapshots, and after the store has deleted a session's keys. For the node /a/b:

- "/a/b", the data key, holds only the data, so that the store's other APIs, such as the etcd
  dialect, can read the data as an ordinary value. The key changes only when the data is set. The
  key's create and mod revisions are czxid and mzxid respectively. The key's version is 1 after
  creation, and grows with each later transaction that sets the data. The key's flags hold mtime and
  other fields (see `_flags`). The data key of an ephemeral node is owned by the node's session.
- "/a//b", the birth key, is written once when the node is created, and is deleted with the node.
  The keys with the prefix "/a//" therefore represent the children of /a, and the revision of the
  last change to any of those keys is the pzxid of /a. The birth key holds ctime and
  `Node.lifetime`, which marks containers and TTL nodes. The birth key is owned by the same session
  as the data key, so both are deleted when the owning session ends.
- "/a/b//", the counter key, is created with the node's first child. The key's flags hold the number
  of children ever created under the node. ZooKeeper keeps the same counter internally, and uses the
  counter to number sequential nodes and to compute cversion.
- "expiring/a/b" exists only if the node is a container or a TTL node. The server lists these keys
  to find the nodes that may have expired.

A valid path starts with "/" and never contains "//", so none of these keys collides with another
node's data key.

Source: ZooKeeper DataNode.java, DataTree.java, EphemeralType.java, PathUtils.java.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from typing import Final

import attrs

from kvstore.commands import Delete, Operation, Put
from kvstore.dialects.zookeeper.values import ANY_VERSION, Stat
from kvstore.entry import FLAGS, KEY, OWNER, VALUE, VERSION, Record
from kvstore.keys import prefix_end
from kvstore.store import Store

#: The `lifetime` value that marks a container. A positive lifetime is a TTL in milliseconds, and 0
#: means no expiry.
CONTAINER: Final = -1

#: Maximum TTL, in milliseconds.
TTL_MAX: Final = 2**40 - 1

#: The prefix of the keys that list containers and nodes with a time to live.
EXPIRING: Final = "expiring"

ROOT: Final = "/"

# The value of a birth key: ctime and lifetime.
_BIRTH: Final = struct.Struct(">qq")

# The flags of a data key hold 1 bit for null data, 19 bits for the version increments that the
# store did not count (see `_flags`), and 44 bits for mtime.
_EXTRA_MAX: Final = 2**19 - 1
_TIME_MAX: Final = 2**44 - 1

_SESSION: Final = re.compile("[0-9a-f]{16}")

# ZooKeeper rejects control characters, private-use characters, and characters that need more than
# one UTF-16 code unit in paths.
_INVALID: Final = re.compile(
    "[\0-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]|//|/\\.\\.?(?:/|$)"
)


@attrs.frozen
class Node:
    """A znode: its data and its metadata.

    Attributes:
        data: The node's data, or None for ZooKeeper's null.
        stat: The node's metadata, as ZooKeeper reports it.
        lifetime: `CONTAINER` for a container node, the TTL in milliseconds for a TTL node, and
            otherwise 0.
        writes: The `version` of the store key that holds the node's data; 0 if the node is not
            stored yet.
    """

    data: bytes | None
    stat: Stat
    lifetime: int = 0
    writes: int = 0

    @property
    def creates(self) -> int:
        """The number of children ever created; unlike `cversion`, it does not count deletions."""
        return (self.stat.cversion + self.stat.numChildren) // 2

    def with_data(self, data: bytes | None, zxid: int, time: int) -> Node:
        """Return a copy of the node with the data and stat that a `setData` request produces."""
        old = self.stat
        # `attrs.evolve` takes three times as long.
        stat = Stat(
            old.czxid,
            zxid,
            old.ctime,
            time,
            old.version + 1,
            old.cversion,
            old.aversion,
            old.ephemeralOwner,
            len(data or b""),
            old.numChildren,
            old.pzxid,
        )
        return Node(data, stat, self.lifetime, self.writes)

    def with_children(self, more: int, zxid: int) -> Node:
        """Return a copy of the node after a child was added (`more` is 1) or removed (-1)."""
        old = self.stat
        stat = Stat(
            old.czxid,
            old.mzxid,
            old.ctime,
            old.mtime,
            old.version,
            old.cversion + 1,
            old.aversion,
            old.ephemeralOwner,
            old.dataLength,
            old.numChildren + more,
            zxid,
        )
        return Node(self.data, stat, self.lifetime, self.writes)


# --- paths


def is_path(path: str) -> bool:
    """Return whether a string is a valid ZooKeeper path.

    >>> is_path("/a/b"), is_path("/a/"), is_path("/a/../b"), is_path("a")
    (True, False, False, False)
    """
    if path == ROOT:
        return True
    if path.isascii() and path.isprintable() and "/." not in path:
        return path[:1] == "/" != path[-1] and "//" not in path
    return path.startswith("/") and not path.endswith("/") and _INVALID.search(path) is None


def parent_of(path: str) -> str:
    return path[: path.rindex("/")] or ROOT


def is_at_or_below(path: str, other: str) -> bool:
    return other in (ROOT, path) or path.startswith(f"{other}/")


def session_id(session: int) -> str:
    """Convert a ZooKeeper session ID (an integer) to the store's session ID (16 hex digits)."""
    return f"{session:016x}"


def session_number(session: str) -> int:
    """Return the ZooKeeper session ID for a store's session ID, or 0 if it has another form."""
    return int(session, 16) if _SESSION.fullmatch(session) else 0


# --- keys


def children_prefix(path: str) -> str:
    """Return the key prefix under which the store lists a znode's children.

    Each child has one key under the prefix. For example, the child "/a/b" of the znode "/a" has the
    key "/a//b".

    >>> children_prefix("/"), children_prefix("/a")
    ('//', '/a//')
    """
    return "//" if path == ROOT else f"{path}//"


def path_of_birth(key: str) -> str | None:
    """Convert a znode's birth key to the znode's path; return None for the znode's other keys.

    A birth key is an extra store key that is written once, when the znode is created. For example,
    the birth key of /a/b is "/a//b".

    >>> path_of_birth("/a//b"), path_of_birth("//a"), path_of_birth("/a/b"), path_of_birth("/a//")
    ('/a/b', '/a', None, None)
    """
    parent, separator, name = key.partition("//")
    return f"{parent}/{name}" if separator and name else None


def _birth(path: str) -> str:
    parent, _, name = path.rpartition("/")
    return f"{parent}//{name}"


# --- reading and writing


def read_node(store: Store, path: str) -> Node | None:
    """Return the node at a path, or None.

    Complexity: O(log n), plus O(children) for a node more than 30 levels deep.
    """
    record = store._settled_state.tree.records.get(path)  # noqa: SLF001
    if record is None or not is_path(path):
        return None
    stat, lasts = _metadata(store, record)
    return Node(None if record[FLAGS] & 1 else record[VALUE], stat, lasts, record[VERSION])


def _metadata(store: Store, record: Record) -> tuple[Stat, int]:
    """Return a znode's stat and lifetime, given the store record that holds the znode's data.

    The lifetime is `CONTAINER`, a TTL in milliseconds, or 0 for no expiry.
    """
    tree = store._settled_state.tree  # noqa: SLF001
    records = tree.records
    path, value, flags, czxid, mzxid, _, lock_and_ttl, _, _ = record
    birth = records.get(_birth(path))
    ctime, lasts = read_birth(b"" if birth is None else birth[VALUE])
    prefix = children_prefix(path)
    counter = records.get(prefix)
    if counter is None:  # the node has never had a child
        cversion, number, pzxid = 0, 0, czxid
    else:
        number = tree.keys.count(prefix, prefix_end(prefix)) - 1
        cversion, pzxid = 2 * counter[FLAGS] - number, store.index_below(prefix)
    stat = Stat(
        czxid,
        mzxid,
        ctime,
        flags >> 20,
        _version(record),
        cversion,
        0,
        0 if lock_and_ttl is None else session_number(lock_and_ttl[OWNER]),
        0 if flags & 1 else len(value),
        number,
        pzxid,
    )
    return stat, lasts


def read_birth(value: bytes) -> tuple[int, int]:
    """Decode a znode's `ctime` and `Node.lifetime` from the value of the znode's birth key.

    The birth key is a separate store key that is written once, when the znode is created. Return
    (0, 0) if `value` has the wrong size.
    """
    ctime, lasts = _BIRTH.unpack(value) if len(value) == _BIRTH.size else (0, 0)
    return ctime, lasts


def lifetime(store: Store, path: str) -> int:
    """Return a znode's TTL in milliseconds, or `CONTAINER` (-1) for a container znode.

    Return 0 if the znode never expires or is absent.
    """
    birth = store.get(_birth(path))
    return 0 if birth is None or store.get(path) is None else read_birth(birth.value)[1]


def had_children(store: Store, path: str) -> bool:
    """Return whether a node ever had a child."""
    return store.get(children_prefix(path)) is not None


def has_children(store: Store, path: str) -> bool:
    """Return whether a node has a child. Complexity: O(log n)."""
    first = children_prefix(path) + "\1"
    return bool(store._settled_state.tree.keys.between(first, prefix_end(first[:-1]), 1))  # noqa: SLF001


def children(store: Store, path: str) -> tuple[str, ...]:
    """Return the names of a znode's children, in sorted order."""
    prefix = children_prefix(path)
    keys = store._settled_state.tree.keys.between(prefix, prefix_end(prefix))  # noqa: SLF001
    return tuple([key[len(prefix) :] for key in keys if key != prefix])


def count_below(store: Store, path: str) -> int:
    """Return the number of descendants of a path. Complexity: O(descendants)."""
    prefix = ROOT if path == ROOT else f"{path}/"
    return sum(
        record[KEY] != path and is_path(record[KEY]) for record in store._raw_records(prefix)
    )


def ephemerals(store: Store, session: int) -> tuple[str, ...]:
    """Return the paths of a session's ephemeral znodes, in sorted order."""
    return tuple(filter(is_path, store.session_keys(session_id(session))))


def expiring(store: Store) -> tuple[str, ...]:
    """Return the paths of all container znodes and TTL znodes, in sorted order."""
    keys = store._settled_state.tree.keys.between(f"{EXPIRING}/", prefix_end(f"{EXPIRING}/"))  # noqa: SLF001
    return tuple([key[len(EXPIRING) :] for key in keys])


def changes(path: str, before: Node | None, after: Node | None, zxid: int) -> Iterator[Operation]:
    """Yield the store operations that change one znode; None stands for an absent node."""
    if before is not None and (after is None or not after.writes):
        yield from _removal(path, before)
    if after is None:
        return
    if after.writes:
        if after.stat.mzxid == zxid:
            yield Put(path, after.data or b"", _flags(after), force=True)
    else:
        owner = session_id(after.stat.ephemeralOwner) if after.stat.ephemeralOwner else None
        yield Put(path, after.data or b"", _flags(after), owner=owner)
        yield Put(_birth(path), _BIRTH.pack(after.stat.ctime, after.lifetime), owner=owner)
        if after.lifetime:
            yield Put(EXPIRING + path)
    if after.creates and after.stat.pzxid == zxid:
        yield Put(children_prefix(path), flags=after.creates, force=True)


def data_update(
    store: Store, path: str, data: bytes | None, version: int, time: int
) -> tuple[Put, Stat] | None:
    """Return the store's `Put` for one `setData` request, and the znode's stat after that `Put`.

    Return None if the node is absent or its version does not match `version`.
    """
    state = store._settled_state  # noqa: SLF001
    old = state.tree.records.get(path)
    if old is None or not is_path(path) or (version != ANY_VERSION and version != _version(old)):
        return None
    _, _, flags, czxid, _, writes, lock_and_ttl, sequence, directory = old
    value, flags = data or b"", _pack_flags(time, flags >> 1 & _EXTRA_MAX, data)
    new = path, value, flags, czxid, state.newest + 1, writes + 1, lock_and_ttl, sequence, directory
    return Put(path, value, flags, force=True), _metadata(store, new)[0]


def stored_keys(path: str, node: Node) -> Iterator[tuple[str, bytes, int, int, int, int]]:
    """Yield the store entries that represent a persistent znode.

    Each item is (key, value, flags, create revision, mod revision, version). The revisions are the
    zxids from `node.stat`. A row in the "entries" section of a store snapshot begins with the same
    six fields. The caller can therefore import the items as snapshot rows, which preserves the
    revisions.
    """
    stat, writes = node.stat, node.stat.version % 2**32 + 1
    flags = min(max(stat.mtime, 0), _TIME_MAX) << 20 | (node.data is None)
    yield path, node.data or b"", flags, stat.czxid, stat.mzxid, writes
    if path != ROOT:
        yield _birth(path), _BIRTH.pack(stat.ctime, node.lifetime), 0, stat.czxid, stat.czxid, 1
    if node.lifetime:
        yield EXPIRING + path, b"", 0, stat.czxid, stat.czxid, 1
    if node.creates:
        yield children_prefix(path), b"", node.creates, stat.pzxid, stat.pzxid, 1


def _removal(path: str, node: Node) -> Iterator[Operation]:
    yield Delete(path)
    yield Delete(_birth(path))
    if node.creates:
        yield Delete(children_prefix(path))
    if node.lifetime:
        yield Delete(EXPIRING + path)


def _flags(node: Node) -> int:
    """Return the `flags` field for the store key that holds a znode's data.

    The store increments a key's version once per transaction, but ZooKeeper increments a node's
    version for each `setData` in the transaction. The returned integer packs three values: the
    number of increments that the store did not count, the node's mtime, and a bit that marks null
    data.
    """
    extra = min(node.stat.version - node.writes, _EXTRA_MAX)
    return _pack_flags(node.stat.mtime, extra, node.data)


def _pack_flags(mtime: int, extra: int, data: bytes | None) -> int:
    return min(mtime, _TIME_MAX) << 20 | extra << 1 | (data is None)


def _version(record: Record) -> int:
    """Return a znode's data version (`Stat.version`), given the store record of its data."""
    return record[VERSION] - 1 + (record[FLAGS] >> 1 & _EXTRA_MAX)
