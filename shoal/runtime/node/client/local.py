"""`LocalClient`: the store client of a node that is itself a server."""

from __future__ import annotations

from typing import TypeAlias, TypeVar

from shoal.runtime.node.client.client import StoreClient, data_of
from shoal.runtime.node.client.pending import PendingRequest
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.wire.messages import RequestKind

T = TypeVar("T")

#: The future result of a request; `await` it or add a done callback.
Pending: TypeAlias = PendingRequest[T]


class LocalClient:
    """Adds the local server's knowledge to a `StoreClient`: the leader, and the replica's state.

    Attributes:
        write: Starts a write; see `StoreClient.begin_write`.
        read: Starts a read; see `StoreClient.begin_read`.
    """

    def __init__(self, client: StoreClient, machine: NodeMachine) -> None:
        assert machine.store is not None
        self._client = client
        self._machine = machine
        self._store = store = machine.store
        self._is_over = False
        client.tracker.local_leader = lambda: store.raft.leader
        self.write = client.begin_write
        self.read = client.begin_read

    def can_read_now(self, kind: RequestKind) -> bool:
        """Return whether the local replica can serve this kind of read without waiting."""
        if self._is_over or not self._machine.takes_part or self._store.machine.problem:
            return False
        if not self._store.replica.read_gate.is_open:
            return False
        return kind is RequestKind.STALE or (kind is RequestKind.READ and self._store.is_alone)

    def read_now(self, request: bytes, kind: RequestKind) -> bytes | None:
        """Read the local replica, without side effects; return None unless `can_read_now`."""
        if not self.can_read_now(kind):
            return None
        self._client.check_size(request)
        return data_of(self._store.replica.query(request))

    def end(self) -> None:
        """Stop reading the replica directly, because the local server has stopped."""
        self._is_over = True
