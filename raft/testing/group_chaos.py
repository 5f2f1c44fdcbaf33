"""Random faults and membership changes for `GroupCluster`, followed by a check of the result."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from attrs import define

from raft.config import Config
from raft.groups import Replica
from raft.membership.configuration import Configuration
from raft.statemachine import InlineStateMachine, Settings
from raft.testing.group_cluster import Call, GroupCluster, Ledger
from raft.testing.invariants import InvariantBroken
from raft.testing.transfer_chaos import TransferChaos

_HOSTS: Final = "abcde"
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
    "snapshot": 1,
    "crash": 2,
    "restart": 3,
    "partition": 2,
    "heal": 2,
    "degrade": 1,
    "throttle": 1,
    "replay": 3,
}


@define
class _Bootstrap:
    hosts: list[str]
    generation: int
    state: bytes | None


class GroupChaos:
    """Adds, moves and removes replicas under random faults, and checks that the groups recover.

    The faults are crashes, partitions, loss, slow disks and links, and old frames that arrive
    again, also from removed replicas. Groups are created repeatedly, dropped, and created under
    the same name.

    With the default application, every fourth seed also copies large states over slow links, and
    checks the time and the traffic against their size.

    Args:
        seed: The same seed reproduces the same run.
        groups: The number of groups.
        application: Returns a new application. Its replicas' `snapshot` results must be equal at
            the end. With the default, reads and writes are also checked for linearizability.
        command: Returns the command with the given serial number.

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
    ) -> None:
        self.cluster = GroupCluster(
            seed,
            _HOSTS,
            application=application,
            config=Config(quiescence=True, trailing_entries=2, pre_vote=seed % 5 != 4),
            settings=Settings(snapshot_entries=8, membership_timeout=20.0),
            streaming=seed % 2 == 1,
            log_bytes_max=2000 if seed % 3 == 0 else None,
        )
        self._seed, self._rng = seed, self.cluster.rng
        self._is_ledger, self._command = application is Ledger, command
        self._bootstraps: dict[str, _Bootstrap] = {}
        # Each call with its generation, command, and the longest ledger seen before the call.
        self._operations: list[tuple[Call, int, bytes, int]] = []
        for number in range(groups):
            self._bootstrap(f"g{number}", 1)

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

    def _operate(self, group: str, method: str, command: bytes) -> None:
        if replicas := self.cluster.replicas(group):
            host = self._rng.choice(list(replicas))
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
        self._operate(group, "query", b"")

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

    def _bootstrap(self, group: str, generation: int) -> None:
        hosts = self._rng.sample(_HOSTS, self._rng.choice((1, 2, 3, 3, 3)))
        state = self._rng.choice((None, b"first")) if self._is_ledger else None
        self._bootstraps[group] = _Bootstrap(hosts, generation, state)
        self._create_again(group)

    def _create_again(self, group: str, *, everywhere: bool = False) -> None:
        bootstrap = self._bootstraps[group]
        for host in bootstrap.hosts:
            if host in self.cluster.machines and (everywhere or self._rng.random() < 0.7):
                options = {"generation": bootstrap.generation, "state": bootstrap.state}
                self.cluster.request(
                    host, "create", group, bootstrap.hosts, timeout=20.0, **options
                )

    def _recreate(self, group: str) -> None:
        generation = self._bootstraps[group].generation
        self._drop(group, generation)
        self._bootstrap(group, generation + 1)

    def _drop(self, group: str, latest: int) -> None:
        """Drop each generation up to `latest` on one host."""
        replicas = self.cluster.replicas(group)
        hosts = {_generation(machine): host for host, machine in replicas.items()}
        for generation, host in hosts.items():
            if generation <= latest:
                self.cluster.give(host, "drop", (group,), generation=generation)

    # --- faults

    def _crash(self, _: str) -> None:
        if len(self.cluster.machines) > 3:
            self.cluster.crash(self._rng.choice(list(self.cluster.machines)))

    def _restart(self, _: str) -> None:
        down = [host for host in _HOSTS if host not in self.cluster.machines]
        self.cluster.restart(self._rng.choice(down or _HOSTS))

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
        for frame in frames[begin : begin + 60]:
            self.cluster.replay(frame)

    # --- the result

    def _recover(self) -> None:
        cluster = self.cluster
        self._heal("")
        for host in _HOSTS:
            if host not in cluster.machines:
                cluster.restart(host)
        for group, bootstrap in self._bootstraps.items():  # A crash may have undone these calls.
            self._create_again(group, everywhere=True)
            self._drop(group, bootstrap.generation - 1)
        for call in cluster.calls:
            cluster.wait(call)

    def _check(self, group: str) -> None:
        cluster = self.cluster
        if not cluster.run_until(lambda: self._has_settled(group), 120.0, every=0.5):
            replicas = cluster.replicas(group).values()
            found = "; ".join(f"{each.raft!r} {each.raft.configuration}" for each in replicas)
            raise InvariantBroken("liveness", f"{group} has not settled: {found}")
        self._write(group)
        if not cluster.wait(self._operations[-1][0]).succeeded:
            raise InvariantBroken("liveness", f"{group} accepts no write")
        cluster.run(3.0)
        applications = [each.applier.application for each in cluster.replicas(group).values()]
        if len({application.snapshot() for application in applications}) != 1:
            raise InvariantBroken(
                "state-machine-safety", f"the replicas of {group} have different states"
            )
        if self._is_ledger:
            self._check_ledger(group, applications[0].commands)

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
        if len(set(final)) < len(final) or (bootstrap.state and final[0] != bootstrap.state):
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
