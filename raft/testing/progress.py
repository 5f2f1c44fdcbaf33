"""Liveness checks: a cluster without faults converges and becomes idle.

A cluster that does nothing satisfies every safety invariant, so safety checks alone cannot detect a
stalled cluster. This module defines what a healthy cluster must achieve, and how quickly.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from raft.messages import AppendEntries, InstallSnapshot, Message
from raft.server.window import WINDOW_FIRST
from raft.statemachine.applying.applier import Applier
from raft.statemachine.machine import ReplicatedStateMachine
from raft.testing.invariants import InvariantBroken
from raft.testing.observer import find_part
from raft.testing.service import Service

if TYPE_CHECKING:
    from raft.testing.cluster import Cluster

#: The time within which a cluster must elect a leader and bring all logs into agreement after all
#: faults end, in multiples of the maximum election timeout. `check_agreement` adds `ROUND_TRIP`
#: seconds for each message that the slowest follower needs to catch up.
LIVENESS_TIMEOUTS = 20
#: The maximum duration of one network round trip plus one disk sync in a cluster without faults, in
#: seconds.
ROUND_TRIP = 0.05
#: Without faults, data may take this many times its size divided by the bandwidth, and be sent this
#: many times.
SLOWDOWN_MAX = 2
WASTE_MAX = 2
#: The number of new entries that all members must apply if the log never stops growing.
_GROWTH = 20


class Traffic:
    """Compares the entries and snapshot chunks that are sent with one copy for each receiver."""

    def __init__(self) -> None:
        self._sent = 0
        self._entries: dict[tuple[str, int], int] = {}
        self._snapshots: dict[str, int] = {}

    def count(self, message: Message) -> None:
        if type(message) is AppendEntries:
            self._sent += message.entries.size
            for index, payload in enumerate(message.entries.payloads, message.prev_index + 1):
                self._entries[message.to, index] = len(payload)
        elif type(message) is InstallSnapshot:
            self._sent += len(message.chunk)
            self._snapshots[message.to] = message.size

    def check(self) -> None:
        useful = sum(self._entries.values()) + sum(self._snapshots.values())
        receivers = {to for to, _ in self._entries} | self._snapshots.keys()
        if self._sent > WASTE_MAX * useful + WINDOW_FIRST * len(receivers):
            raise InvariantBroken("waste", f"{self._sent} bytes were sent to copy {useful} bytes")


def check_agreement(cluster: Cluster, is_settled: Callable[[], bool] | None = None) -> None:
    """Run a cluster without faults until all running members have caught up with one leader.

    `is_settled` replaces the default condition: `Cluster.agreed`, or that all members follow a log
    that keeps growing. A timeout raises `InvariantBroken`.
    """
    timeout = max(cluster.config_of(name).election_timeout_limit for name in cluster.names)
    limit = LIVENESS_TIMEOUTS * timeout + ROUND_TRIP * _missing(cluster) + _copy_time(cluster)
    marks: dict[tuple[str, int], int] = {}  # Each leader's last index when it was first seen.

    def keeps_up() -> bool:
        if (leader := cluster.leader) is None or not cluster.leads(leader):
            return False
        raft = cluster.machine(leader)
        mark = marks.setdefault((leader, raft.term), raft.last_index) + _GROWTH
        members = raft.configuration.members
        hosts = [host for name, host in cluster.machines.items() if name in members]
        return cluster.agreed() or all(host.applied >= mark for host in hosts)

    if not cluster.run_until(is_settled or keeps_up, limit, every=0.2):
        raise InvariantBroken(
            "liveness", f"the servers did not converge in time: {standing(cluster)}"
        )


def check_serving(cluster: Cluster) -> None:
    """Check that no server that the simulator built around an application refuses all requests."""
    for name, host in cluster.machines.items():
        if isinstance(host.machine, Service) and host.machine.problem:
            raise InvariantBroken("liveness", f"{name} has stopped: {host.machine.problem}")


def check_rest(cluster: Cluster, seconds: float) -> None:
    """Run a converged cluster without load for `seconds`, and check that it sends few messages.

    A cluster that should quiesce (see `_may_sleep`) must do so, and then send nothing.
    """
    before, deadlines = cluster.messages, _deadlines(cluster)
    cluster.run(seconds)
    if _deadlines(cluster) != deadlines:
        return  # The application's timers keep the cluster busy.
    interval = min(cluster.config_of(name).heartbeat_interval for name in cluster.names)
    most = len(cluster.machines) ** 2 * (20 + 4 * seconds / interval)
    if cluster.messages - before > most:
        problem = f"the idle cluster sent too many messages: {cluster.messages - before}"
        if deadlines:
            problem += f". `next_deadline` stays at {min(deadlines)}: does `expire` remove it?"
        raise InvariantBroken("liveness", problem)
    leader = cluster.leader
    if leader is None or deadlines or not _may_sleep(cluster, leader):
        return
    for _ in range(3):  # A heartbeat that was in flight may wake the group.
        if not cluster.call(leader, "quiesce"):
            raise InvariantBroken(
                "liveness", f"the idle group did not become quiescent: {standing(cluster)}"
            )
        cluster.run(interval)  # Deliver the messages that are still in flight.
        before = cluster.messages
        cluster.run(seconds)
        if cluster.messages == before:
            return
        cluster.run(interval / 3)
    raise InvariantBroken("liveness", f"the quiescent group sent messages: {standing(cluster)}")


def _deadlines(cluster: Cluster) -> set[float]:
    appliers = filter(
        None, (find_part(host.machine, Applier) for host in cluster.machines.values())
    )
    return {at for each in appliers if (at := each._next_deadline()) is not None}  # noqa: SLF001


def standing(cluster: Cluster) -> str:
    """Return a one-line summary of each running server's state, for failure messages."""
    lines = []
    for name in cluster.machines:
        machine = cluster.machine(name)
        lines.append(
            f"{name} is {machine.role.value} in term {machine.term}, leader {machine.leader}, "
            f"last index {machine.last_index}, commit index {machine.commit_index}, "
            f"{machine.configuration}"
        )
    return "; ".join(lines)


