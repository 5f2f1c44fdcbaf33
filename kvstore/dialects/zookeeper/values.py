"""Requests, responses, errors and events of ZooKeeper, as plain values with ZooKeeper's names.

Source: ZooKeeper zookeeper.jute, KeeperException.java, CreateMode.java, Watcher.java.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, TypeAlias

import attrs

from kvstore.errors import reduce_error

#: The version value that matches any version.
ANY_VERSION: Final = -1


class Code(IntEnum):
    """ZooKeeper's error codes. `str()` returns ZooKeeper's message for the code."""

    OK = 0
    RUNTIME_INCONSISTENCY = -2
    CONNECTION_LOSS = -4
    MARSHALLING_ERROR = -5
    UNIMPLEMENTED = -6
    BAD_ARGUMENTS = -8
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NO_CHILDREN_FOR_EPHEMERALS = -108
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    SESSION_EXPIRED = -112
    INVALID_ACL = -114
    AUTH_FAILED = -115
    SESSION_MOVED = -118
    NO_WATCHER = -121
    RECONFIG_DISABLED = -123
    QUOTA_EXCEEDED = -125

    def __str__(self) -> str:
        return _WORDS.get(self) or self.name.title().replace("_", "")


# The messages that are not simply the name without underscores.
_WORDS: Final = {
    Code.OK: "ok",
    Code.NOT_EMPTY: "Directory not empty",
    Code.SESSION_EXPIRED: "Session expired",
    Code.SESSION_MOVED: "Session moved",
    Code.INVALID_ACL: "InvalidACL",
    Code.NO_WATCHER: "No such watcher",
    Code.RECONFIG_DISABLED: "Reconfig is disabled",
    Code.QUOTA_EXCEEDED: "Quota has exceeded",
}


class ZookeeperError(Exception):
    """An error with ZooKeeper's code and message. The request changed no node."""

    def __init__(self, code: Code, path: str | None = None) -> None:
        super().__init__(f"KeeperErrorCode = {code}" + ("" if path is None else f" for {path}"))
        self.code = code
        self.path = path

    __reduce__ = reduce_error


class CreateMode(IntEnum):
    """The kind of node to create. The values are ZooKeeper's flags."""

    PERSISTENT = 0
    EPHEMERAL = 1
    PERSISTENT_SEQUENTIAL = 2
    EPHEMERAL_SEQUENTIAL = 3
    CONTAINER = 4
    PERSISTENT_WITH_TTL = 5
    PERSISTENT_SEQUENTIAL_WITH_TTL = 6

    @property
    def is_ephemeral(self) -> bool:
        """Whether the node is deleted when its session ends."""
        return "EPHEMERAL" in self._name_

    @property
    def is_sequential(self) -> bool:
        """Whether a ten-digit counter, kept by the parent node, is appended to the node's name."""
        return "SEQUENTIAL" in self._name_

    @property
    def has_ttl(self) -> bool:
        """Whether the node has a TTL, so that it can expire if it is not modified."""
        return "TTL" in self._name_


@attrs.define(unsafe_hash=True)  # not frozen, because each write builds one
class Stat:
    """The metadata of a node, as ZooKeeper reports it.

    Attributes:
        czxid: The zxid of the transaction that created the node.
        mzxid: The zxid of the transaction that last set the node's data.
        ctime: The creation time, in milliseconds.
        mtime: The time at which the data was last set, in milliseconds.
        version: The number of times that the node's data was set.
        cversion: The number of times that a child was created or deleted.
        aversion: The version of the node's access control list. This package does not store access
            control lists, and reports 0.
        ephemeralOwner: The ID of the owning session for an ephemeral node; otherwise 0.
        dataLength: The size of the data, in bytes.
        numChildren: The number of children.
        pzxid: The zxid of the transaction that last created or deleted a child, or `czxid` if the
            node has never had a child.
    """

    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeralOwner: int  # noqa: N815 (ZooKeeper's name)
    dataLength: int  # noqa: N815
    numChildren: int  # noqa: N815
    pzxid: int


# --- the requests and results of a transaction


@attrs.frozen
class CreateRequest:
    """Create a node. `ttl` is in milliseconds, and is valid only if `mode.has_ttl` is true."""

    path: str
    data: bytes | None = b""
    mode: CreateMode = CreateMode.PERSISTENT
    ttl: int | None = None


@attrs.frozen
class DeleteRequest:
    """Delete a node that has no children."""

    path: str
    version: int = ANY_VERSION


@attrs.frozen
class SetDataRequest:
    """Set a znode's data. The znode's version is incremented even if the data is unchanged."""

    path: str
    data: bytes | None
    version: int = ANY_VERSION


@attrs.frozen
class CheckVersionRequest:
    """Require that a node exists with a given version. Valid only in a transaction."""

    path: str
    version: int = ANY_VERSION


Request: TypeAlias = CreateRequest | DeleteRequest | SetDataRequest | CheckVersionRequest


@attrs.frozen
class CreateResult:
    """The node was created. `path` includes any sequence number."""

    path: str
    stat: Stat


@attrs.frozen
class DeleteResult:
    """The result of a request that deleted a znode."""


@attrs.frozen
class SetDataResult:
    """The result of a successful `SetDataRequest`, with the znode's new stat."""

    stat: Stat


@attrs.frozen
class CheckResult:
    """The result of a successful `check`: the znode exists and has the required version."""


@attrs.frozen
class ErrorResult:
    """The result of an operation that failed or that belongs to a failed transaction.

    If a transaction fails, every operation in the transaction has an `ErrorResult`. In a
    multi-read, only the failed reads do. The object is falsy.

    Attributes:
        code: The error of the operation that failed. In a transaction, the operations before the
            failed operation have the code `OK`, although they were rolled back. The operations
            after the failed operation were not attempted, and have the code
            `RUNTIME_INCONSISTENCY`.
    """

    code: Code

    def __bool__(self) -> bool:
        return False


Result: TypeAlias = CreateResult | DeleteResult | SetDataResult | CheckResult | ErrorResult


# --- the requests and results of a multi-read


@attrs.frozen
class GetDataRequest:
    """Read a znode's data and its `Stat`."""

    path: str


@attrs.frozen
class GetChildrenRequest:
    """Read the names of a node's children."""

    path: str


ReadRequest: TypeAlias = GetDataRequest | GetChildrenRequest


@attrs.frozen
class GetDataResult:
    """The data of a node, and its stat."""

    data: bytes | None
    stat: Stat


@attrs.frozen
class GetChildrenResult:
    """The names of a znode's children, in sorted order."""

    children: tuple[str, ...]


ReadResult: TypeAlias = GetDataResult | GetChildrenResult | ErrorResult


# --- watches


class EventType(IntEnum):
    """The kind of change that a watch event reports."""

    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4


@attrs.frozen
class WatchedEvent:
    """A notification from a watch."""

    type: EventType
    path: str


class AddWatchMode(IntEnum):
    """Whether a persistent watch covers only one node, or also the node's descendants.

    A watch that is set by a read, such as `getData`, has no mode and fires only once.
    """

    PERSISTENT = 0
    PERSISTENT_RECURSIVE = 1


class WatcherType(IntEnum):
    """The kind of watch to remove from a path."""

    CHILDREN = 1
    DATA = 2
    ANY = 3
