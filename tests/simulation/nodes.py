"""Whole nodes in virtual time: gossip, Raft and the store, on disks that lose data.

This module simulates what `StoreServer` provides in production: links between servers, and disks.
`memberlist.testing` runs the state machines; all protocol logic is production code.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from random import Random
from typing import Any

from memberlist import Config
from memberlist.testing import Birth, Cluster
from raft import Config as RaftConfig
from raft import EntriesCommitted, Message, Persist, SendMessage
from raft.discovery.bootstrap import BootstrapState
from raft.testing import Disk
from serfevents import Config as EventsConfig
from shoal.runtime.node.cluster.machine import NodeMachine, ServerOptions
from shoal.runtime.node.cluster.outputs import SaveBootstrapState
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.responses import Answered

RAFT = RaftConfig(election_timeout=0.5, heartbeat_interval=0.05, trailing_entries=20)

#: Least and greatest seconds that a sync takes.
SYNC = (0.001, 0.02)


class SimulatedNode(NodeMachine):
    """A node that receives each message with the sender's cluster name, as over a real link."""

    def deliver(self, server: str, cluster: str, message: Message, now: float) -> None:
        """Receive a message if the node admits its sender and cluster."""
        if self.admit(server, cluster, now):
            self.receive(message, now)


class Nodes:
    """Several nodes, and the disks that outlive them.

    Attributes:
        cluster: The simulator: its clock, its faults.
        on_answer: Called with each response of a node's store.
        options: Further fields of each node's `ServerOptions`.
        log: What was committed at each index, by cluster: the same at every node.
    """

    def __init__(
        self, seed: int, *, compact_every: int = 50, replica: type[Replica] = Replica
    ) -> None:
        self._replica = replica
        self.rng = Random(seed)
        self.cluster = Cluster(
            self._make,
            seed=seed,
            config=Config.local(app_versions=(2, 5, 5)),
            view=lambda machine: machine.membership,
            on_event=self._on_event,
            trace=False,
            check_every=20,
        )
        self.disks: dict[str, Disk] = {}
        self.memories: dict[str, BootstrapState] = {}
        self.expects: dict[str, int] = {}
        self.on_answer: Callable[[str, Answered], None] = lambda *_: None
        self.options: dict[str, Any] = {}
        self.log: dict[tuple[str, int], tuple[int, bytes]] = {}
        self._compact_every = compact_every
        self._disks_made = 0
        self._lives: dict[str, int] = {}
        self._used: set[str] = set()  # whose disk was used before
        self._is_writing: set[str] = set()

    # --- nodes

    def start(self, name: str, expect: int, *seeds: str) -> None:
        """Start a server with an empty disk, and join it to the seeds."""
        self._empty_disk(name)
        self.expects[name] = expect
        self.cluster.add(name)
        self.join(name, *seeds)

    def _empty_disk(self, name: str) -> None:
        self._used.discard(name)
        self._disks_made += 1
        self.disks[name] = Disk(trailing=10)
        self.memories[name] = BootstrapState(f"{name}.{self._disks_made}")

    def join(self, name: str, *seeds: str) -> None:
        """Join a node to the seeds that are running."""
        running = [seed for seed in seeds if seed in self.cluster.machines and seed != name]
        if running:
            self.cluster.join(name, *running)

    def crash(self, name: str) -> None:
        """Cut a node's power."""
        self.disks[name].crash(self.rng)
        self._is_writing.discard(name)
        self.cluster.crash(name)

    def restart(self, name: str, *seeds: str) -> None:
        """Start a node that crashed, from its disk."""
        self._used.add(name)
        self.cluster.restart(name, remembered=True)
        self.join(name, *seeds)

    def copy_disk(self, name: str, copy: str, *seeds: str) -> None:
        """Start another server on a copy of a node's disk."""
        self.disks[copy] = deepcopy(self.disks[name])
        self.disks[copy].crash(self.rng)
        self.memories[copy], self.expects[copy] = self.memories[name], 0
        self._used.add(copy)
        self.cluster.add(copy)
        self.join(copy, *seeds)

    def lose_disk(self, name: str, *seeds: str) -> None:
        """Start a node under its name with an empty disk, crashing it if it runs."""
        self._is_writing.discard(name)
        self._empty_disk(name)
        self.cluster.restart(name)
        self.join(name, *seeds)

    def node(self, name: str) -> SimulatedNode:
        """Return a running node."""
        machine = self.cluster.machine(name)
        assert isinstance(machine, SimulatedNode)
        return machine

    @property
    def running(self) -> list[str]:
        """The names of all running nodes."""
        return sorted(self.cluster.machines)

    def leader(self) -> str | None:
        """Return the running leader that a quorum follows, if there is one."""
        found = []
        for name in self.running:
            store = self.node(name).store
            if store is not None and store.raft.leader == store.raft.id:
                found.append((store.raft.term, name))
        return max(found)[1] if found else None

    def ask(self, name: str, method: str, data: bytes, note: Callable[[int], None]) -> None:
        """Submit a request to a node's store; `on_answer` gets the response (see `note`)."""
        machine = self.node(name)
        assert machine.store is not None
        note(getattr(machine.store, method)(data, self.cluster.now))
        self.cluster.pump(name)

    def life(self, name: str) -> int:
        """Return a number that identifies the node's current run, or 0 if the node is down."""
        return self._lives[name] if name in self.cluster.machines else 0

    # --- what the service does

    def _make(self, birth: Birth) -> SimulatedNode:
        name = birth.name
        self._lives[name] = self._lives.get(name, 0) + 1
        return SimulatedNode(
            name,
            birth.address,
            birth.config,
            EventsConfig(),
            rng=birth.rng,
            now=birth.now,
            incarnation=birth.incarnation,
            keeping=ServerOptions(
                memory=self.memories[name],
                port=8300,
                expect=self.expects[name],
                config=RAFT,
                stored=self.disks[name].stored(),
                compact_every=self._compact_every,
                replica=self._replica,
                looks=name in self._used,
                **self.options,
            ),
        )

    def _on_event(self, name: str, event: Any) -> None:
        match event:
            case SendMessage(to=to, message=message):
                machine = self.node(name)
                if (known := machine.servers.get(to)) is not None:
                    args = (message.source, machine.cluster, message)
                    self.cluster.send(name, known.name, "deliver", args)
            case Persist():
                self.disks[name].write(event)
                if name not in self._is_writing:
                    self._begin_sync(name)
            case SaveBootstrapState():
                at = self.cluster.now + self.rng.uniform(*SYNC)
                self.cluster.at(at, self._remembered, name, self._lives[name], event)
            case Answered():
                self.on_answer(name, event)
            case EntriesCommitted():
                self._committed(name, event)

    def _begin_sync(self, name: str) -> None:
        self._is_writing.add(name)
        count = len(self.disks[name].pending)
        at = self.cluster.now + self.rng.uniform(*SYNC)
        self.cluster.at(at, self._synced, name, self._lives[name], count)

    def _synced(self, name: str, life: int, count: int) -> None:
        if self._lives[name] != life or name not in self.cluster.machines:
            return
        disk = self.disks[name]
        seq = disk.sync(count)
        self._is_writing.discard(name)
        if disk.pending:
            self._begin_sync(name)
        self.cluster.give(name, "persisted", (seq,))

    def _remembered(self, name: str, life: int, event: SaveBootstrapState) -> None:
        if self._lives[name] == life and name in self.cluster.machines:
            self.memories[name] = event.memory
            self.cluster.give(name, "bootstrap_state_saved", (event.number,))

    def _committed(self, name: str, event: EntriesCommitted) -> None:
        cluster = self.node(name).cluster
        for index, payload in event.commands():
            entry = event.entries.term_at(index), payload
            assert self.log.setdefault((cluster, index), entry) == entry, f"{name} differs: {index}"
