"""Random faults and membership changes for `GroupCluster`, followed by a check of the result."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from warnings import catch_warnings, filterwarnings

from attrs import define

from raft.config import Config
from raft.groups import Replica
from raft.groups.monitoring.health import TWO_VOTERS
from raft.membership.configuration import Configuration
from raft.statemachine import InlineStateMachine, Settings
from raft.statemachine.cluster.initial import INDEX_GAP
from raft.statemachine.replicated.backups import read_backup
from raft.testing.group_cluster import Call, GroupCluster, Ledger
from raft.testing.invariants import InvariantBroken
from raft.testing.transfer_chaos import TransferChaos

_HOSTS: Final = "abcde"
#: The host of unrelated groups with the same names.
_STRANGER: Final = "x"
#: Hosts that run only during one step, and begin it with empty disks.
_SPARES: Final = "yz"
_UNREADABLE: Final = b"\xff"
#: Each step's method, and its weight.
_STEPS: Final = {
    "write": 8,
    "read": 3,
    "move": 7,
    "add_replica": 1,
    "remove_replica": 1,
    "remove_server": 0.5,
    "create_again": 2,
    "recreate": 0.4,
    "restore": 0.7,
    "restore_survivor": 0.3,
    "restore_elsewhere": 0.4,
    "second_history": 0.3,
    "restore_badly": 0.7,
    "withdraw_restore": 0.4,
    "namesake": 0.4,
    "split": 0.3,
    "lose_disk": 0.6,
    "go_away": 0.4,
    "snapshot": 1,
    "crash": 2,
    "restart": 3,
    "partition": 2,
    "heal": 2,
    "degrade": 1,
    "throttle": 1,
    "replay": 3,
}


class _StrictLedger(Ledger):
    def restore(self, data: bytes, /) -> None:
        data.decode()
        super().restore(data)


@define
class _Bootstrap:
    """The group that the operator wants under a name.

    Attributes:
        callers: The hosts on which `create` may be repeated.
        commands: What the ledger holds at first.
    """

    hosts: list[str]
    generation: int
    state: bytes | None
    callers: list[str]
    commands: list[bytes]


class GroupChaos:
    """Adds, moves and removes replicas under random faults, and checks that the groups recover.

    The faults are crashes, partitions, loss, slow disks and links, a lost disk, a host that returns
    after a long time, and old frames that arrive again. Groups are created repeatedly, split,
    dropped and restored. Restores that fail or are withdrawn, and unrelated groups of the same
    name, must lose no acknowledged write. A group that is restored elsewhere, a second restore, and
    a group that empty hosts create again must stop serving. The hosts detect failures with
    their own heartbeats, and must report no false problem once the groups have recovered.

    With the default application, every fourth seed also copies large states over slow links, and
    checks the time and the traffic against their size.

    Args:
        seed: The same seed reproduces the same run.
        groups: The number of groups.
        application: Returns a new application, whose replicas are compared as in `Cluster`. With
            the default, reads and writes are also checked for linearizability.
        command: Returns the command with the given serial number.
        query: Returns the query with the given serial number. By default, queries are `b""`, and
            an application without a `query` method receives none.

    Attributes:
        cluster: The simulated hosts.
    """

    def __init__(
        self,
        seed: int,
        *,
        groups: int = 2,
        application: Callable[[], Any] = Ledger,
        command: Callable[[int], bytes] = lambda number: b"%d" % number,
        query: Callable[[int], bytes] | None = None,
    ) -> None:
        self.cluster = GroupCluster(
            seed,
            _HOSTS,
            application=_StrictLedger if application is Ledger else application,
            config=Config(quiescence=True, trailing_entries=2, pre_vote=seed % 5 != 4),
            settings=Settings(snapshot_entries=8, membership_timeout=20.0),
            streaming=seed % 2 == 1,
            log_bytes_max=2000 if seed % 3 == 0 else None,
        )
        self._seed, self._rng = seed, self.cluster.rng
        self._is_ledger, self._command, self._query = application is Ledger, command, query
        self._bootstraps: dict[str, _Bootstrap] = {}
        # Each call with its generation, command, and the longest ledger seen before the call.
        self._operations: list[tuple[Call, int, bytes, int]] = []
        self._generations: dict[str, int] = {}  # the highest that each name has had
        self._groups_max = groups + 1
        self._away = self._emptied = ""
        self._emptied_at = 0  # the number of frames until then
        for number in range(groups):
            self._bootstrap(f"g{number}")

    def play(self, steps: int = 60) -> None:
        """Take random steps, end all faults, and check the result.

        Raises:
            InvariantBroken: A check has failed. A note on the exception gives the seed.
        """
        try:
            for name in self._rng.choices(list(_STEPS), list(_STEPS.values()), k=steps):
                getattr(self, f"_{name}")(self._rng.choice(list(self._bootstraps)))
                self.cluster.run(self._rng.choice((0.003, 0.03, 0.2, 0.5, 1.0, 3.0)))
            self._recover()
            for group in self._bootstraps:
                self._check(group)
            self._check_monitors()
            if self._is_ledger and self._seed % 4 == 0:
                TransferChaos(self.cluster).play()
        except Exception as error:
            error.add_note(f"seed {self._seed}, at {self.cluster.now:.3f} s")
            raise

    # --- requests

    def _request(self, group: str, method: str, *arguments: Any, **options: Any) -> Call | None:
        """Make a request on a random replica, which may be outdated or removed."""
        if not (hosts := list(self.cluster.replicas(group))):
            return None
        return self.cluster.request(self._rng.choice(hosts), method, group, *arguments, **options)

    def _operate(self, group: str, method: str, command: bytes, host: str = "") -> None:
        if replicas := self.cluster.replicas(group):
            host = host or self._rng.choice(list(replicas))
            generation = _generation(replicas[host])
            seen = [_length(call) for call, *_ in self._succeeded(group, generation)]
            call = self.cluster.request(host, method, group, command)
            self._operations.append((call, generation, command, max(seen, default=0)))

    def _succeeded(self, group: str, generation: int) -> list[tuple[Call, int, bytes, int]]:
        return [
            each
            for each in self._operations
            if self._is_ledger
            and each[0].succeeded
            and (each[0].group, each[1]) == (group, generation)
        ]

    def _write(self, group: str) -> None:
        self._operate(group, "submit", self._command(len(self._operations)))

    def _read(self, group: str) -> None:
        replicas = self.cluster.replicas(group).values()
        if self._query is not None:
            self._operate(group, "query", self._query(len(self._operations)))
        elif all(hasattr(each.applier.application, "query") for each in replicas):
            self._operate(group, "query", b"")
        else:
            self._write(group)  # `_repair` needs a request that wakes the group.

    def _snapshot(self, group: str) -> None:
        self._request(group, "take_snapshot")

    def _move(self, group: str) -> None:
        replicas = self.cluster.replicas(group)
        source = self._rng.choice([*replicas, *replicas, *_HOSTS])
        others = [host for host in _HOSTS if host != source]
        target = self._rng.choice([host for host in others if host not in replicas] or others)
        self._request(group, "move", source, target, timeout=self._rng.choice((0.15, 3.0, 20.0)))

    def _add_replica(self, group: str) -> None:
        self._request(group, "add_replica", self._rng.choice(_HOSTS), timeout=20.0)

    def _remove_replica(self, group: str) -> None:
        self._request(group, "remove_replica", self._rng.choice(_HOSTS), timeout=20.0)

    def _remove_server(self, group: str) -> None:
        if replicas := list(self.cluster.replicas(group).values()):
            self._request(group, "remove_server", self._rng.choice(replicas).raft.id)

    # --- creating, restoring and dropping groups

    def _next_generation(self, group: str) -> int:
        self._generations[group] = self._generations.get(group, 0) + 1
        return self._generations[group]

    def _bootstrap(
        self, group: str, state: bytes | None = None, snapshot: bytes = b"", among: str = _HOSTS
    ) -> None:
        """Create the next generation from `state`, which holds the application's `snapshot`."""
        hosts = self._rng.sample(among, min(len(among), self._rng.choice((1, 2, 3, 3, 3))))
        if state is None and self._is_ledger and self._rng.random() < 0.5:
            state = snapshot = b"first"
        generation = self._next_generation(group)
        self._bootstraps[group] = _Bootstrap(hosts, generation, state, hosts, snapshot.split())
        self._create_again(group)

    def _create(self, host: str, group: str, hosts: list[str], **options: Any) -> None:
        state = options.get("state")
        if state is not None and (not self._is_ledger or read_backup(iter([state]))[0] is not None):
            options["first_index"] = 2 * INDEX_GAP * options["generation"]  # above all earlier ones
        with catch_warnings():  # The operator gives up the writes that a snapshot lacks.
            filterwarnings("ignore", ".* has not applied its last commands")
            self.cluster.request(host, "create", group, hosts, timeout=20.0, **options)

    def _create_again(self, group: str, *, everywhere: bool = False) -> None:
        wanted = self._bootstraps[group]
        for host in wanted.callers:
            if host in self.cluster.machines and (everywhere or self._rng.random() < 0.7):
                options = {"generation": wanted.generation, "state": wanted.state}
                self._create(host, group, wanted.hosts, **options)

    def _recreate(self, group: str) -> None:
        self._drop(group, self._bootstraps[group].generation)
        self._bootstrap(group)

    def _current(self, group: str) -> dict[str, InlineStateMachine]:
        """Return the replicas of the wanted generation that have applied a leader's entry."""
        return {
            host: machine
            for host, machine in self.cluster.replicas(group).items()
            if _generation(machine) == self._bootstraps[group].generation
            and (machine.raft.term_at(machine.applied_index) or 0) > 1
        }

    def _backup(self, group: str) -> tuple[bytes, bytes] | None:
        """Return a random replica's backup, and the ledger's snapshot in it."""
        if not (replicas := list(self._current(group).values())):
            return None
        applier = self._rng.choice(replicas).applier
        return applier.backup(), applier.application.snapshot() if self._is_ledger else b""

    def _restore(self, group: str) -> None:
        if backup := self._backup(group):
            is_raw = self._is_ledger and self._rng.random() < 0.5
            self._bootstrap(group, backup[is_raw], backup[1])

    def _calm(self, group: str) -> list[str]:
        """End all faults, and return the hosts of a group."""
        self._recover()
        self._await_settled(group)
        self.cluster.run(1.0)
        return list(self.cluster.replicas(group))

    def _restore_survivor(self, group: str) -> None:
        """Restore from a host that has restarted alone, just after it acknowledged a write."""
        cluster, host = self.cluster, self._rng.choice(self._calm(group))
        self._operate(group, "submit", self._command(len(self._operations)), host)
        cluster.wait(self._operations[-1][0])
        application = cluster.replicas(group)[host].applier.application
        snapshot = application.snapshot() if self._is_ledger else b""
        cluster.partition([host])
        cluster.restart(host)
        self._bootstrap(group, cluster.replicas(group)[host].applier.backup(), snapshot)

    def _restore_elsewhere(self, group: str) -> None:
        """Restore a backup onto other hosts, and then once more."""
        cluster, old = self.cluster, self._calm(group)
        others = "".join(host for host in _HOSTS if host not in old)
        if not (others and (backup := self._backup(group))):
            return
        cluster.partition(self._rng.sample(old, self._rng.randint(0, len(old))))
        self._bootstrap(group, *backup, others)
        self._create_again(group, everywhere=True)
        cluster.run(4.0)
        cluster.heal()
        if not self._current(group):  # An earlier group of this name may be in the way.
            return
        self._await_stopped(group, old, "the original of a restored group")
        spare, generation = self._start_empty(_SPARES[0]), self._bootstraps[group].generation
        cluster.run(5.0)  # until all hosts of the original know the first restore
        self._create(spare, group, [spare], generation=generation, state=backup[0])
        self._await_stopped(group, [spare], "a second restore")
        cluster.crash(spare)

    def _second_history(self, group: str) -> None:
        """Let two of a new group's three hosts lose their disks, and create it again."""
        cluster, (first, second) = self.cluster, map(self._start_empty, _SPARES)
        host, other = self._rng.sample(_HOSTS, 2)
        name, hosts = f"{group}/{len(cluster.calls)}", [host, first, second]
        self._recover()
        cluster.wait(cluster.request(host, "create", name, hosts))
        cluster.wait(cluster.request(host, "submit", name, self._command(0)))
        cluster.run(2.0)
        cluster.partition([host])
        cluster.run(0.1)  # A frame in flight would tell an empty host of the first history.
        for spare in _SPARES:
            cluster.lose_disk(spare)
        cluster.wait(cluster.request(first, "create", name, hosts))
        steps = ("move", name, second, other), ("remove_replica", name, host)
        for step in steps[: self._rng.randint(0, 2)]:
            cluster.wait(cluster.request(first, *step))
        cluster.heal()
        cluster.wait(cluster.request(first, "submit", name, self._command(1)))
        self._await_stopped(name, [first, second, other], "a second history")
        if name not in cluster.machines[host]:
            raise InvariantBroken("state-machine-safety", f"a second history has replaced {name}")
        for each in (host, first):
            cluster.wait(cluster.request(each, "drop", name, generation=1))
        for spare in _SPARES:
            cluster.crash(spare)

    def _start_empty(self, host: str) -> str:
        self.cluster.restart(host)
        self.cluster.lose_disk(host)
        return host

    def _await_stopped(self, group: str, hosts: list[str], what: str) -> None:
        machines = self.cluster.machines
        if not self.cluster.run_until(
            lambda: not any(group in machines[host] for host in hosts), 40.0, every=0.5
        ):
            raise InvariantBroken("split-brain", f"{what} still runs: {group} on {hosts}")

    def _split(self, group: str) -> None:
        if len(self._bootstraps) < self._groups_max and (backup := self._backup(group)):
            half = b" ".join(backup[1].split()[::2])
            self._bootstrap(f"{group}/2", *((half, half) if self._is_ledger else backup))

    def _restore_on_one_host(self, group: str, host: str, state: bytes) -> int:
        hosts = [host, *self._rng.sample([each for each in _HOSTS if each != host], 2)]
        generation = self._next_generation(group)
        self._create(host, group, hosts, generation=generation, state=state)
        return generation

    def _restore_badly(self, group: str) -> None:
        if backup := self._backup(group):
            host = self._rng.choice(list(self._current(group)))
            with suppress(ValueError):
                self._restore_on_one_host(group, host, backup[0][:-1])
            if self._is_ledger:
                self._restore_on_one_host(group, host, _UNREADABLE)

    def _withdraw_restore(self, group: str) -> None:
        if backup := self._backup(group):
            cluster, host = self.cluster, self._rng.choice(list(self._current(group)))
            cluster.partition([host])
            generation = self._restore_on_one_host(group, host, backup[0])
            cluster.run(2.0)
            cluster.request(host, "drop", group, generation=generation, timeout=20.0)
            cluster.run(1.0)  # until the drop is durable

    def _namesake(self, group: str) -> None:
        """Let an unrelated group of a higher generation try to add a host of this one."""
        cluster, generation = self.cluster, self._next_generation(group)
        cluster.restart(_STRANGER)
        self._create(_STRANGER, group, [_STRANGER], generation=generation)
        cluster.run(1.0)
        for host in self._current(group):
            cluster.request(_STRANGER, "add_replica", group, host, timeout=0.5)
            cluster.run(1.0)
        cluster.give(_STRANGER, "drop", (group,), generation=generation)
        cluster.run(1.0)

    def _drop(self, group: str, latest: int) -> None:
        """Drop each generation up to `latest` on one host."""
        replicas = self.cluster.replicas(group)
        hosts = {_generation(machine): host for host, machine in replicas.items()}
        for generation, host in hosts.items():
            if generation <= latest:
                self.cluster.give(host, "drop", (group,), generation=generation)

    # --- faults

    def _crash(self, _: str) -> None:
        if len(running := [host for host in _HOSTS if host in self.cluster.machines]) > 3:
            self.cluster.crash(self._rng.choice(running))

    def _restart(self, _: str) -> None:
        hosts = [host for host in _HOSTS if host != self._away]
        down = [host for host in hosts if host not in self.cluster.machines]
        self.cluster.restart(self._rng.choice(down or hosts))

    def _go_away(self, _: str) -> None:
        """Keep a host down until the faults end."""
        self._away = self._away or self._rng.choice(_HOSTS)
        if self._away in self.cluster.machines:
            self.cluster.crash(self._away)

    def _lose_disk(self, group: str) -> None:
        """Empty a host whose peers have heard it, and that one of them needs for a write."""
        cluster = self.cluster
        if self._emptied:
            return
        self._recover()
        self._await_settled(*self._bootstraps)
        cluster.run(1.0)
        hosts = self._rng.sample(list(cluster.replicas(group)), len(cluster.replicas(group)))
        self._emptied = host = hosts[0]
        backups = {
            name: self._backup(name)
            for name in self._bootstraps
            if host in cluster.replicas(name) and len(cluster.replicas(name)) < 3
        }
        cluster.partition(hosts[1:2])
        cluster.run(3.0)
        self._operate(group, "submit", self._command(len(self._operations)), host)
        cluster.run(1.0)
        cluster.partition(hosts[2:3])
        self._emptied_at = len(cluster.frames)
        cluster.lose_disk(host)
        for name, wanted in list(self._bootstraps.items()):
            if backup := backups.get(name):  # The group has lost its quorum.
                self._bootstrap(name, *backup)
            elif wanted.hosts == [host]:  # It would form alone, before it hears of any peer.
                wanted.callers = []
            else:
                self._create_again(name, everywhere=True)
        cluster.run(4.0)

    def _partition(self, _: str) -> None:
        self.cluster.partition(self._rng.sample(_HOSTS, self._rng.choice((1, 2))))

    def _heal(self, _: str) -> None:
        self.cluster.heal()
        self.cluster.conditions(loss=0, duplication=0, reordering=0)
        self.cluster.sync = (0.001, 0.01)
        for host in self.cluster.links:
            self.cluster.throttle(host, None)

    def _throttle(self, _: str) -> None:
        rate = self._rng.choice((4000, 16_000))
        self.cluster.throttle(self._rng.choice(_HOSTS), rate, queue_size=2 * rate)

    def _degrade(self, _: str) -> None:
        self.cluster.conditions(loss=0.15, duplication=0.1, reordering=0.3)
        self.cluster.sync = (0.001, 0.2)

    def _replay(self, _: str) -> None:
        """Deliver a stretch of old frames again. The first frames are the oldest invitations."""
        frames = self.cluster.frames
        begin = self._rng.choice((0, self._rng.randrange(len(frames) + 1)))
        for number, frame in enumerate(frames[begin : begin + 60], begin):
            if frame[1] != self._emptied or number >= self._emptied_at:
                self.cluster.replay(frame)

    # --- the result

    def _recover(self) -> None:
        cluster = self.cluster
        self._heal("")
        self._away = ""
        for host in _HOSTS:
            if host not in cluster.machines:
                cluster.restart(host)
        for group in self._bootstraps:  # A crash may have undone these calls.
            self._create_again(group, everywhere=True)
        for call in cluster.calls:
            cluster.wait(call)

    def _repair(self, group: str) -> None:
        """Do what an operator would about earlier generations, and failed or missing replicas."""
        cluster = self.cluster
        self._drop(group, self._bootstraps[group].generation - 1)
        for host, groups in cluster.machines.items():
            if group in groups.failed:
                cluster.give(host, "remove", (group,))
                self._create_again(group, everywhere=True)
        for host, machine in self._current(group).items():
            voters = {Replica.parse(each).host for each in machine.raft.configuration.voters}
            if self._emptied in voters - set(cluster.machines[host].hosts(group)):
                cluster.wait(
                    cluster.request(host, "remove_replica", group, self._emptied, timeout=9.0)
                )
                return
        if self._emptied:
            self._read(group)  # An idle group would not notice the loss.

    def _await_settled(self, *groups: str) -> None:
        for group in groups:
            for _ in range(24):
                self._repair(group)
                if self.cluster.run_until(partial(self._has_settled, group), 5.0, every=0.5):
                    break
            else:
                replicas = self.cluster.replicas(group).values()
                found = "; ".join(f"{each.raft!r} {each.raft.configuration}" for each in replicas)
                raise InvariantBroken("liveness", f"{group} has not settled: {found}")

    def _check(self, group: str) -> None:
        cluster = self.cluster
        self._await_settled(group)
        self._write(group)
        if not cluster.wait(self._operations[-1][0]).succeeded:
            raise InvariantBroken("liveness", f"{group} accepts no write")
        self._read(group)
        cluster.run(3.0)
        if self._is_ledger:
            ledgers = [
                each.applier.application.commands for each in cluster.replicas(group).values()
            ]
            if any(ledger != ledgers[0] for ledger in ledgers):
                raise InvariantBroken(
                    "state-machine-safety", f"the replicas of {group} have different states"
                )
            self._check_ledger(group, ledgers[0])
        cluster.check_replicas(group)

    def _check_monitors(self) -> None:
        if not self.cluster.run_until(lambda: not self._problems(), 30.0, every=1.0):
            raise InvariantBroken("liveness", f"settled groups have problems: {self._problems()}")

    def _problems(self) -> list[str]:
        """Return what the hosts report of the wanted groups, which may have two voters."""
        return [
            f"{group} on {host}: {problem}"
            for host, monitor in self.cluster.monitors.items()
            for group, problems in monitor.group_problems().items()
            for problem in problems
            if group in self._bootstraps and problem != TWO_VOTERS.text
        ]

    def _has_settled(self, group: str) -> bool:
        """Return whether exactly the voters of the latest generation run, and no change is left."""
        rafts = [machine.raft for machine in self.cluster.replicas(group).values()]
        settled = Configuration(voters=[raft.id for raft in rafts])
        return bool(rafts) and all(
            raft.configuration == settled
            and raft.leader is not None
            and Replica.parse(raft.id).generation == self._bootstraps[group].generation
            for raft in rafts
        )

    def _check_ledger(self, group: str, final: list[bytes]) -> None:
        bootstrap = self._bootstraps[group]
        if len(set(final)) < len(final) or final[: len(bootstrap.commands)] != bootstrap.commands:
            raise InvariantBroken(
                "state-machine-safety", f"{group} has repeated a command or lost its initial state"
            )
        for call, _, command, seen in self._succeeded(group, bootstrap.generation):
            length = _length(call)
            if call.method == "query":
                is_valid = length >= seen and call.outcome.result == final[:length]
            else:
                is_valid = length > seen and final[length - 1 : length] == [command]
            if not is_valid:
                raise InvariantBroken("linearizability", f"{call} is not linearizable")


def _generation(machine: InlineStateMachine) -> int:
    return Replica.parse(machine.raft.id).generation


def _length(call: Call) -> int:
    result = call.outcome.result
    return len(result) if call.method == "query" else int(result)
