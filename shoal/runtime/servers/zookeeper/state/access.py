"""Access control lists (ACLs), which define each identity's permissions on a node.

Source: ZooKeeper PrepRequestProcessor.java (checkACL, fixupACL), the AuthenticationProviders.
"""

from __future__ import annotations

import base64
import hashlib
from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address, ip_network
from itertools import starmap
from typing import Final, NamedTuple, TypeAlias

import msgpack
from attrs import evolve

from kvstore.dialects.zookeeper.nodes import parent_of, read_node
from kvstore.dialects.zookeeper.values import (
    ANY_VERSION,
    Code,
    CreateRequest,
    CreateResult,
    DeleteRequest,
    EventType,
    Request,
    Result,
    SetDataRequest,
    Stat,
    WatchedEvent,
    ZookeeperError,
)
from kvstore.steps import Steps, complete
from kvstore.store import Store
from shoal.runtime.servers.zookeeper.wire.requests import OPEN, Acl, Change, Entry

READ, WRITE, CREATE, DELETE, ADMIN = 1, 2, 4, 8, 16

#: A client's identities: pairs of a scheme and an ID in that scheme.
Identities: TypeAlias = Sequence[tuple[str, str]]

#: The identity of a client that passes every ACL check.
SUPER: Final = ("super", "")

#: The identity scheme for a client's certificate subject in the format that Shoal 0.1 used. An
#: identity in this scheme matches `x509` ACL entries that were stored in that older format.
FORMER_X509: Final = "x509.former"

#: An "auth" entry in a new ACL is replaced by the client's identities in these schemes.
AUTHENTICATED: Final = frozenset({"digest", "x509"})

#: The system znodes, which the server creates. Parents come before their children.
SYSTEM_NODES: Final = ("/zookeeper", "/zookeeper/config", "/zookeeper/quota")

#: The ACLs that one step exports or restores.
_ROWS_MAX: Final = 4096

_ANYBODY: Final = ("world", "anyone")
_CREATED: Final = EventType.CREATED
_DELETED: Final = EventType.DELETED


class _Stored(NamedTuple):
    """A znode's ACL and ACL version.

    `czxid` is stored only because the snapshot format includes that field.
    """

    czxid: int
    version: int
    acl: Acl


def digest_of(credentials: bytes, algorithm: str = "sha1") -> str:
    """Return the ACL ID that the "digest" scheme derives from `user:password` credentials.

    >>> digest_of(b"super:secret")
    'super:lK75jTNcA+U9vtVEw5vB51mj/w4='
    """
    user = credentials.partition(b":")[0].decode(errors="replace")
    return f"{user}:{base64.b64encode(hashlib.new(algorithm, credentials).digest()).decode()}"


def checked(acl: Acl, identities: Identities, path: str) -> Acl:
    """Validate an ACL that a client sent, and return the ACL to store.

    Each entry with the scheme "auth" is replaced by the client's authenticated identities.

    Raises:
        ZookeeperError: The ACL is empty or malformed, uses an unsupported scheme, or has an "auth"
            entry although the client has no authenticated identity.
    """
    if acl is OPEN:
        return acl
    entries: dict[Entry, None] = {}
    for entry in acl:
        if entry.scheme == "auth":
            known = [each for each in identities if each[0] in AUTHENTICATED]
            entries.update(dict.fromkeys(Entry(entry.permissions, *each) for each in known))
            if not known:
                raise ZookeeperError(Code.INVALID_ACL, path)
        elif is_valid(entry):
            entries[entry] = None
        else:
            raise ZookeeperError(Code.INVALID_ACL, path)
    if not entries:
        raise ZookeeperError(Code.INVALID_ACL, path)
    return tuple(entries)


def is_valid(entry: Entry) -> bool:
    """Return whether an ACL entry has a supported scheme and a well-formed ID."""
    match entry.scheme:
        case "world":
            return entry.id == "anyone"
        case "digest":
            return entry.id.count(":") == 1
        case "ip":
            try:
                return bool(ip_network(entry.id, strict=False))
            except ValueError:
                return False
        case "x509":
            return bool(entry.id)
    return False


