"""Random requests that copy data over slow links, with bounds on their time and traffic."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from attrs import define

from raft.testing.group_cluster import Call, GroupCluster
from raft.testing.invariants import InvariantBroken
from raft.testing.progress import SLOWDOWN_MAX, WASTE_MAX

#: The allowance for elections and backoff in seconds, and for a group's heartbeats in bytes per
#: second.
_RECOVERY: Final = 15.0
_UPKEEP: Final = 5000


@define
class _Job:
    """A request that can be repeated. `size` is the sum of all copies that it needs, in bytes."""

    size: int
    start: Callable[[], Call]


class TransferChaos:
    """Creates groups of `Ledger`s on a cluster with slow links, then makes rounds of requests.

    The faults of a round are too short to excuse a failed transfer. They end, and the links stay
    slow.
    """

    def __init__(self, cluster: GroupCluster) -> None:
        self._cluster, self._rng = cluster, cluster.rng
        self._hosts = list(cluster.machines)
        self._rate = self._rng.choice((64_000, 125_000, 400_000))
        count, seconds = self._rng.choice((1, 3, 8)), self._rng.choice((2, 6, 20))
        largest = int(2 * seconds * self._rate / count)
        self._sizes = {f"t{number}": self._rng.randrange(1, largest) for number in range(count)}

    def play(self) -> None:
        """Raise `InvariantBroken` if a request fails, or a round exceeds a bound."""
        cluster, rng = self._cluster, self._rng
        slow = rng.sample(self._hosts, rng.choice((1, 1, 2)))
        self._throttle(slow if rng.random() < 0.4 else [])
        latency = cluster.latency
        cluster.conditions(latency=rng.choice((latency, (0.025, 0.025))))
        # Most groups start on the same hosts, so that their requests compete.
        usual = rng.sample(self._hosts, 3)
        self._round([self._create(group, usual) for group in self._sizes], has_faults=False)
        self._throttle(slow)
        for _ in range(2):
            request, target = rng.choice((self._move, self._move, self._write)), rng.choice(slow)
            jobs = [job for group in self._sizes for job in request(group, target)]
            self._round(jobs, has_faults=rng.random() < 0.5)
        cluster.conditions(latency=latency)
        for host in slow:
            cluster.throttle(host, None)

    def _throttle(self, hosts: list[str]) -> None:
        for host in hosts:
            queue_size = self._rng.choice((1 << 16, 1 << 18, 1 << 22))
            self._cluster.throttle(host, self._rate, queue_size=queue_size)

    # --- requests

    def _create(self, group: str, usual: list[str]) -> _Job:
        hosts = self._rng.sample(usual if self._rng.random() < 0.8 else self._hosts, 3)
        state = b"x" * self._sizes[group]
        start = partial(self._cluster.request, hosts[0], "create", group, hosts, state=state)
        return _Job(2 * len(state), start)

    def _move(self, group: str, target: str) -> list[_Job]:
        holders = list(self._cluster.replicas(group))
        if target in holders:
            source, target = target, self._rng.choice([h for h in self._hosts if h not in holders])
        else:
            source = self._rng.choice(holders)
        host = self._rng.choice([each for each in holders if each != source])
        start = partial(self._cluster.request, host, "move", group, source, target)
        return [_Job(self._sizes[group], start)]

    def _write(self, group: str, _: str) -> list[_Job]:
        """Return writes that fill a slow link for a second, together with the other groups'."""
        host = self._rng.choice(list(self._cluster.replicas(group)))
        size = self._rate // len(self._sizes) // 16
        self._sizes[group] += 8 * size
        start = partial(self._cluster.request, host, "submit", group, b"y" * size)
        # A follower that misses the writes can need a snapshot.
        return [_Job(3 * size + self._sizes[group] // 8, start) for _ in range(8)]

    # --- rounds

    def _round(self, jobs: list[_Job], *, has_faults: bool) -> None:
        cluster, first = self._cluster, len(self._cluster.frames)
        calls = [job.start() for job in jobs]
        useful = sum(job.size for job in jobs)
        what = f"{len(jobs)} {calls[0].method} requests of {useful} bytes in total"
        if has_faults:
            cluster.run(self._rng.uniform(0.0, min(useful / self._rate, 4.0)))
            self._disturb()
            first = len(cluster.frames)
        began, limit = cluster.now, _RECOVERY + SLOWDOWN_MAX * useful / self._rate
        if not cluster.run_until(lambda: self._has_ended(jobs, calls), limit, every=0.25):
            raise InvariantBroken(
                "progress", f"{what} at {self._rate} bytes/s took more than {limit:.0f} s"
            )
        sent = sum(len(data) for *_, data in cluster.frames[first:])
        if sent > WASTE_MAX * useful + _UPKEEP * len(self._sizes) * (cluster.now - began + 1):
            raise InvariantBroken("waste", f"{sent} bytes were sent for {what}")

    def _disturb(self) -> None:
        cluster, host = self._cluster, self._rng.choice(self._hosts)
        faults: list[Callable[[], Any]] = [
            partial(cluster.crash, host),
            partial(cluster.partition, [host]),
            partial(cluster.pause, host),
            partial(cluster.conditions, loss=0.15, duplication=0.1, reordering=0.3),
        ]
        self._rng.choice(faults)()
        cluster.run(self._rng.uniform(0.1, 3.0))
        cluster.heal()
        cluster.conditions(loss=0, duplication=0, reordering=0)
        cluster.resume(host)
        if host not in cluster.machines:
            cluster.restart(host)

    def _has_ended(self, jobs: list[_Job], calls: list[Call]) -> bool:
        for number, call in enumerate(calls):
            has_failed = call.outcome is not None and not call.succeeded
            # A write has a fixed timeout, which can pass while its host receives a snapshot.
            if call.is_lost or (has_failed and call.method == "submit"):
                calls[number] = jobs[number].start()
            elif has_failed:
                raise InvariantBroken("progress", f"{call} failed on a working link")
        return all(call.succeeded for call in calls) and all(map(self._has_caught_up, self._sizes))

    def _has_caught_up(self, group: str) -> bool:
        rafts = [machine.raft for machine in self._cluster.replicas(group).values()]
        return len(rafts) == 3 and all(
            raft.leader is not None and raft.applied_index == rafts[0].last_index for raft in rafts
        )
