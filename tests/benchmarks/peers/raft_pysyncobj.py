"""Run the workload of `bench_statemachine` on PySyncObj, passing messages as objects.

Only the transport is replaced. PySyncObj's 100 ms append timer is forced to expire before each
leader tick, because the timer would otherwise determine the result. Servers tick only as often as
necessary for all three to apply every entry.
"""

from __future__ import annotations

import statistics
import time
from collections import deque
from typing import Any, ClassVar

from pysyncobj import SyncObj, SyncObjConf, replicated  # type: ignore[import-not-found, unused-ignore]
from pysyncobj.node import Node  # type: ignore[import-not-found, unused-ignore]
from pysyncobj.transport import Transport  # type: ignore[import-not-found, unused-ignore]

NAMES = ("n1", "n2", "n3")


class Loopback(Transport):  # type: ignore[misc]
    """A transport that puts the messages of all servers into one in-process queue."""

    network: ClassVar[deque[tuple[str, Node, Any]]] = deque()
    servers: ClassVar[dict[str, Loopback]] = {}

    def __init__(self, server: Any, own: Node, others: Any) -> None:
        super().__init__(server, own, others)
        self.own = own
        Loopback.servers[own.id] = self

    def tryGetReady(self) -> None:  # noqa: N802  # the peer's name
        """There is nothing to wait for."""

    @property
    def ready(self) -> bool:
        """Whether the transport is ready, which is always true."""
        return True

    def waitReady(self) -> None:  # noqa: N802  # the peer's name
        """There is nothing to wait for."""

    def send(self, node: Node, message: Any) -> bool:
        """Queue a message."""
        Loopback.network.append((node.id, self.own, message))
        return True

    def destroy(self) -> None:
        """There is nothing to close."""


class Counter(SyncObj):  # type: ignore[misc]
    """A state machine that counts applied commands."""

    def __init__(self, own: str) -> None:
        config = SyncObjConf(
            autoTick=False,
            commandsQueueSize=1_000_000,
            raftMinTimeout=0.31,
            raftMaxTimeout=0.5,
            dynamicMembershipChange=False,
        )
        others = [Node(name) for name in NAMES if name != own]
        super().__init__(Node(own), others, config, nodeClass=Node, transportClass=Loopback)
        self.applied = 0

    @replicated  # type: ignore[untyped-decorator]
    def apply(self, payload: bytes) -> None:
        """Apply one command."""
        self.applied += 1


class Cluster:
    """Three servers that tick only when a method of this class ticks them."""

    def __init__(self) -> None:
        Loopback.network.clear()
        Loopback.servers.clear()
        self.servers = {name: Counter(name) for name in NAMES}
        for name, transport in Loopback.servers.items():
            for other in NAMES:
                if other != name:
                    transport._onNodeConnected(Node(other))  # normally the transport's job
        limit = time.monotonic() + 5
        while self.leader is None and time.monotonic() < limit:
            self.tick()

    @property
    def leader(self) -> Counter | None:
        """The leader, or None if no leader is ready."""
        for server in self.servers.values():
            status = server._isLeader()  # PySyncObj has no public equivalent
            if status and server.isReady():
                return server
        return None

    def tick(self) -> None:
        """Tick every server once, and deliver messages until none remain."""
        for server in self.servers.values():
            server._SyncObj__newAppendEntriesTime = 0
            server.doTick(0.0)
            self.deliver()

    def deliver(self) -> None:
        """Deliver messages, oldest first."""
        network = Loopback.network
        while network:
            to, source, message = network.popleft()
            Loopback.servers[to]._onMessageReceived(source, message)

    def commit(self, payloads: list[bytes]) -> None:
        """Propose a batch, and run until all servers have applied it."""
        leader = self.leader
        assert leader is not None
        wanted = leader.applied + len(payloads)
        for payload in payloads:
            leader.apply(payload)
        followers = [server for server in self.servers.values() if server is not leader]
        # The first leader tick sends the entries, the second sends the commit index, and the
        # followers' ticks apply the entries.
        while any(server.applied < wanted for server in self.servers.values()):
            for _ in range(2):
                leader._SyncObj__newAppendEntriesTime = 0
                leader.doTick(0.0)
                self.deliver()
            for server in followers:
                server.doTick(0.0)


def measure(batch: int, repeats: int = 7) -> float:
    """Return entries per second, the median of several runs."""
    cluster = Cluster()
    rounds = max(1, 2_000 // batch)
    found = []
    for _ in range(repeats):
        work = [[bytes(16)] * batch for _ in range(rounds)]
        begun = time.process_time()
        for payloads in work:
            cluster.commit(payloads)
        found.append(rounds * batch / (time.process_time() - begun))
    return statistics.median(found)
