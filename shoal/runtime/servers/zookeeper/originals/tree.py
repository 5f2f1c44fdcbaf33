"""The data tree of an Apache ZooKeeper server, and the replay of logged transactions.

ZooKeeper writes a snapshot while the tree changes, so a snapshot may already reflect any subset of
the transactions that follow the zxid in its file name. Transactions record resulting values, not
deltas, so replaying all of those transactions produces the correct tree.

Source: ZooKeeper DataTree.java (processTxn), DigestCalculator.java, zookeeper.jute.
"""

from __future__ import annotations

import struct
import zlib
from contextlib import suppress
from typing import Final, NamedTuple

from attrs import define, field

from kvstore.dialects.zookeeper.nodes import CONTAINER, TTL_MAX, parent_of
from shoal.runtime.servers.zookeeper.wire.jute import JuteError, Reader
from shoal.runtime.servers.zookeeper.wire.requests import CREATES, OPEN, Acl, Op, read_acl

_ERROR, _CREATE_SESSION, _DELETE_CONTAINER = -1, -10, 20

# The special `owner` values that mark containers and TTL nodes, which belong to no session.
_CONTAINER_OWNER: Final = -(1 << 63)
_TTL_OWNER: Final = -(1 << 56)

_DIGEST_VERSION: Final = 2
_DIGEST_SIZE: Final = 12
_STAT: Final = struct.Struct(">qqqqqiiiq")


class Transaction(NamedTuple):
    """The header of a logged transaction."""

    session: int
    zxid: int
    time: int
    kind: int


@define
class Znode:
    """A znode in the data files of Apache ZooKeeper.

    `creates` is the number of children ever created under the znode, including deleted children.
    """

    data: bytes | None
    acl: Acl = OPEN
    czxid: int = 0
    mzxid: int = 0
    ctime: int = 0
    mtime: int = 0
    version: int = 0
    creates: int = 0
    aversion: int = 0
    owner: int = 0
    pzxid: int = 0

    @property
    def lifetime(self) -> int:
        """`CONTAINER` for a container, the TTL in milliseconds for a TTL node, otherwise 0."""
        if self.owner == _CONTAINER_OWNER:
            return CONTAINER
        return self.owner & TTL_MAX if self.owner & ~TTL_MAX == _TTL_OWNER else 0

    @property
    def is_ephemeral(self) -> bool:
        """Whether the znode is ephemeral, that is, owned by a session."""
        return self.owner != 0 and not self.lifetime


@define
class Tree:
    """The znodes of an Apache ZooKeeper server, by path.

    Attributes:
        zxid: The zxid of the last transaction that was applied.
        digest: The digest that ZooKeeper recorded for this state; None if there is none.
    """

    nodes: dict[str, Znode] = field(factory=dict)
    zxid: int = 0
    digest: int | None = None
    _ephemerals: dict[int, set[str]] = field(factory=dict, init=False)

    def put(self, path: str, node: Znode) -> None:
        """Add or replace the znode at `path`."""
        self.nodes[path] = node
        if node.is_ephemeral:
            self._ephemerals.setdefault(node.owner, set()).add(path)

    def compute_digest(self) -> int:
        """Return ZooKeeper's digest of the tree.

        The digest is the sum of the CRC-32s of all znodes except the descendants of `/zookeeper`.
        """
        total = 0
        for path, node in self.nodes.items():
            if not path.startswith("/zookeeper/"):
                zxids, times = (node.czxid, node.mzxid, node.pzxid), (node.ctime, node.mtime)
                stat = _STAT.pack(
                    *zxids, *times, node.version, node.creates, node.aversion, node.owner
                )
                total += zlib.crc32(path.rstrip("/").encode() + (node.data or b"") + stat)
        return total

    def replay(self, transaction: Transaction, fields: Reader) -> None:
        """Apply the next transaction.

        Raises:
            JuteError: The transaction cannot be decoded, or has an unknown type.
        """
        self._apply(transaction, fields)
        self.zxid = transaction.zxid
        if fields.remaining == _DIGEST_SIZE:
            self.read_digest(fields)
        elif transaction.kind not in {_ERROR, _CREATE_SESSION}:
            self.digest = None

    def read_digest(self, fields: Reader) -> None:
        """Set `self.digest` from `fields`; store None if the digest's version is unknown."""
        version, digest = fields.int(), fields.long()
        self.digest = digest if version == _DIGEST_VERSION else None

    def _apply(self, transaction: Transaction, fields: Reader) -> None:
        kind = transaction.kind
        if kind in CREATES:
            self._create(transaction, fields)
        elif kind in {Op.DELETE, _DELETE_CONTAINER}:
            self._delete(fields.text(), transaction.zxid)
        elif kind in {Op.SET_DATA, Op.RECONFIG}:
            # The node is absent if it was deleted before the snapshot reached it.
            node = self.nodes.get(fields.text()) or Znode(None)
            node.data, node.version = fields.buffer(), fields.int()
            node.mzxid, node.mtime = transaction.zxid, transaction.time
        elif kind == Op.SET_ACL:
            node = self.nodes.get(fields.text()) or Znode(None)
            node.acl, node.aversion = read_acl(fields), fields.int()
        elif kind == Op.MULTI:
            self._multi(transaction, fields)
        elif kind == Op.CLOSE_SESSION:
            self._close_session(transaction, fields)
        elif kind in {_ERROR, _CREATE_SESSION}:
            fields.int()
        elif kind != Op.CHECK:
            raise JuteError(f"unknown transaction type {kind}")

    def _multi(self, transaction: Transaction, fields: Reader) -> None:
        parts = fields.vector(lambda: (fields.int(), fields.buffer() or b""))
        if all(part != _ERROR for part, _ in parts):  # a failed multi is logged, too
            for part, body in parts:
                self._apply(transaction._replace(kind=part), Reader(body))

    def _create(self, transaction: Transaction, fields: Reader) -> None:
        session, zxid, time, kind = transaction
        path, data, acl = fields.text(), fields.buffer(), read_acl(fields)
        owner = _CONTAINER_OWNER if kind == Op.CREATE_CONTAINER else 0
        if kind in {Op.CREATE, Op.CREATE2} and fields.bool():
            owner = session
        creates = fields.int()
        if kind == Op.CREATE_TTL:
            owner = _TTL_OWNER | fields.long()
        self.put(path, Znode(data, acl, zxid, zxid, time, time, owner=owner, pzxid=zxid))
        if (parent := self.nodes.get(parent_of(path))) is not None:
            parent.creates = max(parent.creates, parent.creates + 1 if creates == -1 else creates)
            parent.pzxid = max(parent.pzxid, zxid)

    def _delete(self, path: str, zxid: int) -> None:
        node = self.nodes.pop(path, None)
        if node is not None and node.owner in self._ephemerals:
            self._ephemerals[node.owner].discard(path)
        if (parent := self.nodes.get(parent_of(path))) is not None:
            parent.pzxid = max(parent.pzxid, zxid)

    def _close_session(self, transaction: Transaction, fields: Reader) -> None:
        paths = [
            path
            for path in self._ephemerals.pop(transaction.session, ())
            if path in self.nodes and self.nodes[path].owner == transaction.session
        ]
        # Since ZooKeeper 3.6, the transaction lists the session's ephemeral znodes. The snapshot
        # may already lack those znodes.
        if fields.remaining not in {0, _DIGEST_SIZE}:
            with suppress(JuteError):
                paths += fields.vector(fields.text)
        for path in paths:
            self._delete(path, transaction.zxid)
