"""`FrontendNode`: the node of a server that implements the etcd or ZooKeeper protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from itertools import compress
from typing import Any, Final, TypeVar, cast

from memberlist import PingCompleted, PingFailed
from raft import Raft, Role
from raft.discovery.roster import keeps_quorum
from raft.statemachine import ReplicatedStateMachine
from shoal.errors import NotRunning, Refused
from shoal.runtime.net.turns import loop_turns
from shoal.runtime.node.client.local import Pending
from shoal.runtime.node.client.pending import Decode, plain
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.embedded import EmbeddedNode
from shoal.runtime.node.platform import InlinePlatform
from shoal.runtime.node.readable import until_readable
from shoal.runtime.node.server.metrics import Timings
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.batches import Batching
from shoal.runtime.servers.common.replica import FrontendReplica

#: Seconds to wait for all initial servers to appear. After this time, a majority of the initial
#: servers may bootstrap a new cluster. The delay also lets servers with empty disks find a server
#: that still has the data.
BOOTSTRAP_DELAY: Final = 5.0

#: The number of unacknowledged pings after which a server is considered unreachable.
PROBES: Final = 3

T = TypeVar("T")


class FrontendNode(EmbeddedNode):
    """The Shoal node that runs gossip and Raft for an etcd or ZooKeeper server.

    Attributes:
        copy: The local replica of the server's data, which may be out of date.
        on_change: Called after the replica has applied a batch of log entries, and before the node
            sends the responses for those entries.
        on_failure: Called when the node has stopped unexpectedly, for example after a disk error.
    """

    replica = FrontendReplica
    majority_after: float | None = BOOTSTRAP_DELAY
    copy: FrontendReplica

    on_change: Callable[[], None] | None = None
    on_failure: Callable[[NotRunning], None] | None = None
    _store: ReplicatedStore  # kept for requests that arrive during shutdown

    def __init__(self, name: str, **arguments: Any) -> None:
        super().__init__(name, platform=InlinePlatform(), **arguments)

    def on_created(self, machine: NodeMachine) -> None:
        """Start observing the replica."""
        assert machine.store is not None, "a server requires a directory"
        self._store = machine.store
        self.copy = cast("FrontendReplica", machine.store.replica)
        self.copy.changed = self._copy_changed
        self._moved: asyncio.Event | None = None  # exists only while `until` is waiting
        self._will_report = False
        self._probes: dict[int, asyncio.Future[bool]] = {}

    def on_failed(self, reason: NotRunning) -> None:
        """Call `on_failure`."""
        if self.on_failure is not None:
            self.on_failure(reason)

    def _copy_changed(self) -> None:
        if not self._will_report:
            self._will_report = self.defer(partial(self.copy.read_gate.run, self._report_change))

    def _report_change(self) -> None:
        self._will_report = False
        if self._moved is not None:
            self._moved.set()
            self._moved = None
        if self.on_change is not None:
            self.on_change()

    @property
    def raft(self) -> Raft:
        """This server's Raft instance. Callers may only read its state."""
        return self._store.raft

    @property
    def state_machine(self) -> ReplicatedStateMachine:
        """This server's state machine, which has the record of versions and digests."""
        return self._store.machine

    @property
    def problem(self) -> str:
        return self._store.machine.problem

    @property
    def leads(self) -> bool:
        """Whether this server is the leader."""
        return self.raft.role is Role.LEADER

    @property
    def timings(self) -> Timings:
        """The latencies of this server's disk syncs, writes and elections."""
        if (timings := super().timings) is None:
            raise NotRunning("the node has stopped")
        return timings

    def force_leave(self, name: str) -> None:
        """Mark the failed server `name` as `left` in gossip; do nothing if the server is alive."""
        known = [each for each in self.machine.servers.values() if each.name == name]
        if known and not known[0].is_alive:
            self.core.call(self.machine.force_leave, name)

    async def can_remove(self, raft_id: str) -> bool:
        """Return whether a quorum of voters would be reachable after the removal of `raft_id`.

        The result is always true if `raft_id` is not a voter. Any server can run this check. The
        other voters are probed during the call, because gossip needs several seconds to detect a
        failure.
        """
        voters, servers = self.raft.configuration.voters, self.machine.servers
        if raft_id not in voters:
            return True
        others = [id_ for id_ in voters if id_ in servers and id_ not in {raft_id, self.raft.id}]
        responses = await asyncio.gather(*(self._responds(servers[id_].name) for id_ in others))
        return keeps_quorum(voters, {self.raft.id, *compress(others, responses)}, without=raft_id)

    async def _responds(self, name: str) -> bool:
        for _ in range(PROBES):
            try:
                number = self.core.call(self.machine.probe, name)
            except Refused:  # gossip already considers the member dead
                return False
            self._probes[number] = response = asyncio.get_running_loop().create_future()
            if await response:
                return True
        return False

    def on_output(self, output: object) -> bool:
        """Record the results of the probes of `can_remove`."""
        if isinstance(output, (PingCompleted, PingFailed)) and output.ping in self._probes:
            response = self._probes.pop(output.ping)
            if not response.done():
                response.set_result(isinstance(output, PingCompleted))
        return False

    async def transfer(self, raft_id: str) -> None:
        """Start a leadership transfer to `raft_id`; wait until this server has stepped down."""
        self._store.transfer(raft_id, asyncio.get_running_loop().time())
        self.core.running_server().service.schedule_flush()
        await self.wait_until(lambda: not self.leads)

    def begin_write(
        self,
        request: bytes,
        read: Decode[T],
        source: Hashable = None,
        batching: Batching = Batching.NEVER,
    ) -> Pending[T]:
        """Start a write, which is replicated and applied at most once.

        Args:
            request: The encoded write request.
            read: A function that decodes the outcome of the write. The function receives the
                encoded response, or the exception if the write fails after it has started (see
                `StoreClient.write`). The function's return value becomes the result of the returned
                `Pending`, a future-like object.
            source: Whose share of the write capacity the write uses; None for the server's own.
            batching: The positions that the write may have in a batch.
        """
        client = self.core.running_server().local_client
        return client.write(request, read, None, source, batching)

    def begin_read(self, request: bytes, read: Decode[T]) -> Awaitable[T]:
        """Start a linearizable read.

        `read` is a decoder, which is called with the encoded response or with an error. The
        returned awaitable resolves to the decoder's return value.
        """
        return self.core.running_server().local_client.read(request, read)

    async def send_write(self, request: bytes) -> bytes:
        """Apply a write at most once; raise the same exceptions as `StoreClient.write`."""
        return await self.begin_write(request, plain)

    async def send_read(self, request: bytes) -> bytes:
        """Send the encoded `request` to the servers as a linearizable read; return the response."""
        return await self.begin_read(request, plain)

    async def catch_up(self) -> None:
        """Wait until the local replica has applied every write acknowledged before the call."""
        # Another server may respond if this server currently has no known leader.
        index = int.from_bytes(await self.send_read(b""), "big")
        await self.until(lambda: self.copy.index >= index)
        await until_readable(self.copy)

    async def in_turn(self, source: Hashable, read: Callable[[], T]) -> T:
        """Call `read` when it is the turn of `source`, and no large deletion is in progress."""
        turns, gate = loop_turns(), self.copy.read_gate
        while not (found := await turns.call(source, lambda: (read(),) if gate.is_open else ())):
            await until_readable(self.copy)
        return found[0]

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until the predicate `holds` is true, rechecking when the local replica changes."""
        while not holds():
            self._moved = self._moved or asyncio.Event()
            await self._moved.wait()