def allows(acl: Iterable[Entry], permission: int, identities: Identities) -> bool:
    """Return whether `acl` grants `permission` to a client with `identities`.

    `permission` is a bit mask. If several bits are set, any one of those permissions is enough.
    """
    return SUPER in identities or any(
        entry.permissions & permission and _matches(entry, identities) for entry in acl
    )


def _matches(entry: Entry, identities: Identities) -> bool:
    if (entry.scheme, entry.id) == _ANYBODY or (entry.scheme, entry.id) in identities:
        return True
    if entry.scheme == "x509":
        return (FORMER_X509, entry.id) in identities
    if entry.scheme != "ip" or not is_valid(entry):
        return False
    network = ip_network(entry.id, strict=False)
    return any(ip_address(name) in network for scheme, name in identities if scheme == "ip")


class AccessLists:
    """The ACLs of all znodes; a znode without a stored ACL is open to everyone.

    Attributes:
        pending: The ACLs of the nodes that the current transaction creates, in order.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._stored: dict[str, _Stored] = {}
        self.pending: deque[Acl] = deque()

    # --- queries

    def of(self, path: str, stat: Stat) -> tuple[Acl, Stat]:
        """Return a node's ACL, and `stat` with `aversion` set to the ACL's version."""
        stored = self._stored.get(path)
        if stored is None:
            return OPEN, stat
        return stored.acl, evolve(stat, aversion=stored.version)

    def is_default(self, path: str) -> bool:
        """Return whether the znode at `path` has the default ACL state, or does not exist.

        The default is the open ACL (`world:anyone` with all permissions) and an `aversion` of 0.
        """
        return path not in self._stored

    def version(self, path: str) -> int:
        """Return the ACL version (`aversion`) of the znode at `path`; 0 if the znode is absent."""
        stored = self._stored.get(path)
        return 0 if stored is None else stored.version

    def require(self, permission: int, path: str, identities: Identities) -> None:
        """Raise NoAuth if the ACL of the node at `path` does not grant `permission`.

        A node that does not exist passes the check.
        """
        stored = self._stored.get(path)
        if stored is not None and not allows(stored.acl, permission, identities):
            raise ZookeeperError(Code.NO_AUTH, path)

    # --- changes

    def set(self, path: str, acl: Acl, version: int, identities: Identities) -> Stat:
        """Replace a node's ACL at a client's request, and return the node's stat.

        Raises:
            ZookeeperError: `acl` is invalid, the node does not exist, the client lacks the ADMIN
                permission, or `version` does not match the ACL's version.
        """
        new = checked(acl, identities, path)
        node = read_node(self._store, path)
        if node is None:
            raise ZookeeperError(Code.NO_NODE, path)
        self.require(ADMIN, path, identities)
        current = self.version(path)
        if version not in {ANY_VERSION, current}:
            raise ZookeeperError(Code.BAD_VERSION, path)
        self.assign(path, node.stat.czxid, new, current + 1)
        return evolve(node.stat, aversion=current + 1)

    def assign(self, path: str, czxid: int, acl: Acl, version: int = 0) -> None:
        """Set the ACL of an existing znode, without checking permissions or validating the ACL."""
        if acl != OPEN or version:
            self._stored[path] = _Stored(czxid, version, acl)
        else:
            self._stored.pop(path, None)

    def on_event(self, event: WatchedEvent) -> Acl | None:
        """Update the stored ACLs if `event` reports that a node was created or deleted.

        Return the stored ACL of the node at `event.path`; for a deletion, return the removed ACL.
        Return None if there is no such ACL, which means that the node is open to everyone.
        """
        if event.type is _DELETED:
            stored = self._stored.pop(event.path, None)
        else:
            if event.type is _CREATED and self.pending:
                self.assign(event.path, self._store.applied_index, self.pending.popleft())
            stored = self._stored.get(event.path)
        return None if stored is None else stored.acl

    # --- snapshots

    def export(self) -> bytes:
        """Serialise all ACLs for a snapshot."""
        return complete(self.exporting())

    def exporting(self) -> Steps[bytes]:
        """Like `export`, but in steps. Changes after this call do not affect the result."""
        return _packing(self._stored.copy())

    def restore(self, data: bytes) -> None:
        """Replace all ACLs with the ACLs in `data`, which an earlier call of `export` returned."""
        complete(self.restoring(data))

    def restoring(self, data: bytes) -> Steps[None]:
        """Like `restore`, but in steps."""
        rows = msgpack.Unpacker(use_list=False, max_buffer_size=len(data))
        rows.feed(data)
        self._stored, shared = {}, lru_cache(lambda it: tuple(starmap(Entry, it)))
        for count in range(1, rows.read_array_header() + 1):
            path, czxid, version, entries = rows.unpack()
            self._stored[path] = _Stored(czxid, version, shared(entries))
            if not count % _ROWS_MAX:
                yield


def _packing(stored: dict[str, _Stored]) -> Steps[bytes]:
    packer = msgpack.Packer()
    parts = [packer.pack_array_header(len(stored))]
    for count, path in enumerate(sorted(stored), 1):
        czxid, version, acl = stored[path]
        entries = [(each.permissions, each.scheme, each.id) for each in acl]
        parts.append(packer.pack((path, czxid, version, entries)))
        if not count % _ROWS_MAX:
            yield
    return b"".join(parts)


class Permits:
    """Checks the permissions for a transaction's requests, in order.

    Each check takes into account the znodes that earlier requests created or deleted.

    Args:
        lists: The ACLs of the existing znodes.
        identities: The client's identities.
        changes: The requests.
        allows_ttl: Whether znodes with a time to live may be created.
        is_current: True to use the current rules. False to replay a log entry with the older rules
            of state format version 1. The older rules allow system znodes to be deleted. Also, if
            the transaction creates a sequential znode, the older rules record the requested path
            (`/a-`) instead of the actual path (`/a-0000000001`).

    Attributes:
        aversions: For each checked request, the ACL version of the znode that the request targets.
    """

    def __init__(
        self,
        lists: AccessLists,
        identities: Identities,
        changes: Sequence[Change],
        *,
        allows_ttl: bool,
        is_current: bool,
    ) -> None:
        self._lists = lists
        self._identities = identities
        self._changes = changes
        self._is_current = is_current
        self._allows_ttl = allows_ttl
        # The ACLs of nodes that earlier requests created; None for nodes that they deleted.
        self._new: dict[str, Acl | None] = {}
        self.aversions: list[int] = []

    def __call__(self, request: Request) -> None:
        """Raise `ZookeeperError` if `request` is not permitted.

        Call this method for each request of a transaction, in order.
        """
        path = request.path
        parent = parent_of(path) if path.startswith("/") else path
        if isinstance(request, CreateRequest):
            if request.mode.has_ttl and not self._allows_ttl:
                raise ZookeeperError(Code.UNIMPLEMENTED)
            acl = checked(self._changes[len(self.aversions)].acl, self._identities, path)
            self._require(CREATE, parent)
            self._lists.pending.append(acl)
            if not self._is_current:
                self._new[path] = acl
        elif isinstance(request, DeleteRequest):
            if self._is_current and path in SYSTEM_NODES:
                raise ZookeeperError(Code.BAD_ARGUMENTS, path)
            self._require(DELETE, parent)
            self._new[path] = None
        else:
            self._require(WRITE if isinstance(request, SetDataRequest) else READ, path)
        self.aversions.append(0 if path in self._new else self._lists.version(path))

    def on_result(self, result: Result) -> None:
        """After a create operation, record the new znode's ACL under the path in `result`.

        For a sequential znode, that path includes the sequence number.
        """
        if self._is_current and isinstance(result, CreateResult):
            self._new[result.path] = self._lists.pending[-1]

    def _require(self, permission: int, path: str) -> None:
        if path not in self._new:
            self._lists.require(permission, path, self._identities)
        elif (acl := self._new[path]) and not allows(acl, permission, self._identities):
            raise ZookeeperError(Code.NO_AUTH, path)
