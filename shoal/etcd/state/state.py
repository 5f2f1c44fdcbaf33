"""The state that is replicated to all servers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

import msgpack

from kvstore.dialects.etcd import CONFIG, Etcd
from kvstore.store import Store
from shoal.etcd.state.records import Records
from shoal.etcd.state.usage import Usage
from shoal.etcd.state.users import Users

#: The kinds of alarms, as etcd numbers them.
NOSPACE: Final = 1
CORRUPT: Final = 2


class Attributes(NamedTuple):
    """The attributes that a server announces.

    Attributes:
        name: The server's name.
        client_urls: The server's client URLs, separated by commas.
        peer_urls: The server's peer URLs, separated by commas.
        level: The server's feature level.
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
        attributes: Each server's last announced attributes, by member ID.
        awaited: The member IDs of servers that were added and have not joined yet.
        numbers: The member IDs that were reserved for servers before they joined, by Raft
            ID.
        learners: The member IDs of servers that are non-voters until an operator promotes
            them.
        removed: The member IDs of servers that must not rejoin.
        alarms: The active alarms, each as a member ID and an alarm type.
        downgrade: The downgrade target version; "" for none.
        incoming: While a snapshot is being imported, the parts of the snapshot that have arrived so
            far.
        records: A cache of recently read keys, encoded for clients.
        usage: The size of the database.
        checksum: A pair of the last revision for which a leader published a checksum, and that
            checksum. Snapshots do not contain this attribute.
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
        self.checksum: tuple[int, int] | None = None

    def export(self) -> bytes:
        """Serialise all state except the key-value store; all servers produce the same bytes."""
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
        """Replace the whole state with the result of `export` and with `store`.

        Open watches continue on the new state.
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
        """Replace the keys and leases with those in `store`. Open watches continue."""
        self.records.clear()
        self.etcd.replace_store(store)


#: The result of an operation: the revision, and the response without its header. The response is a
#: message, encoded bytes, or None if the response has only a header.
Outcome: TypeAlias = tuple[int, Any]

#: Runs a request, given the state, the client's message and the timestamp of the log entry.
Operation: TypeAlias = Callable[[State, Any, int], Outcome]

#: Rejects a request that the named user may not make.
Rule: TypeAlias = Callable[[State, str, Any], None]

#: By method name: the message class, the authorisation rule, and the operation.
Operations: TypeAlias = dict[str, tuple[Any, Rule, Operation]]
