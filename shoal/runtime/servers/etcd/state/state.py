"""The state that is replicated to all servers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

import msgpack

from kvstore.dialects.etcd import CONFIG, Etcd
from kvstore.store import Store
from shoal.runtime.servers.etcd.state.records import Records
from shoal.runtime.servers.etcd.state.usage import Usage
from shoal.runtime.servers.etcd.state.users import Users

#: The kinds of alarms, as etcd numbers them.
NOSPACE: Final = 1
CORRUPT: Final = 2


class Attributes(NamedTuple):
    """The attributes that a server announces.

    Attributes:
        name: The server's name.
        client_urls: The server's client URLs, separated by commas.
        peer_urls: The server's peer URLs, separated by commas.
        level: Unused, but part of each stored member.
    """

    name: str = ""
    client_urls: str = ""
    peer_urls: str = ""
    level: int = 0


class State:
    """The replicated state on which requests operate.

    Attributes:
        etcd: The keys and leases.
        users: The users and roles.
        peer_urls: The peer URLs that operators have set, by member ID.
        attributes: The name, URLs and feature level that each server last announced, by member ID.
        awaited: The member IDs of servers that were added and have not joined yet.
        numbers: Maps Raft server IDs to etcd member IDs. A server is listed only if `member add`
            reserved its member ID before the server joined.
        learners: The member IDs of servers that remain non-voters until an operator promotes them.
        removed: The member IDs of servers that must not rejoin.
        alarms: The active alarms, each as a member ID and an alarm type.
        downgrade: The downgrade target version; "" for none.
        incoming: While a snapshot is being imported, the parts of the snapshot that have arrived so
            far.
        records: A cache of recently read keys, encoded for clients.
        usage: Tracks the database size in bytes, for the storage quota.
    """

    def __init__(self) -> None:
        self.etcd = Etcd(Store(CONFIG))
        self.users = Users()
        self.peer_urls: dict[int, tuple[str, ...]] = {}
        self.attributes: dict[int, Attributes] = {}
        self.awaited: set[int] = set()
        self.numbers: dict[str, int] = {}
        self.learners: set[int] = set()
        self.removed: set[int] = set()
        self.alarms: set[tuple[int, int]] = set()
        self.downgrade = ""
        self.incoming = bytearray()
        self.records = Records()
        self.usage = Usage(self.etcd)

    def export(self) -> bytes:
        """Serialise the replicated state, without the key-value store.

        Servers that have applied the same log entries produce the same bytes.
        """
        parts = {
            "users": self.users.export(),
            "peer_urls": sorted(self.peer_urls.items()),
            "attributes": sorted(self.attributes.items()),
            "awaited": sorted(self.awaited),
            "numbers": sorted(self.numbers.items()),
            "learners": sorted(self.learners),
            "removed": sorted(self.removed),
            "alarms": sorted(self.alarms),
            "downgrade": self.downgrade,
            "incoming": bytes(self.incoming),
        }
        return bytes(msgpack.packb(parts))

    def restore(self, exported: bytes, store: Store) -> None:
        """Replace the state: keys and leases come from `store`, and the rest from `exported`.

        `exported` is a result of `export`. Open watches continue on the new state.
        """
        parts = msgpack.unpackb(exported)
        self.users = Users.restore(parts["users"])
        self.peer_urls = {id_: tuple(urls) for id_, urls in parts["peer_urls"]}
        self.attributes = {id_: Attributes(*each) for id_, each in parts.get("attributes", ())}
        self.awaited = set(parts.get("awaited", ()))  # absent from snapshots that predate learners
        self.numbers = dict(parts.get("numbers", ()))
        self.learners = set(parts.get("learners", ()))
        self.removed = set(parts["removed"])
        self.alarms = {(member, kind) for member, kind in parts["alarms"]}
        self.downgrade = parts.get("downgrade", "")
        self.incoming = bytearray(parts["incoming"])
        self.restore_store(store)

    def restore_store(self, store: Store) -> None:
        """Replace the keys and leases with the keys and leases in `store`.

        Each open watch resumes on the new store, after the last revision that the watch reported.
        """
        self.records.clear()
        self.etcd.replace_store(store)


#: The result of an operation: the revision, and the response without its header. The response is a
#: message, encoded bytes, the `Steps` that encode it, or None if it has only a header.
Outcome: TypeAlias = tuple[int, Any]

#: A function that runs a request. The arguments are the state, the client's protobuf message and
#: a time in milliseconds: the log entry's timestamp for a write, or the store's clock for a read.
Operation: TypeAlias = Callable[[State, Any, int], Outcome]

#: An authorisation check. The arguments are the state, a user name and the client's protobuf
#: message. The function raises `EtcdError` if the user lacks permission for the request.
Rule: TypeAlias = Callable[[State, str, Any], None]

#: Maps a method name to the request's protobuf class, its authorisation check, and the function
#: that runs the request.
Operations: TypeAlias = dict[str, tuple[Any, Rule, Operation]]
