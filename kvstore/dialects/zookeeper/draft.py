"""Buffers a transaction's changes to the znode tree before they are written to the store.

Each request in the transaction sees the changes of the earlier requests. The checks in this module
run in the same order as in ZooKeeper, so a request that fails several of these checks gets the same
error as in ZooKeeper.

Source: ZooKeeper PrepRequestProcessor.java (pRequest2Txn), DataTree.java (createNode, deleteNode,
setData).
"""

from __future__ import annotations

from typing import Final, assert_never

from kvstore.commands import Operation
from kvstore.dialects.zookeeper.nodes import (
    CONTAINER,
    ROOT,
    TTL_MAX,
    Node,
    changes,
    is_path,
    parent_of,
    read_node,
)
from kvstore.dialects.zookeeper.values import (
    ANY_VERSION,
    CheckResult,
    CheckVersionRequest,
    Code,
    CreateMode,
    CreateRequest,
    CreateResult,
    DeleteRequest,
    DeleteResult,
    EventType,
    Request,
    Result,
    SetDataRequest,
    SetDataResult,
    Stat,
    WatchedEvent,
    ZookeeperError,
)
from kvstore.store import Store

_SEQUENCE_WIDTH: Final = 10


class Draft:
    """A transaction in progress, which buffers its changes to znodes without changing the store.

    Args:
        store: The store that holds the znodes.
        session: The ID of the session that will own the ephemeral nodes that the transaction
            creates.
        time: The timestamp for `ctime` and `mtime`, in milliseconds.
        extended_types: Whether nodes may have a time to live.

    Attributes:
        events: The watch events that the requests so far have produced, in order.
    """

    def __init__(self, store: Store, session: int, time: int, *, extended_types: bool) -> None:
        self._store = store
        self._session = session
        self._time = time
        self._extended_types = extended_types
        # The zxid is the transaction's index, or its revision if `Config.counted_from` is set.
        self._zxid = store._settled_state.newest + 1  # noqa: SLF001
        # The nodes as stored before the transaction, and the new state of each changed node.
        self._before: dict[str, Node | None] = {}
        self._after: dict[str, Node | None] = {}
        self.events: list[WatchedEvent] = []

    def run(self, request: Request) -> Result:
        """Apply a request within this uncommitted transaction, and return the request's result.

        Raises:
            ZookeeperError: The request failed; the draft must not be used again.
        """
        if isinstance(request, CreateRequest):  # faster than `match`
            return self._create(request)
        if isinstance(request, DeleteRequest):
            return self._delete(request)
        if isinstance(request, SetDataRequest):
            return self._set_data(request)
        if isinstance(request, CheckVersionRequest):
            self._versioned(request.path, request.version)
            return CheckResult()
        assert_never(request)

    def size(self, path: str) -> int:
        """Return the size in bytes of a znode's data, or 0 if the znode is absent."""
        node = self._node(path) if is_path(path) else None
        return 0 if node is None else node.stat.dataLength

    def operations(self) -> tuple[Operation, ...]:
        """Return the operations that write the changed nodes to the store."""
        return tuple(
            operation
            for path, after in self._after.items()
            for operation in changes(path, self._before[path], after, self._zxid)
        )

    # --- requests

    def _create(self, request: CreateRequest) -> CreateResult:
        path, mode = request.path, request.mode
        if mode.has_ttl and not self._extended_types:
            raise ZookeeperError(Code.UNIMPLEMENTED)
        ttl = request.ttl
        is_valid = 1 <= (ttl or 0) <= TTL_MAX if mode.has_ttl else ttl is None
        if not is_valid or "/" not in path or "\0" in path:
            raise ZookeeperError(Code.BAD_ARGUMENTS, path)
        parent_path = parent_of(path)
        parent = self._node(parent_path)
        if parent is None:
            raise ZookeeperError(Code.NO_NODE, path)
        if mode.is_sequential:
            path += f"{parent.creates:0{_SEQUENCE_WIDTH}d}"
        if not is_path(path):
            raise ZookeeperError(Code.BAD_ARGUMENTS, path)
        if self._node(path) is not None:
            raise ZookeeperError(Code.NODE_EXISTS, path)
        if parent.stat.ephemeralOwner:
            raise ZookeeperError(Code.NO_CHILDREN_FOR_EPHEMERALS, path)
        zxid, time, size = self._zxid, self._time, len(request.data or b"")
        owner = self._session if mode.is_ephemeral else 0
        stat = Stat(zxid, zxid, time, time, 0, 0, 0, owner, size, 0, zxid)
        lifetime = CONTAINER if mode is CreateMode.CONTAINER else ttl or 0
        self._after[path] = Node(request.data, stat, lifetime)
        self._after[parent_path] = parent.with_children(1, zxid)
        self._report(EventType.CREATED, path)
        self._report(EventType.CHILDREN_CHANGED, parent_path)
        return CreateResult(path, stat)

    def _delete(self, request: DeleteRequest) -> DeleteResult:
        path = request.path
        if "/" not in path or "\0" in path or path == ROOT:
            raise ZookeeperError(Code.BAD_ARGUMENTS, path)
        parent_path = parent_of(path)
        parent, node = self._node(parent_path), self._node(path)
        if parent is None or node is None:
            raise ZookeeperError(Code.NO_NODE, path)
        _check_version(node, request.version, path)
        if node.stat.numChildren:
            raise ZookeeperError(Code.NOT_EMPTY, path)
        self._after[path] = None
        self._after[parent_path] = parent.with_children(-1, self._zxid)
        self._report(EventType.DELETED, path)
        self._report(EventType.CHILDREN_CHANGED, parent_path)
        return DeleteResult()

    def _set_data(self, request: SetDataRequest) -> SetDataResult:
        node = self._versioned(request.path, request.version)
        self._after[request.path] = node = node.with_data(request.data, self._zxid, self._time)
        self._report(EventType.DATA_CHANGED, request.path)
        return SetDataResult(node.stat)

    # --- shared helpers

    def _node(self, path: str) -> Node | None:
        if path not in self._before:
            self._before[path] = read_node(self._store, path)
        return self._after.get(path, self._before[path])

    def _versioned(self, path: str, version: int) -> Node:
        """Return the znode at `path`; raise if the znode is absent or fails the `version` check."""
        if not is_path(path):
            raise ZookeeperError(Code.BAD_ARGUMENTS, path)
        node = self._node(path)
        if node is None:
            raise ZookeeperError(Code.NO_NODE, path)
        _check_version(node, version, path)
        return node

    def _report(self, what: EventType, path: str) -> None:
        self.events.append(WatchedEvent(what, path))


def _check_version(node: Node, version: int, path: str) -> None:
    if version not in (ANY_VERSION, node.stat.version):
        raise ZookeeperError(Code.BAD_VERSION, path)
