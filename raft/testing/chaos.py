"""Randomized runs: inject faults into a cluster under load, then heal the cluster and check it.

The same seed reproduces the same run. `Chaos.scenario` lists the last steps of a failed run.

>>> run = Chaos(1, steps=500)
>>> run.play()
>>> run.cluster.steps >= 500
True
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import accumulate
from random import Random
from typing import Any, TypeAlias

from attrs import evolve

from raft.callbacks import check_plain
from raft.config import Config
from raft.entries import LogId
from raft.errors import RaftError
from raft.membership.changes import (
    AddLearner,
    AddVoter,
    Change,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
    SingleChange,
    Transition,
)
from raft.outputs import ForwardFinished, SendMessage
from raft.testing.cluster import Cluster, make_raft
from raft.testing.describe import describe
from raft.testing.disk import Disk
from raft.testing.host import Application, Birth, Journal
from raft.testing.invariants import InvariantBroken
from raft.testing.mixes import Mix, draw_config
from raft.testing.progress import Traffic, check_agreement, check_rest, check_serving, standing
from raft.testing.service import Service
from raft.testing.wal_disk import WalDisk

#: A function that runs client operations at a server. The function's return value is recorded in
#: the run's log, `Chaos.told`.
Use: TypeAlias = Callable[[Cluster, str, Random], object]
#: The `Config` fields that a chaos run changes when it reloads a running server.
RELOADED = (
    "heartbeat_interval",
    "append_size_max",
    "append_entries_max",
    "inflight_messages_max",
    "inflight_size_max",
    "uncommitted_size_max",
    "committed_entries_max",
    "trailing_entries",
    "snapshot_chunk_size",
    "snapshot_chunks_max",
)
#: Number of lines that are shown from the end of a failed run's trace.
TOLD = 60


def _submit(cluster: Cluster, name: str, rng: Random) -> object:
    return cluster.call(name, "submit", b"%d" % rng.randrange(10))


class Chaos:
    """One simulation run with random faults and client requests.

    The run is a sequence of random steps, such as a proposal, a crash, a partition, a membership
    change or a slow disk. The run also bounds the time and the traffic of the recovery.

    Attributes:
        seed: The seed that determines the whole run.
        mix: The run's parameters (settings, fault rates, and the frequency of each kind of step),
            generated from the seed.
        cluster: The cluster under test.
        told: A log of the run's most recent steps and their results. The log includes the servers'
            outputs if the constructor's `tell` is true.
    """

    def __init__(
        self,
        seed: int,
        *,
        steps: int = 2500,
        theme: str | None = None,
        make: Callable[[Birth], Any] | Callable[[], Any] = make_raft,
        view: Callable[[Any], Any] = lambda machine: machine,
        application: Callable[[], Application] = Journal,
        use: Use | None = None,
        on_output: Callable[[str, Any], None] | None = None,
        tell: bool = False,
    ) -> None:
        """Generate the run's parameters, and prepare the cluster.

        Args:
            seed: The seed that determines the whole run.
            steps: The length of the fault injection phase, as the total number of inputs that the
                servers handle. An input is a call such as `Raft.receive` or `Raft.handle_timeout`.
            theme: A key of `raft.testing.mixes.THEMES`, which determines which faults and
                operations are most frequent. None selects a random theme.
            make: As in `Cluster`. The run skips the steps whose method, such as `transfer`, a
                server lacks. Without `use`, the commands are decimal numbers for a server with
                `submit`; any other server must have `propose_many` and `forward`.
            view: As in `Cluster`.
            application: As in `Cluster`.
            use: A client operation to run instead of random proposals. The operation is called with
                the cluster, the name of a running server, and a `Random`. If the operation raises a
                `RaftError`, the error is only logged, and the run continues. After
                the faults are healed, the operation is called once more, at the leader. An error in
                that last call fails the run.
            on_output: Called with the server's name and each output, as in `Cluster`.
            tell: Whether to include the servers' outputs in the run's event log (the attribute
                `told`).
        """
        self.seed = seed
        self._use = use
        check_plain(on_output, "on_output")
        self._on_output = on_output
        self.steps = steps
        self._rng = rng = Random(seed)
        mix = Mix.draw(rng, theme)
        if use is not None:  # `use` may read at any server, but a witness has no state.
            mix = evolve(mix, witness=False)
        # Most runs may add a removed server again, which allows more configuration changes.
        mix = evolve(mix, config=evolve(mix.config, reuse_ids=seed % 4 != 3))
        if seed % 5 == 0:
            mix = evolve(mix, weights=mix.weights | {"throttle": 4.0})
        self.mix = mix
        self.told: deque[str] = deque(maxlen=TOLD)
        self.cluster = Cluster(
            make,
            seed=rng.getrandbits(64),
            config=mix.config,
            latency=mix.latency,
            sync=mix.sync,
            poll_delay=mix.poll_delay,
            fifo=mix.fifo,
            trace=False,
            wire=mix.wire,
            make_disk=lambda rng: WalDisk(rng, mix.trailing) if mix.wal else Disk(mix.trailing),
            application=application,
            view=view,
            # A custom state machine need not support streamed snapshots.
            streaming=make is make_raft and seed % 3 == 2,
            on_output=self._saw if tell else self._watch,
        )
        self._verbs = [name for name, weight in mix.weights.items() if weight > 0]
        self._weights = list(accumulate(mix.weights[name] for name in self._verbs))
        self._proposed = 0
        self._forwards: set[tuple[str, int, int]] = set()
        self._reloaded: set[str] = set()
        self._traffic: Traffic | None = None

    def play(self) -> None:
        """Run the simulation.

        Raises:
            InvariantBroken: A rule that `Invariants` lists is broken, or the healed cluster
                is too slow or sends too much for the data that its servers lack.
        """
        self._start()
        cluster, rng, pace = self.cluster, self._rng, 1 / self.mix.pace
        while cluster.steps < self.steps:
            cluster.run(rng.expovariate(pace))
            verb = rng.choices(self._verbs, cum_weights=self._weights)[0]
            self._do(verb)
        self._heal_all()
        self._check_liveness()
        check_serving(cluster)
        cluster.check_replicas()

    def scenario(self) -> str:
        """Return the run's parameters and its last steps and events, as a string."""
        return "\n".join((f"seed {self.seed}: {self.mix}", *self.told))

    # --- setup

    def _start(self) -> None:
        mix, rng, cluster = self.mix, self._rng, self.cluster
        cluster.conditions(loss=mix.loss, duplication=mix.duplication, reordering=mix.reordering)
        names = [f"n{number}" for number in range(1, mix.voters + mix.spares + 1)]
        for name in names:
            own = evolve(mix.config, priority=rng.choice((0, 0, 0, 1)))
            cluster.add(name, config=own, origin=rng.choice((0.0, 1000.0 * rng.random())))
            cluster.set_clock(name, rng.uniform(*mix.rates))
        if not cluster.has_input(names[0], "propose_many"):
            self._use = self._use or _submit
        voters = names[: mix.voters]
        witnesses = voters[-1:] if mix.witness else []
        cluster.found(voters, witnesses=witnesses)
        # An initial voter that crashes before its bootstrap is durable belongs to no cluster.
        cluster.run_until(lambda: all(cluster.disks[name].last_index for name in voters), 10.0)

    # --- steps

    def _do(self, verb: str) -> None:
        """Call `_<verb>`, and log its result or `RaftError`. None means a skipped step."""
        try:
            done = getattr(self, f"_{verb}")()
        except RaftError as refusal:
            done = f"refused: {refusal}"
        if done is not None:
            self._tell(f"{verb} {done}")

    def _tell(self, line: str) -> None:
        self.told.append(f"{self.cluster.now:10.4f} {line}")

    def _saw(self, name: str, output: Any) -> None:
        self._tell(f"    {name}: {describe(output)}")
        self._watch(name, output)

    def _watch(self, name: str, output: Any) -> None:
        if self._on_output is not None:
            self._on_output(name, output)
        if type(output) is ForwardFinished:
            life = self.cluster.machines[name].life
            self._forwards.discard((name, life, output.request))
        elif self._traffic is not None and type(output) is SendMessage:
            self._traffic.count(output.message)

    def _any(self) -> str | None:
        """Return a random running server that is not paused."""
        names = [name for name in self.cluster.machines if not self.cluster.is_paused(name)]
        return self._rng.choice(names) if names else None

    def _victim(self) -> str | None:
        """Return the leader with probability `mix.aim`, and otherwise a random running server."""
        cluster = self.cluster
        if self._rng.random() < self.mix.aim and cluster.leader is not None:
            return cluster.leader
        return self._rng.choice(list(cluster.machines)) if cluster.machines else None

    def _propose(self) -> str | None:
        name = self._any()
        if name is None:
            return None
        rng, cluster = self._rng, self.cluster
        if self._use is not None:
            return f"at {name}: {self._use(cluster, name, rng)}"
        count = rng.choice((1, 1, 1, 2, 5, 20))
        payloads, longest = [], 3000 if cluster.links else 50
        for _ in range(count):
            self._proposed += 1
            payloads.append(b"%d" % self._proposed + b"." * rng.choice((0, 0, 10, longest)))
        leader = cluster.leader
        if leader is not None and not cluster.is_paused(leader) and rng.random() < 0.7:
            name = leader
        if self.mix.config.forwarding and rng.random() < 0.5:
            number = cluster.call(name, "forward", payloads)
            if name in cluster.machines:
                self._forwards.add((name, cluster.machines[name].life, number))
            return f"{count} forwarded by {name}"
        return f"{count} at {name}: {cluster.propose(*payloads, at=name)}"

    def _read(self) -> str | None:
        name = self._any()
        if name is None or not self.cluster.has_input(name, "read"):
            return None
        lease = self.mix.config.lease_reads and self._rng.random() < 0.7
        leaders = [
            server
            for server in self.cluster.machines
            if self.cluster.machine(server).leader == server and not self.cluster.is_paused(server)
        ]
        # Include leaders of earlier terms, to check that they serve no stale reads.
        if leaders and self._rng.random() < 0.5:
            name = self._rng.choice(leaders)
        return f"{self.cluster.read(name, lease=lease)} at {name}"

    def _crash(self) -> str | None:
        name = self._victim()
        if name is not None:
            self.cluster.crash(name)
        return name

    def _crash_at_seam(self) -> str | None:
        name = self._victim()
        if name is None:
            return None
        outputs = self._rng.randint(1, 8)
        self.cluster.crash_after(name, outputs)
        return f"{name} after {outputs} outputs"

    def _restart(self) -> str | None:
        down = [name for name in self.cluster.names if name not in self.cluster.machines]
        if not down:
            return None
        name = self._rng.choice(down)
        self.cluster.restart(name)
        return name

    def _partition(self) -> str | None:
        cluster, rng = self.cluster, self._rng
        names = cluster.names
        rng.shuffle(names)
        side = names[: rng.randint(1, len(names))]
        leader = cluster.leader
        if leader is not None and rng.random() < self.mix.aim:
            configuration = cluster.machine(leader).configuration
            if configuration.is_joint and rng.random() < 0.7:
                side = list(rng.choice((configuration.voters, configuration.voters_outgoing)))
            else:
                side = [leader, *side[: rng.choice((0, 0, 1))]]
        cluster.partition(side)
        return f"{' '.join(sorted(side))} from the rest"

    def _cut(self) -> str | None:
        name, names = self._victim(), self.cluster.names
        if name is None:
            return None
        pair = [name, self._rng.choice(names)]
        self._rng.shuffle(pair)
        self.cluster.cut(*pair)
        return f"{pair[0]} to {pair[1]}"

    def _heal(self) -> str:
        self.cluster.heal()
        return "all links"

    def _slow(self) -> str | None:
        name = self._victim()
        if name is not None:
            self.cluster.slow(name, self._rng.choice((0.0, 0.1, 0.5)))
        return name

    def _throttle(self) -> str | None:
        name, rate = self._victim(), self._rng.choice((None, 32_000, 125_000))
        if name is not None:
            self.cluster.throttle(name, rate, queue_size=self._rng.choice((1 << 15, 1 << 18)))
        return name and f"{name} to {rate} bytes/s"

    def _pause(self) -> str | None:
        name = self._victim()
        if name is not None:
            self.cluster.pause(name, timers=self._rng.random() < 0.3)
        return name

    def _resume(self) -> str | None:
        paused = [name for name in self.cluster.names if self.cluster.is_paused(name)]
        if not paused:
            return None
        name = self._rng.choice(paused)
        self.cluster.resume(name)
        return name

    def _campaign(self) -> str | None:
        return self._order(self._any(), "campaign")

    def _step_down(self) -> str | None:
        return self._order(self._awake_leader(), "step_down")

    def _forget_leader(self) -> str | None:
        return self._order(self._any(), "forget_leader")

    def _quiesce(self) -> str | None:
        return self._order(self._awake_leader(), "quiesce")

    def _reload(self) -> str | None:
        """Give a random server random values for the `RELOADED` settings, until it restarts."""
        name = self._any()
        if name is not None and self.cluster.has_input(name, "reload"):
            self._load(name, draw_config(self._rng, tiny=False, leases=False))
            self._reloaded.add(name)
        return name

    def _load(self, name: str, config: Config) -> None:
        """Copy the `RELOADED` settings from `config` to the running server `name`."""
        limits = {field: getattr(config, field) for field in RELOADED}
        self.cluster.call(name, "reload", evolve(self.cluster.machine(name).config, **limits))

    def _transfer(self) -> str | None:
        to = self._rng.choice(self.cluster.names)
        name = self._any() if self._rng.random() < 0.2 else self._awake_leader()
        return self._order(name, "transfer", to)

    def _unreachable(self) -> str | None:
        return self._order(self._any(), "unreachable", self._rng.choice(self.cluster.names))

    def _snapshot_failed(self) -> str | None:
        to = self._rng.choice(self.cluster.names)
        return self._order(self._awake_leader(), "snapshot_failed", to)

    def _order(self, name: str | None, method: str, *args: Any) -> str | None:
        if name is None or not self.cluster.has_input(name, method):
            return None
        self.cluster.call(name, method, *args)
        return " ".join((name, *args))

    def _awake_leader(self) -> str | None:
        leader = self.cluster.leader
        return None if leader is None or self.cluster.is_paused(leader) else leader

    def _change(self) -> str | None:
        name = self._awake_leader()
        if name is None or not self.cluster.has_input(name, "change"):
            return None
        change = self._draw_change(name)
        self.cluster.call(name, "change", change)
        return f"{change} at {name}"

    def _draw_change(self, leader: str) -> Change:
        """Choose a random membership change.

        The change never reduces the number of non-witness voters below two.
        Witnesses are never changed.
        """
        rng, names = self._rng, self.cluster.names
        configuration = self.cluster.machine(leader).configuration
        if configuration.is_joint:
            return Change.leave_joint()
        singles: list[SingleChange] = []
        voters = [name for name in configuration.voters if name not in configuration.witnesses]
        for _ in range(rng.choice((1, 1, 2, 3))):
            name = rng.choice(names)
            if name in configuration.witnesses:
                continue
            if name in voters:
                if len(voters) > 2:
                    voters.remove(name)
                    singles.append(rng.choice((RemoveMember, DemoteVoter, AddLearner))(name))
            elif name in configuration.learners and rng.random() < 0.5:
                singles.append(PromoteLearner(name))
            else:
                singles.append(rng.choice((AddVoter, AddVoter, AddLearner))(name))
        transition = rng.choice((Transition.AUTO, Transition.AUTO, *Transition))
        return Change(singles or [AddVoter(leader)], transition)

    def _compact(self) -> str | None:
        name = self._any()
        if name is None:
            return None
        host = self.cluster.machines[name]
        is_able = isinstance(host.machine, Service) and host.applied
        if not (is_able or self.cluster.has_input(name, "compact")):
            return None
        return f"{name} at {self.cluster.compact(name)}"

    def _checkpoint(self) -> str | None:
        name = self._any()
        if name is None or not self.cluster.has_input(name, "compact"):
            return None
        self.cluster.checkpoint(name)
        return name

    def _clock(self) -> str | None:
        name = self._victim()
        if name is None:
            return None
        rate = self._rng.uniform(*self.mix.rates)
        self.cluster.set_clock(name, rate)
        return f"{name} at {rate:.4f}"

    def _disk(self) -> str | None:
        name = self._victim()
        if name is not None:
            slow = self._rng.choice((None, (0.5, 2.0), (0.0, 0.0)))
            self.cluster.set_sync(name, slow)
        return name

    # --- recovery

    def _heal_all(self) -> None:
        """Remove all faults but the slow links, and run all servers but `_removed` and `_dead`."""
        cluster = self.cluster
        self._tell("heal everything")
        cluster.heal()
        cluster.fifo = True
        cluster.conditions(latency=(0.001, 0.01), loss=0.0, duplication=0.0, reordering=0.0)
        cluster.poll_delay, cluster.sync = 0.0, (0.0, 0.01)
        down = {*self._removed(), *self._dead()}
        self._shut_down(down)
        for name in cluster.names:
            cluster.slow(name, 0.0)
            if self._use is not None:  # Its commands may be too large for a slow link.
                cluster.throttle(name, None)
            cluster.set_sync(name, None)
            if name in cluster.machines:
                cluster.machines[name].fuse = 0
            elif name not in down:
                cluster.restart(name)
            if cluster.is_paused(name):
                cluster.resume(name)
            cluster.set_clock(name, 1.0)

    def _shut_down(self, names: set[str]) -> None:
        for name in sorted(names & self.cluster.machines.keys()):
            self.cluster.crash(name)

    def _removed(self) -> list[str]:
        """Return the servers to be shut down because they are not members of the cluster.

        A server that does not learn of its removal keeps starting elections, which can disrupt the
        remaining servers (dissertation 4.2.3). Check-quorum prevents this disruption, so the result
        is empty if check-quorum is enabled.
        """
        if self.mix.config.check_quorum:
            return []
        assert self.cluster.invariants is not None
        configurations = self.cluster.invariants.configurations()
        members = {name for configuration in configurations for name in configuration.members}
        return [name for name in self.cluster.names if name not in members]

    def _dead(self) -> set[str]:
        """Choose crashed servers that will not be restarted, and that the quorum can spare."""
        dead: set[str] = set()
        if self._rng.random() < 0.5:
            for name in self.cluster.names:
                if name not in self.cluster.machines and self._can_spare({*dead, name}):
                    dead.add(name)
        return dead

    def _can_spare(self, names: set[str]) -> bool:
        """Return whether every configuration that may be in effect can do without `names`."""
        invariants = self.cluster.invariants
        assert invariants is not None
        for configuration in invariants.configurations() + invariants.in_force():
            for half in (configuration.voters, configuration.voters_outgoing):
                rest = [name for name in half if name not in names]
                # A witness can have a longer log than every remaining voter, and then no voter can
                # be elected.
                if half and (2 * len(rest) <= len(half) or configuration.witnesses):
                    return False
        return True

    def _check_liveness(self) -> None:
        """Check that the healed cluster commits entries, and that no request remains pending."""
        cluster, config = self.cluster, self.mix.config
        # A real driver calls `wake` when a broken connection is re-established.
        for name in cluster.machines:
            self._order(name, "wake")
            if name in self._reloaded:
                self._load(name, config)
        self._traffic = Traffic()
        check_agreement(cluster, self._is_settled)
        self._traffic.check()
        self._shut_down({*self._removed()})  # A configuration change may have completed.
        last = self._use_once_more()
        for name in cluster.machines:
            if cluster.has_input(name, "read"):
                cluster.read(name)
        timeout = max(config.read_limit, config.forward_limit, 3 * config.election_timeout_limit)
        check_rest(cluster, timeout)
        if not cluster.agreed() or not (last is None or cluster.committed(last)):
            raise InvariantBroken(
                "liveness",
                "the servers did not converge or did not commit the final proposal after all "
                f"faults were healed: {standing(cluster)}",
            )
        if stuck := self._without_outcome():
            raise InvariantBroken(
                "liveness", f"these reads or forwarded proposals never completed: {stuck}"
            )

    def _use_once_more(self) -> LogId | None:
        """Propose a final command and return its `LogId`, or run `use` and return None."""
        cluster = self.cluster
        if self._use is None:
            return cluster.propose(b"last")[0]
        assert cluster.leader is not None
        self._use(cluster, cluster.leader, self._rng)
        return None

    def _is_settled(self) -> bool:
        """Return whether the running members have converged with no pending leader transfer."""
        cluster = self.cluster
        return cluster.agreed() and all(
            cluster.machine(name).status().transferee is None for name in cluster.machines
        )

    def _without_outcome(self) -> list[str]:
        """Describe each read or forwarded proposal that is still pending on a running server."""
        cluster = self.cluster
        assert cluster.invariants is not None
        lives = {(name, host.life) for name, host in cluster.machines.items()}
        forwards = [key for key in sorted(self._forwards) if key[:2] in lives]
        return [str(key) for key in (*forwards, *cluster.invariants.open_reads(cluster.machines))]
