"""A simulated Raft cluster in virtual time, whose invariants are checked after every step.

This module simulates the processes, network, disks and clocks of a cluster, and their faults.
`raft.testing.chaos` chooses faults at random.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from random import Random
from typing import Any

from attrs import evolve

from raft.arguments import check_type
from raft.callbacks import check_not_coroutine
from raft.codec import decode, encode
from raft.config import Config
from raft.entries import LogId
from raft.errors import CampaignRefused, TransferRefused
from raft.membership.changes import Change, SingleChange
from raft.membership.configuration import Configuration
from raft.outputs import (
    ConfigurationChanged,
    EntriesCommitted,
    Persist,
    ProposalsLost,
    ReadFailed,
    ReadReady,
    Role,
    SendMessage,
    SnapshotChunkRequested,
    SnapshotInstalled,
)
from raft.raft import Raft
from raft.statemachine.applying.applier import Applier
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.replicated.control import APPLICATION, UNDECLARED
from raft.stored import Snapshot, Stored
from raft.testing.answers import Answers, ask_for_digest, digest_of
from raft.testing.birth_storage import BirthStorage
from raft.testing.describe import describe
from raft.testing.disk import Disk
from raft.testing.host import Application, Birth, Clock, Host, Journal
from raft.testing.invariants import InvariantBroken, Invariants
from raft.testing.network import Network, check_kind, check_span
from raft.testing.observer import Observer, check_final_states, find_part
from raft.testing.service import PowerCut, Prober, Service, build
from raft.testing.simulated_disk import SimulatedDisk
from raft.wal.streaming import SnapshotFiles


def make_raft(birth: Birth) -> Raft:
    """Return a plain `Raft`. This is the default for the `make` argument of `Cluster`."""
    return Raft(birth.name, birth.config, rng=birth.rng, now=birth.now, stored=birth.stored)


def _raft_of(machine: Any) -> Any:
    """Return the `Raft` that a server is or holds."""
    if type(machine) is Raft or hasattr(machine, "commit_index"):
        return machine
    raft = getattr(machine, "raft", None)
    return raft if isinstance(raft, Raft) else find_part(machine, Raft) or machine


class Cluster(Network):
    """Simulated servers in virtual time. One seed determines the run.

    Replicas must have equal results, digests and deadlines at each index. The digest is
    `state_digest()`, or else `digest`. Without one, unequal snapshots give a warning.

    With an `InlineStateMachine` or an application as `make`, query results must be equal too, and
    commands run between the chunks of concurrent snapshots. Some scenarios then start at an earlier
    supported version, or skip to a distant deadline.

    For an application with checkpoints, pass `make=lambda birth: App(directory / birth.name)`, with
    a new directory for each run. A crash calls the application's `close()`, if it has one, which
    must not commit.

    If `make` returns an `InlineStateMachine` of your own, give it `storage=birth.storage`. If it
    returns a class that wraps a server, that class must pass on all the server's outputs. An
    `Applier` among its attributes is compared.

    Attributes:
        now: Virtual seconds since the start.
        machines: The running state machines by name, including paused ones.
        config: The default settings of the servers.
        disks: Each server's disk, which survives crashes.
        trace: The servers' events, each as (time, server name, event). Messages and disk operations
            are not recorded. The list stays empty if the constructor's `trace` is false.
        steps: Number of inputs that the state machines have handled, plus one per server start.
        messages: The number of messages that were sent, including lost messages.
        invariants: The invariant checker, or None if `check` is false.
        counts: How often each condition occurred, such as "lost messages".
        withheld_versions: See `withhold_versions`.
        upgraded: The servers that start with `Birth.upgraded`.
        crashes: Each crash, as `(time, name)`.
    """

    def __init__(
        self,
        make: Callable[[Birth], Any] | Callable[[], Any] = make_raft,
        *,
        seed: int,
        config: Config | None = None,
        latency: tuple[float, float] = (0.0005, 0.0015),
        sync: tuple[float, float] = (0.0005, 0.0015),
        poll_delay: float = 0.0,
        fifo: bool = False,
        buffer: int = 1024,
        wire: bool = False,
        trace: bool = True,
        check: bool = True,
        check_every: int = 8,
        application: Callable[[], Application] = Journal,
        make_disk: Callable[[Random], Disk] | None = None,
        view: Callable[[Any], Any] = lambda machine: machine,
        on_output: Callable[[str, Any], object] | None = None,
        on_input: Callable[[str, str, tuple[Any, ...]], object] | None = None,
        streaming: bool = False,
    ) -> None:
        """Prepare an empty cluster.

        Args:
            make: The class of a `raft.statemachine` application, which each server then runs in an
                `InlineStateMachine`. Alternatively, a function that takes a `Birth` and returns
                such an application, or a server: any object with the sans-I/O interface of `Raft`.
            seed: The seed for all randomness.
            config: The default settings of the servers.
            latency: Minimum and maximum message latency, in seconds.
            sync: Minimum and maximum duration of a disk sync, in seconds.
            poll_delay: Maximum delay before outputs are polled, in seconds. The delay simulates a
                busy process.
            fifo: Whether messages in transit between two servers keep their order, as over TCP.
            buffer: Maximum number of inputs, such as messages, that are queued for a paused server.
                Further inputs are lost, except the results of disk operations.
            wire: Whether each message is encoded and decoded with `raft.codec` before delivery.
            trace: Whether to record events in `trace`.
            check: Whether to check invariants after every step.
            check_every: The number of inputs that a server handles between two calls of its
                `check_invariants` method, which is expensive; 0 disables these calls.
            application: Creates an `Application` for a server that does not use
                `raft.statemachine`. The simulator applies the committed entries to it.
            make_disk: Called with a random number generator to create each server's disk. If None,
                each server gets a plain `Disk`.
            view: Returns the `Raft` of a server that does not hold it in an attribute.
            on_output: Called with the server's name and each output, before the output is
                processed.
            on_input: Called before each input, with the server's name, the method name and the
                arguments. Calls of `handle_timeout` are omitted, except when a paused server
                resumes. For an input that the test sends with `Cluster.call`, the method name is
                "command" and the arguments are the pair `(method, args)`.
            streaming: Whether snapshots are stored in files instead of being held in memory. `make`
                receives the files as `Birth.snapshots`.
        """
        super().__init__(seed, latency=latency, buffer=buffer)
        self.config = config or Config()
        check_type(self.config, Config, "config")
        self._default_config = None if config else self.config
        self.view: Callable[[Any], Any] = lambda machine: _raft_of(view(machine))
        self.disks: dict[str, Disk] = {}
        # Servers that were ever witnesses. Such a server lacks the payloads of commands, even after
        # its removal from the cluster.
        self._witnesses: set[str] = set()
        self.trace: list[tuple[float, str, Any]] = []
        self.steps = self.messages = self.withheld_versions = self._lives = 0
        self.invariants = Invariants(every=check_every) if check else None
        if self.invariants is not None and (make, application) != (make_raft, Journal):
            self.invariants.on_unequal_snapshots = self._on_unequal_snapshots
        self.counts: Counter[str] = Counter()
        self._answers = Answers()
        self._observers: dict[str, Observer] = {}
        # The processes whose next snapshot keeps no trailing entries.
        self._trimming: set[int] = set()
        self.upgraded: set[str] = set()
        self._old_versions = UNDECLARED  # until the first server is upgraded
        self.crashes: list[tuple[float, str]] = []
        self._storages: dict[str, BirthStorage] = {}
        self.watched = False
        self.sync = sync
        self.poll_delay = poll_delay
        self._syncs: dict[str, tuple[float, float]] = {}
        self._make = make
        self._make_disk = make_disk or (lambda _: Disk())
        self._make_application = application
        self._traced = trace
        self._on_output, self._on_input = on_output, on_input
        self._configs: dict[str, Config] = {}
        self._reloaded: dict[str, Config] = {}
        self._clocks: dict[str, Clock] = {}
        self._wire, self._streaming = wire, streaming
        self.fifo = fifo
        self._arrivals: dict[tuple[str, str], float] = {}
        self._latest: dict[tuple[str, str], float] = {}

    # --- queries

    @property
    def names(self) -> list[str]:
        """The names of all servers that were ever added, whether or not they are running."""
        return list(self.disks)

    def machine(self, name: str) -> Any:
        """Return the `Raft` of a running server."""
        self.expect(name, running=True)
        return self.view(self.machines[name].machine)

    def config_of(self, name: str) -> Config:
        """Return a server's current `Config`.

        A `Config` that was set with the server's `reload` method stays in effect until the server
        crashes. The server then reverts to the `Config` with which it last started.
        """
        self.expect(name)
        return self._reloaded.get(name, self._configs[name])

    def clock(self, name: str) -> float:
        """Return the time on a server's clock, which its state machine gets as `now`."""
        self.expect(name)
        return self._clocks[name].local(self.now)

    def has_input(self, name: str, method: str) -> bool:
        """Return whether a server's state machine has the input method named `method`."""
        self.expect(name, running=True)
        return callable(getattr(self.machines[name].machine, method, None))

    def application(self, name: str) -> Any:
        """Return a server's application."""
        self.expect(name, running=True)
        host = self.machines[name]
        return (host.machine.applier if isinstance(host.machine, Service) else host).application

    @property
    def leader(self) -> str | None:
        """The running leader with the highest term, or None."""
        leading = [
            (machine.term, name)
            for name in self.machines
            if (machine := self.machine(name)).role is Role.LEADER
        ]
        return max(leading)[1] if leading else None

    def leads(self, name: str) -> bool:
        """Return whether `name` is an established leader.

        An established leader has committed an entry in its current term, and every member
        recognizes that server as the leader. Members that are down, paused or partitioned from
        `name` are ignored.
        """
        host = self.machines.get(name)
        if host is None:
            return False
        machine = self.view(host.machine)
        if machine.role is not Role.LEADER:
            return False
        return machine.term_at(machine.commit_index) == machine.term and all(
            self.machine(member).leader == name
            for member in machine.configuration.members
            if member in self.machines
            and not self.is_paused(member)
            and self.reaches(name, member)
            and self.reaches(member, name)
        )

    def committed(self, log_id: LogId) -> bool:
        """Return whether any server has committed the entry `log_id`. Requires `check=True`."""
        assert self.invariants is not None
        if not isinstance(log_id, LogId):
            raise TypeError(f"log_id must be a LogId that `propose` returned, not {log_id!r}")
        return self.invariants.committed.get(log_id.index) == log_id.term

    def agreed(self, among: Iterable[str] | None = None) -> bool:
        """Return whether a leader is established and all running members have applied its log.

        See `leads` for when a leader counts as established. If `among` is given and not empty, only
        the members named in `among` are compared with the leader.
        """
        leader = self.leader
        if leader is None or not self.leads(leader):
            return False
        lead = self.machine(leader)
        members = set(lead.configuration.members)
        group = [name for name in among or self.machines if name in members]
        return all(
            self.machines[name].applied == lead.last_index == self.machine(name).last_index
            for name in group
        )

    def events(self, kind: type, *, at: str | None = None) -> list[Any]:
        """Return the traced events of class `kind`, from the server `at` or from all servers."""
        check_kind(kind)
        self.expect(*() if at is None else (at,))
        return [
            event for _, name, event in self.trace if type(event) is kind and at in (None, name)
        ]

    def digest(self) -> str:
        """Return a SHA-256 hash of `trace`, the numbers of messages and steps, and the time."""
        digest = hashlib.sha256()
        for time, name, event in self.trace:
            digest.update(f"{time!r} {name} {describe(event)}\n".encode())
        digest.update(f"{self.messages} {self.steps} {self.now!r}".encode())
        return digest.hexdigest()

    def check_replicas(self) -> None:
        """Compare the applications' current states. `play` and `Chaos` end with this call.

        Applications without a digest get a warning if their snapshots differ.

        Raises:
            InvariantBroken: The states differ at the same log index.
        """
        check_final_states(self._observers.values())
        snapshots: dict[int, set[bytes]] = {}
        for host in filter(self._is_compared, self.machines.values()):
            self._compare(host, host.applied)
            if digest_of(host.application) is None:
                with suppress(Exception):  # A test that never compacts needs no `snapshot`.
                    snapshots.setdefault(host.applied, set()).add(host.application.snapshot())
        if any(len(found) > 1 for found in snapshots.values()):
            ask_for_digest()

    # --- servers

    def start(
        self,
        count: int,
        *,
        learners: Iterable[str] = (),
        witnesses: Iterable[str] = (),
        configs: dict[str, Config] | None = None,
        clocks: Sequence[float] = (),
    ) -> list[str]:
        """Start servers named `n1`, `n2` and so on, bootstrap a cluster, and return the names.

        Servers that were constructed with `initial` bootstrap the cluster themselves.

        Args:
            count: The number of servers.
            learners: Names of the servers that are learners.
            witnesses: Names of the voters that are witnesses, which store no payloads.
            configs: Settings of individual servers, by name.
            clocks: The times that the first servers' clocks show. The others show `now`.
        """
        names = [f"n{number}" for number in range(1, count + 1)]
        learners = list(learners)
        origins = {name: clock - self.now for name, clock in zip(names, clocks, strict=False)}
        for name in names:
            self.add(name, config=(configs or {}).get(name), origin=origins.get(name, 0.0))
        if not any(self.machine(name).last_index for name in names):
            voters = [name for name in names if name not in learners]
            self.found(voters, learners=learners, witnesses=witnesses)
        return names

    def found(
        self,
        voters: Iterable[str],
        *,
        learners: Iterable[str] = (),
        witnesses: Iterable[str] = (),
        on: Iterable[str] | None = None,
    ) -> None:
        """Bootstrap a cluster whose initial members are `voters` and `learners`.

        `on` names the servers whose `bootstrap` method is called; the default is all voters. Those
        servers must already be running.
        """
        configuration = Configuration(voters=voters, learners=learners, witnesses=witnesses)
        if self.invariants is not None:
            self.invariants.founded(configuration)
        for name in configuration.voters if on is None else on:
            self.call(name, "bootstrap", configuration)

    def add(self, name: str, *, config: Config | None = None, origin: float = 0.0) -> str:
        """Start a server that belongs to no cluster yet, and return its name.

        Args:
            name: The server's ID.
            config: The server's settings; the cluster's `config` if None.
            origin: The time that the server's clock shows at the start of the simulation.
        """
        assert name not in self.disks, f"server {name} already exists"
        self._give_empty_disk(name)
        self._clocks[name] = Clock(origin)
        self._configs[name] = config or self.config
        self._begin(name)
        return name

    def _give_empty_disk(self, name: str) -> None:
        self.disks[name] = self._make_disk(Random(self.rng.getrandbits(64)))
        if self._streaming:
            self.disks[name].snapshots = SnapshotFiles(SimulatedDisk(Random(0)))
        self._storages[name] = BirthStorage(name, self.disks[name].snapshots)

    def crash(self, name: str) -> None:
        """Crash a server immediately; only a prefix of its unsynced writes survives."""
        self.expect(name, running=True)
        host = self.remove(name)
        host.is_over = True
        self.crashes.append((self.now, name))
        self._reloaded.pop(name, None)
        self.disturb(name)
        self.disks[name].crash(self.rng)
        self.counts["crashes"] += 1
        self._observers.pop(name, None)
        if isinstance(host.machine, Service):
            host.machine.release()

    def crash_after(self, name: str, outputs: int) -> None:
        """Crash a server once the simulator has processed `outputs` more of the server's outputs.

        An application that `make` returned crashes earlier if it is about to commit a change.
        Pass 0 to cancel a scheduled crash.
        """
        self.expect(name, running=True)
        self.machines[name].fuse = outputs

    def crash_on_write(self, name: str, operations: int | None) -> None:
        """Crash a server before it syncs its `operations`-th next `Persist`; None cancels this."""
        self.expect(name, running=True)
        self.machines[name].write_fuse = operations or 0

    def end_faults(self) -> None:
        """End all network and clock faults, resume paused servers, and restart crashed ones."""
        self.heal()
        self.conditions(loss=0.0, duplication=0.0, reordering=0.0)
        for name in self.names:
            self.slow(name, 0.0)
            self.throttle(name, None)
            self.set_clock(name, 1.0)
            if name not in self.machines:
                self.restart(name)
            self.machines[name].fuse = self.machines[name].write_fuse = 0
            self.resume(name)
        self._end_delays()

    def fast_forward(self, seconds: float, slack: float | None = None) -> None:
        """Run for `seconds` at a lower cost: a server's timers fire at least `slack` seconds apart.

        By default, `slack` is 40 % of the election timeout, so a leader keeps its followers.
        """
        timeout = min((self.config_of(name).election_timeout for name in self.names), default=1.0)
        super().fast_forward(seconds, 0.4 * timeout if slack is None else slack)

    def restart(
        self, name: str, *, config: Config | None = None, clock: float | None = None
    ) -> None:
        """Restart a server from its disk. A running server is crashed first.

        `clock` sets the time on the server's clock, as a reboot of its host does.
        """
        self.expect(name)
        if name in self.machines:
            self.crash(name)
        if config is not None:
            self._configs[name] = config
        if clock is not None:
            rate, self._clocks[name] = self._clocks[name].rate, Clock(clock - self.now)
            self._clocks[name].set_rate(rate, self.now)
            self.counts["clock changes"] += 1
        self._begin(name)

    def set_clock(self, name: str, rate: float) -> None:
        """Set the rate of a server's clock; 1.0 is the speed of simulated time."""
        self.expect(name)
        if not rate > 0:
            raise ValueError(f"the clock rate must be above 0, not {rate}")
        self._clocks[name].set_rate(rate, self.now)
        if name in self.machines:
            self._arm(name, self.machines[name])

    def set_sync(self, name: str, sync: tuple[float, float] | None) -> None:
        """Set the duration of a server's disk syncs.

        `sync` is the minimum and maximum duration in seconds, or None for the cluster's default.
        """
        self.expect(name)
        if sync is None:
            self._syncs.pop(name, None)
        else:
            check_span(sync, "sync")
            self._syncs[name] = sync

    # --- client and operator calls

    def call(self, name: str, method: str, *args: Any, **options: Any) -> Any:
        """Call a method of a server's state machine, such as `propose`, and return the result.

        The method receives `args`, followed by the server's current time as `now`.

        If the server is paused, the result is None, and the call is queued until the server
        resumes. The call is dropped if the queue is full (see `buffer`). If invariant checks are
        enabled, a call of `read` on a paused server is dropped instead of queued.

        `unsafe_force_configuration` empties the disks of the crashed servers, because they must
        never restart with their data. Restart them only once every survivor has the configuration.

        Raises:
            ValueError: No server with that name is running.
            AttributeError: The server's state machine has no input method named `method`.
        """
        self.expect(name, running=True)
        if method in {"submit", "query"} and type(self.machines[name].machine) is Raft:
            raise AttributeError(
                f"{name} (a Raft) has no input method {method!r}: pass a `raft.statemachine` "
                "application as the first argument, as in `Cluster(MyApplication, seed=1)`"
            )
        self.expect_input(name, self.machines[name].machine, method)
        return self.give(name, "command", (method, args), **options)

    def elect(self, name: str | None = None, *, within: float = 30.0) -> str:
        """Run the simulation until a leader is elected, and return the leader's name.

        If `name` is given, run until `name` is the leader. To achieve that, the method transfers
        leadership to `name`, or makes `name` campaign while there is no leader.

        Raises:
            InvariantBroken: No leader is established within `within` seconds, or the leader is not
                `name`. See `leads` for when a leader counts as established.
        """
        if not self.names:
            raise ValueError("there are no servers yet: call `start(3)`")
        self.expect(*() if name is None else (name,))
        end = self.now + within

        def leads() -> bool:
            wanted = name or self.leader
            return wanted is not None and self.leads(wanted)

        while not leads() and self.now < end:
            if name is not None:
                self._prefer(name)
            wait = min(self.config.election_timeout / 2, end - self.now)
            self.run_until(leads, wait, every=self.config.heartbeat_interval / 10)
        leader = self.leader
        if leader is None or not leads():
            raise InvariantBroken(
                "liveness", f"{name or 'a leader'} was not elected within {within} seconds"
            )
        return leader

    def _prefer(self, name: str) -> None:
        """Transfer leadership to `name`; if there is no leader, make `name` start an election."""
        leader = self.leader
        with suppress(TransferRefused, CampaignRefused):
            if leader is None:
                self.call(name, "campaign")
            else:
                self.call(leader, "transfer", name)

    def propose(self, *payloads: bytes, at: str | None = None) -> Sequence[LogId]:
        """Propose commands at the server `at` (default: the leader); return their `LogId`s."""
        found: Sequence[LogId] = self.call(at or self._lead(), "propose_many", payloads)
        return found

    def change(self, *changes: SingleChange, **options: Any) -> LogId:
        """Make the current leader propose a membership change; return the entry's `LogId`."""
        change = options.pop("change", None) or Change(changes, **options)
        found: LogId = self.call(self._lead(), "change", change)
        return found

    def read(self, name: str, *, lease: bool = False) -> int:
        """Begin a linearizable read at the server `name`, and return the read's ID.

        By default, the simulator checks that the read is linearizable, and records the read's
        `ReadReady` or `ReadFailed` in `trace`.
        """
        number: int = self.call(name, "read", lease=lease)
        return number

    def compact(self, name: str) -> int:
        """Take a snapshot of a server's application and compact the server's Raft log.

        Return the log index of the snapshot.
        """
        self.expect(name, running=True)
        host = self.machines[name]
        if (server := self._snapshot_taker(name)) is not None:
            # `take_snapshot` would emit the outcome of a request that the driver has not made.
            server._snapshots.start(server._dispatched, server.now)  # noqa: SLF001
            self.give(name, "handle_timeout", ())
        else:
            data, files = host.application.snapshot(), self.disks[name].snapshots
            self.call(name, "compact", host.applied, data if files is None else files.write([data]))
        index: int = host.applied
        return index

    def _snapshot_taker(self, name: str) -> ReplicatedStateMachine | None:
        if self.has_input(name, "compact"):
            return None
        return find_part(self.machines[name].machine, ReplicatedStateMachine)

    def compact_all(self, *, force: bool = False) -> None:
        """Perform the step `Compact`, or with `force` the compaction of `SendSnapshot`."""
        for name, host in list(self.machines.items()):
            snapshot = self.machine(name).snapshot
            if self.is_paused(name) or host.applied <= (snapshot.index if snapshot else 0):
                continue
            is_able = self.has_input(name, "compact") or isinstance(host.machine, Service)
            if is_able or (force and self._snapshot_taker(name)):
                if force or self.config_of(name) is self._default_config:
                    self._trimming.add(host.life)
                self.compact(name)

    def withhold_versions(self, count: int) -> None:
        """Make the servers that start from now on lack the application's `count` latest versions.

        Running servers are upgraded too, so `count` must not rise once a server has started. This
        affects only the applications that `make` returns.
        """
        self.withheld_versions = count
        for name, host in list(self.machines.items()):
            if isinstance(host.machine, Service):
                self.call(name, "withhold_versions", count)

    def checkpoint(self, name: str) -> None:
        """Save a server's application state and applied index to the server's disk."""
        self.expect(name, running=True)
        host = self.machines[name]
        if isinstance(host.machine, Service):
            raise TypeError("a `raft.statemachine` application saves its own checkpoints")
        self.disks[name].checkpoint(host.applied, host.application.snapshot())

    def _lead(self) -> str:
        leader = self.leader
        assert leader is not None, "there is no leader: call `elect()` first"
        return leader

    # --- process startup

    def _begin(self, name: str) -> None:
        """Start a new process for the server `name`, from the state on the server's disk."""
        disk, clock = self.disks[name], self._clocks[name]
        stored = disk.stored()
        if disk.snapshots is not None:
            stored = evolve(stored, streaming=True)
            disk.snapshots.delete_all_but([disk.snapshots.verify(stored)])
        self._storages[name].stored = stored
        machine = build(
            self._make,
            Birth(
                name=name,
                config=self._configs[name],
                rng=Random(self.rng.getrandbits(64)),
                now=clock.local(self.now),
                stored=stored,
                snapshots=disk.snapshots,
                storage=self._storages[name],
                upgraded=name in self.upgraded,
            ),
        )
        if version := self._raised_bound(name, machine):
            machine.release()
            self._redeploy_after_snapshots(name, version)
            return
        self._inspect(name, machine, stored)
        self._lives += 1
        host = Host(name, self._lives, machine, self._make_application(), clock)
        snapshot = disk.snapshot
        host.applied = max(stored.applied, snapshot.index if snapshot else 0)
        host.restored = host.applied if host.applied > stored.applied else 0
        if disk.state is not None and disk.applied >= (snapshot.index if snapshot else 0):
            host.application.restore(disk.state)
        elif snapshot is not None and name not in self._witnesses:
            host.application.restore(self._contents(name, snapshot))
        if self.invariants is not None:
            self.invariants.born(name, self.view(machine), disk, host.applied)
        self._note_restore(host)
        self._observe(host)
        if host.applied:
            self.counts["restarts from a snapshot"] += 1
            self._compare(host, host.applied)
        self.enter(name, host)

    def _raised_bound(self, name: str, machine: Any) -> int:
        """Return the new release's lowest version if its first server raises that bound, else 0."""
        if not isinstance(machine, Service):
            return 0
        versions = machine.applier.supported.get(APPLICATION, UNDECLARED)
        if not self.upgraded:
            self._old_versions = versions
        elif name in self.upgraded and name in self._entered:
            (low, high), self._old_versions = self._old_versions, UNDECLARED
            return versions[0] if low < versions[0] <= high else 0
        return 0

    def _redeploy_after_snapshots(self, name: str, version: int) -> None:
        """Run the old release without faults until no server needs an entry below `version`."""

        def is_active() -> bool:
            appliers = [each.applier for each in self._observers.values()]
            return all(each.control.version(APPLICATION) >= version for each in appliers)

        def is_stored() -> bool:
            snapshots = {other: self.disks[other].snapshot for other in applied}
            return all(each and each.index >= applied[other] for other, each in snapshots.items())

        self.upgraded.remove(name)
        self.end_faults()
        self.withhold_versions(0)
        within = 30 * max(1.0, self.config_of(name).election_timeout)
        self.run_until(is_active, within)
        applied = {other: host.applied for other, host in self.machines.items()}
        self.compact_all(force=True)
        self.run_until(is_stored, within)
        self._old_versions = UNDECLARED
        self.upgraded.add(name)
        self.restart(name)

    def _inspect(self, name: str, machine: Any, stored: Stored) -> None:
        """Take account of the storage, settings and first members that `make` has chosen."""
        raft, server = self.view(machine), find_part(machine, ReplicatedStateMachine)
        if not isinstance(raft, Raft):
            return
        # No disk is lost by mistake here, so a test may begin with a fault.
        raft._core.doubts_itself = False  # noqa: SLF001
        storage = server and server._own_storage  # noqa: SLF001
        last = max(stored.entries.last_index, stored.snapshot.index if stored.snapshot else 0)
        is_behind = raft.term < stored.hard_state.term or raft.last_index < last
        if is_behind and storage not in (None, self._storages[name]):
            raise ValueError(
                f"{name} restarted from a storage that lacks its writes, because the simulator"
                " writes to its own disk: pass `storage=birth.storage`"
            )
        given = self._configs[name]
        if evolve(raft.config, forwarding=given.forwarding) != given:
            self._reloaded[name] = raft.config
        if self.invariants is not None and raft.commit_index and not stored.hard_state.term:
            self.invariants.bootstrapped(raft)

    def _observe(self, host: Host) -> None:
        """Compare the server's own application, unless the test has chosen another to compare."""
        name, machine, upgraded = host.name, host.machine, host.name in self.upgraded

        def answers() -> Answers | None:
            return self._answers if self.invariants and name not in self._witnesses else None

        if isinstance(machine, Service):
            if self._make_application is not Journal:
                raise TypeError("the first argument is already an application: omit `application`")
            machine.withhold_versions(self.withheld_versions, machine.now)
            self._observers[name] = Prober(host, answers, upgraded=upgraded)
        elif isinstance(host.application, Journal | Applier) and (
            applier := find_part(machine, Applier)
        ):
            self._observers[name] = Observer(name, applier, answers, upgraded=upgraded)
        else:
            return
        self._observers[name].compare()

    # --- the kernel's hooks

    def give(self, name: str, method: str, args: tuple[Any, ...], **options: Any) -> Any:
        """Call `method` on the server `name`, handle the server's outputs, and return the result.

        The result is None if the server is paused or is not running.
        """
        if self._on_input is not None and name in self.machines and name not in self._held:
            check_not_coroutine(self._on_input(name, method, args), "on_input")
        if method == "command" and args[0] == "read" and self.invariants is not None:
            return self._give_read(name, args, options)
        is_forced = method == "command" and args[0] == "unsafe_force_configuration"
        if is_forced and name in self.machines and name not in self._held:
            return self._force(name, args, options)
        result = super().give(name, method, args, **options)
        is_reload = method == "command" and args[0] == "reload"
        if is_reload and name in self.machines and name not in self._held:
            self._reloaded[name] = self.machine(name).config
        return result

    def _give_read(self, name: str, args: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Start a linearizable read, and tell the checker its lowest valid read index."""
        host = self.machines.get(name)
        if host is None or name in self._held:
            return None
        assert self.invariants is not None
        floor = self.invariants.read_floor()
        number = host.command(*args, self.now, **options)
        self.invariants.read_began(name, number, floor)
        self.pump(name)
        return number

    def _force(self, name: str, args: tuple[Any, ...], options: dict[str, Any]) -> Any:
        """Force a configuration on a running server, and give up the crashed servers' data."""
        result = self.machines[name].command(*args, self.now, **options)
        failed = [other for other in self.disks if other not in self.machines]
        for other in failed:
            self._give_empty_disk(other)
        if self.invariants is not None:
            self._answers.forget_after(self.invariants.forced(name, self.machine(name), failed))
        self.pump(name)
        return result

    def pump(self, name: str) -> None:
        """Check a server's invariants after an input, and process the server's outputs.

        If `poll_delay` is set, the outputs may be processed after a random delay.
        """
        self.steps += 1
        host = self.machines[name]
        if self.invariants is not None:
            self._check(host)
        if self.poll_delay and not host.is_busy and self._random() < 0.5:
            host.is_busy = True
            self.at(self.now + self.poll_delay * self._random(), self._drain, name, host)
        if host.is_busy:
            self._arm(name, host)
        else:
            super().pump(name)

    def _drain(self, name: str, host: Host, _: None) -> None:
        """Process the server's outputs that `pump` has delayed because of `poll_delay`."""
        if host.is_over or self.held(name, self._drain, name, host, None, lossy=False):
            return
        host.is_busy = False
        super().pump(name)

    def route(self, name: str, output: Any) -> None:
        """Process one output of the server `name`: perform an I/O request, or handle an event."""
        host = self.machines[name]
        kind = type(output)
        if kind is PowerCut:
            self.counts["crashes before a checkpoint"] += 1
            self.crash(name)
            return
        if self._on_output is not None:
            check_not_coroutine(self._on_output(name, output), "on_output")
        if kind is SendMessage:
            self.messages += 1
            if self.invariants is not None:
                self.invariants.sent(name, self.view(host.machine), output.message)
            message = decode(encode(output.message)) if self._wire else output.message
            self.send(name, message.to, "receive", (message,))
        elif kind is Persist:
            self._write(host, output)
        elif kind is SnapshotChunkRequested:
            self.at(self.now + self.sync[1] * self._random(), self._read_chunk, name, host, output)
        else:
            self._event(host, output)
        if host.fuse:
            host.fuse -= 1
            if not host.fuse and not host.is_over:
                self.crash(name)

    def size_of(self, packet: Any) -> int:
        """Return the encoded size of a message."""
        return len(encode(packet))

    def lag(self, source: str, to: str) -> float:
        """Return the latency of one message from `source` to `to`, in seconds."""
        seconds = super().lag(source, to)
        if self.fifo:
            last = self._arrivals.get((source, to), 0.0)
            seconds = max(seconds, last - self.now)
            self._arrivals[source, to] = self.now + seconds
        elif self._reordering:
            last = self._latest.get((source, to), 0.0)
            self.counts["reordered messages"] += self.now + seconds < last
            self._latest[source, to] = max(last, self.now + seconds)
        return seconds

    def _transmit(self, source: str, to: str, call: tuple[str, tuple[Any, ...]]) -> None:
        before = len(self._queue)
        super()._transmit(source, to, call)
        copies = len(self._queue) - before
        if copies != 1 and self.reaches(source, to):
            self.counts["duplicated messages" if copies else "lost messages"] += 1

    def _check(self, host: Host) -> None:
        """Check the invariants that concern one server."""
        assert self.invariants is not None
        self.invariants.stepped(host.name, host.life, self.view(host.machine), is_late=host.is_late)

    # --- disks

    def _write(self, host: Host, persist: Persist) -> None:
        raft = self.view(host.machine)
        if self.invariants is not None:
            self.invariants.wrote(host.name, raft, persist)
        if persist.snapshot is not None and host.life in self._trimming:
            self._trimming.remove(host.life)
            raft._trim_log(host.clock.local(self.now))
        self.disks[host.name].write(persist)
        if not host.is_writing:
            self._begin_sync(host)
        if host.write_fuse:
            host.write_fuse -= 1
            if not host.write_fuse:
                self.crash(host.name)

    def _begin_sync(self, host: Host) -> None:
        """Start a simulated fsync of the pending writes; it completes after a random delay."""
        low, high = self._syncs.get(host.name, self.sync)
        host.is_writing = True
        count = len(self.disks[host.name].pending)
        seconds = low + (high - low) * self._random()
        self.at(self.now + seconds, self._synced, host.name, host, count)

    def _synced(self, name: str, host: Host, count: int) -> None:
        """Finish a simulated disk sync, and tell the server which `Persist` writes are durable."""
        if host.is_over:
            return
        disk = self.disks[name]
        seq = disk.sync(count)
        host.is_writing = False
        if disk.pending:
            self._begin_sync(host)
        self._report(name, host, seq)

    def _report(self, name: str, host: Host, seq: int) -> None:
        if self.held(name, self._report, name, host, seq, lossy=False):
            return
        self.give(name, "persisted", (seq,))

    def _read_chunk(self, name: str, host: Host, request: SnapshotChunkRequested) -> None:
        """Read a snapshot chunk, and pass the chunk to `name`, the server that requested it."""
        if host.is_over or self.held(name, self._read_chunk, name, host, request, lossy=False):
            return
        files = self.disks[name].snapshots
        assert files is not None
        self.call(name, "snapshot_chunk_read", request, files.read_chunk(request))

    def _contents(self, name: str, snapshot: Snapshot) -> bytes:
        """Return the application state in a snapshot, reading the snapshot's file if it has one."""
        files = self.disks[name].snapshots
        return bytes(snapshot.data) if files is None else b"".join(files.read(snapshot))

    # --- events

    def _event(self, host: Host, event: Any) -> None:
        """Handle and trace a Raft event that `host` emitted."""
        kind, checks = type(event), self.invariants
        if self._traced:
            self.trace.append((self.now, host.name, event))
        if kind is EntriesCommitted:
            self._apply(host, event)
        elif kind is ConfigurationChanged:
            self._witnesses.update(event.configuration.witnesses)
        elif kind is SnapshotInstalled:
            self._install(host, event)
        elif kind is ProposalsLost and checks is not None:
            checks.lost(host.name, event.ids)
        elif kind is ReadReady and checks is not None:
            checks.read_ended(host.name, event.read, event.index)
        elif kind is ReadFailed and checks is not None:
            checks.read_ended(host.name, event.read, None)

    def _apply(self, host: Host, event: EntriesCommitted) -> None:
        """Apply committed commands to the application, unless the server is a witness."""
        if self.invariants is not None:
            self.invariants.applied(host.name, event.entries)
        if host.name not in self._witnesses:
            for index, payload in event.commands():
                answer = host.application.apply(index, payload)
                if self.invariants is not None and self._is_compared(host):
                    self._answers.first_command = min(self._answers.first_command, index)
                    if difference := self.invariants.answers.differ(host.name, index, answer):
                        raise InvariantBroken("state-machine-safety", difference)
                    if index < event.entries.last_index:
                        self._compare(host, index)
        host.applied = event.entries.last_index
        self._compare(host, host.applied)

    def _install(self, host: Host, event: SnapshotInstalled) -> None:
        """Restore the application's state from a leader's snapshot, except on a witness."""
        snapshot = event.snapshot
        restored, host.restored = host.restored, 0
        if snapshot.index == restored == host.applied:
            return  # `_begin` has restored it, because a wrapper may drop this event.
        if self.invariants is not None:
            self.invariants.installed(host.name, snapshot)
        if host.name not in self._witnesses:
            host.application.restore(self._contents(host.name, snapshot))
        had_state = host.applied >= self._answers.first_command
        self.counts["snapshots restored over existing state"] += had_state
        host.applied = snapshot.index
        self._note_restore(host)
        self._compare(host, host.applied)

    # --- applications that the simulator runs beside a server

    def _note_restore(self, host: Host) -> None:
        if self.invariants is not None:
            phrase = f"restored a snapshot at index {host.applied}" if host.applied else ""
            self.invariants.answers.restores[host.name] = phrase

    def _is_compared(self, host: Host) -> bool:
        is_exempt = host.name in self._witnesses or host.name in self._observers
        return self.invariants is not None and not is_exempt

    def _compare(self, host: Host, index: int) -> None:
        if self._is_compared(host) and (digest := digest_of(host.application)) is not None:
            assert self.invariants is not None
            self.invariants.digested(host.name, index, digest)

    def _on_unequal_snapshots(self, name: str) -> None:
        observer, application = self._observers.get(name), self.machines[name].application
        if observer is not None:
            application = observer.applier.application
        if type(application) is Journal or digest_of(application) is None:
            ask_for_digest()