def _may_sleep(cluster: Cluster, leader: str) -> bool:
    """Return whether the idle cluster should become quiescent, that is, stop its heartbeats."""
    configuration = cluster.machine(leader).configuration
    members, config = configuration.members, cluster.config_of(leader)
    servers = (
        find_part(host.machine, ReplicatedStateMachine) for host in cluster.machines.values()
    )
    return (
        cluster.has_input(leader, "quiesce")
        and not configuration.is_joint
        and all(name in cluster.machines for name in members)
        and all(cluster.config_of(name).quiescence for name in members)
        and cluster.agreed()
        and all(server._is_idle() for server in servers if server)  # noqa: SLF001
        and not (
            config.priority_transfer
            and any(cluster.config_of(name).priority > config.priority for name in members)
        )
        # A removed server that has not learned of its removal campaigns, which wakes the group.
        and not any(
            name not in members and cluster.machine(name).configuration.is_electable(name)
            for name in cluster.machines
        )
    )


def _missing(cluster: Cluster) -> int:
    """Estimate how many messages the slowest server needs, at one per entry or snapshot chunk."""
    indexes = [cluster.machine(name).last_index for name in cluster.machines]
    chunk = min(cluster.config_of(name).snapshot_chunk_size for name in cluster.names)
    return int(max(indexes) - min(indexes) + _largest_snapshot(cluster) // chunk)


def _largest_snapshot(cluster: Cluster) -> int:
    snapshots = (disk.snapshot for disk in cluster.disks.values())
    return max((found.size for found in snapshots if found is not None), default=0)


def _copy_time(cluster: Cluster) -> float:
    """Return the seconds in which the slowest link drains, and then copies a log to each server."""
    log = max(cluster.machine(name).log_size for name in cluster.machines)
    size: int = len(cluster.machines) * (log + _largest_snapshot(cluster))
    times = (
        max(link.idle_at - cluster.now, 0.0) + SLOWDOWN_MAX * size / link.rate
        for links in cluster.links.values()
        for link in links
    )
    return max(times, default=0.0)
