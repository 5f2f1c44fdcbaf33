"""Access lists: who may do what with a node, by whom a client has shown to be.

A list is bound to the creation of its node, so that nothing has to be done when a node goes.

Source: ZooKeeper PrepRequestProcessor.java (checkACL, fixupACL), the AuthenticationProviders.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, TypeAlias

import msgpack
from attrs import evolve, frozen

from kvstore.dialects.zookeeper.nodes import parent_of, read_node
from kvstore.dialects.zookeeper.values import (
    ANY_VERSION,
    Code,
    CreateRequest,
    CreateResult,
    DeleteRequest,
    Request,
    Result,
    SetDataRequest,
    Stat,
    ZookeeperError,
)
from kvstore.store import Store
from shoal.zookeeper.wire.requests import OPEN, Acl, Entry

READ, WRITE, CREATE, DELETE, ADMIN = 1, 2, 4, 8, 16

#: Who a client is: pairs of a scheme and a name there.
Identities: TypeAlias = Sequence[tuple[str, str]]

_ANYBODY: Final = ("world", "anyone")


@frozen
class _Kept:
    """A node's list, and how often it was set."""

    czxid: int
    version: int
    acl: Acl


def digest_of(credentials: bytes) -> str:
    """Return the name of `user:password` in the scheme "digest".

    >>> digest_of(b"super:secret")
    'super:lK75jTNcA+U9vtVEw5vB51mj/w4='
    """
    user = credentials.partition(b":")[0].decode(errors="replace")
    # ZooKeeper's digest scheme.
    return f"{user}:{base64.b64encode(hashlib.sha1(credentials).digest()).decode()}"  # noqa: S324


def checked(acl: Acl, identities: Identities, path: str) -> Acl:
    """Return a new list as it is kept: "auth" stands for all whom the client has shown to be.

    Raises:
        ZookeeperError: It is empty or malformed.
    """
    entries: dict[Entry, None] = {}
    for entry in acl:
        if entry.scheme == "auth":
            known = [each for each in identities if each[0] not in {"ip", "world"}]
            entries.update(dict.fromkeys(Entry(entry.permissions, *each) for each in known))
            if not known:
                raise ZookeeperError(Code.INVALID_ACL, path)
        elif _is_valid(entry):
            entries[entry] = None
        else:
            raise ZookeeperError(Code.INVALID_ACL, path)
    if not entries:
        raise ZookeeperError(Code.INVALID_ACL, path)
    return tuple(entries)


def _is_valid(entry: Entry) -> bool:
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


def _matches(entry: Entry, identities: Identities) -> bool:
    if (entry.scheme, entry.id) == _ANYBODY or (entry.scheme, entry.id) in identities:
        return True
    if entry.scheme != "ip":
        return False
    network = ip_network(entry.id, strict=False)
    addresses = [ip_address(name) for scheme, name in identities if scheme == "ip"]
    return any(address in network for address in addresses)


class AccessLists:
    """The lists of all nodes that not anybody may use."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._kept: dict[str, _Kept] = {}

    # --- questions

    def of(self, path: str, stat: Stat) -> tuple[Acl, Stat]:
        """Return a node's list, and its stat with the version of that."""
        kept = self._kept.get(path)
        if kept is None or kept.czxid != stat.czxid:
            return OPEN, stat
        return kept.acl, evolve(stat, aversion=kept.version)

    def require(self, permission: int, path: str, identities: Identities) -> None:
        """Raise NoAuth if a client may not do something with a node that is there."""
        kept = self._kept.get(path)
        if kept is None:
            return
        entry = self._store.get(path)
        if entry is None or entry.create_revision != kept.czxid:
            return
        if not _allows(kept.acl, permission, identities):
            raise ZookeeperError(Code.NO_AUTH, path)

    # --- changes

    def set(self, path: str, acl: Acl, version: int, identities: Identities) -> Stat:
        """Replace a node's list, and return its stat.

        Raises:
            ZookeeperError: NoNode, NoAuth, InvalidACL, BadVersion.
        """
        node = read_node(self._store, path)
        if node is None:
            raise ZookeeperError(Code.NO_NODE, path)
        self.require(ADMIN, path, identities)
        new = checked(acl, identities, path)
        _, stat = self.of(path, node.stat)
        if version not in {ANY_VERSION, stat.aversion}:
            raise ZookeeperError(Code.BAD_VERSION, path)
        self._kept[path] = _Kept(stat.czxid, stat.aversion + 1, new)
        return evolve(stat, aversion=stat.aversion + 1)

    def created(self, path: str, czxid: int, acl: Acl) -> None:
        """Note the list of a new node."""
        if acl != OPEN:
            self._kept[path] = _Kept(czxid, 0, acl)

    # --- snapshots

    def export(self) -> bytes:
        """Return the lists of all nodes that are there."""
        rows = [
            (path, kept.czxid, kept.version, [(e.permissions, e.scheme, e.id) for e in kept.acl])
            for path, kept in sorted(self._kept.items())
            if (entry := self._store.get(path)) and entry.create_revision == kept.czxid
        ]
        return bytes(msgpack.packb(rows))

    def restore(self, data: bytes) -> None:
        """Replace all lists by what `export` returned."""
        self._kept = {
            path: _Kept(czxid, version, tuple(Entry(*entry) for entry in entries))
            for path, czxid, version, entries in msgpack.unpackb(data, use_list=False)
        }


def _allows(acl: Iterable[Entry], permission: int, identities: Identities) -> bool:
    return any(entry.permissions & permission and _matches(entry, identities) for entry in acl)


class Permits:
    """Whether a client may do each of some requests, which are run one after the other.

    Args:
        lists: The lists of the nodes that are there.
        identities: Who the client is.
        acls: The lists for the nodes that each of the requests creates.
    """

    def __init__(self, lists: AccessLists, identities: Identities, acls: Sequence[Acl]) -> None:
        self._lists = lists
        self._identities = identities
        self._acls = list(acls)
        self._count = 0
        # The lists of nodes that the requests before have created, or None where there was one.
        self._new: dict[str, Acl | None] = {}

    def __call__(self, request: Request) -> None:
        """Raise NoAuth or InvalidACL if the next request must not be done."""
        path = request.path
        parent = parent_of(path) if path.startswith("/") else path
        if isinstance(request, CreateRequest):
            acl = checked(self._acls[self._count], self._identities, path)
            self._require(CREATE, parent)
            self._acls[self._count] = self._new[path] = acl
        elif isinstance(request, DeleteRequest):
            self._require(DELETE, parent)
            self._new[path] = None
        else:
            self._require(WRITE if isinstance(request, SetDataRequest) else READ, path)
        self._count += 1

    def _require(self, permission: int, path: str) -> None:
        if path not in self._new:
            self._lists.require(permission, path, self._identities)
        elif (acl := self._new[path]) and not _allows(acl, permission, self._identities):
            raise ZookeeperError(Code.NO_AUTH, path)

    def keep(self, results: Sequence[Result]) -> None:
        """Note the lists of the nodes that were created, now that all is done."""
        for acl, result in zip(self._acls, results, strict=True):
            if isinstance(result, CreateResult):
                self._lists.created(result.path, result.stat.czxid, acl)
