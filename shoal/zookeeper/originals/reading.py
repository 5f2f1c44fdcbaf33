"""The nodes that a real ZooKeeper 3.4 to 3.8 has on its disk: its last snapshot, and its log since.

Source: ZooKeeper FileSnap.java, FileTxnLog.java, DataTree.java (deserialize, processTxn),
zookeeper.jute.
"""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from attrs import define, field

from kvstore.dialects.zookeeper.nodes import CONTAINER, parent_of
from shoal.zookeeper.wire.jute import JuteError, Reader
from shoal.zookeeper.wire.requests import CREATES, OPEN, Acl, Op, read_acl

_SNAPSHOT, _LOG = 0x5A4B534E, 0x5A4B4C47
_DELETE_CONTAINER: Final = 20

# Owners of nodes that belong to no session: containers, and those with a time to live.
_CONTAINER_OWNER: Final = -(1 << 63)
_TTL_MASK: Final = 0xFF << 56


class NotReadable(ValueError):
    """A directory or a file is not what a ZooKeeper has written."""


@define
class Found:
    """A node, as far as a new ensemble has to know it; `creates` counts all its children ever."""

    data: bytes | None
    acl: Acl = OPEN
    ctime: int = 0
    mtime: int = 0
    version: int = 0
    creates: int = 0
    owner: int = 0

    @property
    def lifetime(self) -> int:
        """`CONTAINER`, milliseconds to live, or 0 for ever."""
        if self.owner == _CONTAINER_OWNER:
            return CONTAINER
        return self.owner & ~_TTL_MASK if self.owner >> 56 & 0xFF == 0xFF else 0

    @property
    def is_ephemeral(self) -> bool:
        """Whether it ends with a session, and so doesn't outlive the move."""
        return self.owner != 0 and not self.lifetime


@define
class Tree:
    """All nodes, by their paths."""

    nodes: dict[str, Found] = field(factory=dict)
    zxid: int = 0


def read_directory(directory: Path) -> Tree:
    """Return the nodes below a `dataDir`; the log may be in it or beside it.

    Raises:
        NotReadable: There is no ZooKeeper's data, or it is damaged.
        OSError: A file can't be read.
    """
    files = [path for path in directory.rglob("*") if path.is_file()]
    snapshots = sorted(_numbered(files, "snapshot"), reverse=True)
    logs = sorted(_numbered(files, "log"))
    if not snapshots and not logs:
        raise NotReadable(f"{directory} has no snapshot.* and no log.* of a ZooKeeper")
    tree, why = Tree({"/": Found(b"")}), ""
    for _, path in snapshots:  # the last may have been cut off
        try:
            tree = _read_snapshot(_unpacked(path))
            break
        except (JuteError, NotReadable, OSError, zlib.error) as error:
            why = f"{path}: {error}"
    else:
        if snapshots:
            raise NotReadable(why)
    for _, path in logs:
        for zxid, time, kind, fields in _transactions(path.read_bytes(), path):
            if zxid > tree.zxid:
                _apply(tree, time, kind, fields)
                tree.zxid = zxid
    return tree


def _numbered(files: list[Path], kind: str) -> Iterator[tuple[int, Path]]:
    """Yield the files of a kind with the transaction in their names."""
    for path in files:
        name, _, rest = path.name.partition(".")
        if name == kind:
            try:
                yield int(rest.partition(".")[0], 16), path
            except ValueError:
                continue


def _unpacked(path: Path) -> bytes:
    if path.suffix == ".gz":
        return gzip.decompress(path.read_bytes())
    if path.suffix == ".snappy":
        raise NotReadable("compressed by snappy: have ZooKeeper write one without, or with gz")
    return path.read_bytes()


def _read_snapshot(data: bytes) -> Tree:
    reader = Reader(data)
    if reader.int() != _SNAPSHOT:
        raise NotReadable("not a snapshot")
    reader.int()
    reader.long()
    for _ in range(reader.int()):
        reader.long()  # a session, and its timeout
        reader.int()
    acls = {reader.long(): read_acl(reader) for _ in range(reader.int())}
    tree = Tree()
    while (path := reader.text()) != "/":
        content, acl = reader.buffer(), reader.long()
        _, mzxid, ctime, mtime = (reader.long() for _ in range(4))
        version, creates, _ = (reader.int() for _ in range(3))
        owner, pzxid = reader.long(), reader.long()
        found = Found(content, acls.get(acl, OPEN), ctime, mtime, version, creates, owner)
        tree.nodes[path or "/"] = found
        tree.zxid = max(tree.zxid, mzxid, pzxid)
    return tree


# --- the log


def _transactions(data: bytes, path: Path) -> Iterator[tuple[int, int, int, Reader]]:
    """Yield the zxid, the time, the kind and the fields of each transaction of a log.

    It ends with zeros, or where a crash has cut it off.
    """
    reader = Reader(data)
    if not data.strip(b"\0"):
        return
    if reader.int() != _LOG:
        raise NotReadable(f"{path} is not a log")
    reader.int()
    reader.long()
    while True:
        try:
            checksum, entry = reader.long(), reader.buffer()
            is_whole = reader.bool()
        except JuteError:
            return
        if not entry or not is_whole or zlib.adler32(entry) != checksum:
            return
        head = Reader(entry)
        head.long()  # the session, and its number for the request
        head.int()
        zxid, time, kind = head.long(), head.long(), head.int()
        yield zxid, time, kind, head


def _apply(tree: Tree, time: int, kind: int, fields: Reader) -> None:
    """Do what a transaction does; sessions don't outlive the move, and errors did nothing."""
    if kind in CREATES:
        _create(tree, time, kind, fields)
    elif kind in {Op.DELETE, _DELETE_CONTAINER}:
        tree.nodes.pop(fields.text(), None)
    elif kind == Op.SET_DATA:
        path, data, version = fields.text(), fields.buffer(), fields.int()
        if (node := tree.nodes.get(path)) is not None:
            node.data, node.version, node.mtime = data, version, time
    elif kind == Op.SET_ACL:
        path, acl = fields.text(), read_acl(fields)
        if (node := tree.nodes.get(path)) is not None:
            node.acl = acl
    elif kind == Op.MULTI:
        for part, body in fields.vector(lambda: (fields.int(), fields.buffer() or b"")):
            _apply(tree, time, part, Reader(body))


def _create(tree: Tree, time: int, kind: int, fields: Reader) -> None:
    path, data, acl = fields.text(), fields.buffer(), read_acl(fields)
    owner = _CONTAINER_OWNER if kind == Op.CREATE_CONTAINER else 0
    if kind in {Op.CREATE, Op.CREATE2}:
        owner = int(fields.bool())  # only whether it belongs to a session matters
    creates = fields.int()
    if kind == Op.CREATE_TTL:
        owner = _TTL_MASK | fields.long()
    tree.nodes[path] = Found(data, acl, time, time, owner=owner)
    if (parent := tree.nodes.get(parent_of(path))) is not None:
        parent.creates = creates if creates > 0 else parent.creates + 1
