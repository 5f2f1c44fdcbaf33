"""The steps of a simulation scenario, such as faults and client calls.

`raft.testing.strategies` lets Hypothesis choose the steps. A step that is impossible in the
cluster's current state does nothing, or raises an error that `Run` can suppress. Any step can
therefore be removed from a scenario, which lets Hypothesis shrink a failing scenario. The part of
this file that is marked "steps of all simulators" is duplicated in `memberlist.testing.steps`.

>>> from raft.testing import Cluster
>>> cluster = Cluster(seed=1)
>>> names = cluster.start(3)
>>> run = Run(cluster)
>>> for step in (Crash("n1"), Restart("n1"), Isolate("n2"), Heal()):
...     run.take(step)
>>> cluster.now
2.0
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, ClassVar, Protocol

from attrs import define, frozen

from raft.testing.service import Service

# --- steps of all simulators

#: The default virtual time, in seconds, for which the simulation runs after each step.
PACE = 0.5


class Step(Protocol):
    """One step of a scenario."""

    def happen(self, cluster: Any) -> object:
        """Apply this test step to `cluster`; return the step's result, if it has one."""


@frozen
class Crash:
    """A step that crashes the process `name`."""

    name: str

    def happen(self, cluster: Any) -> None:
        """Crash the process, if it is running."""
        cluster.expect(self.name)
        if self.name in cluster.machines:
            cluster.crash(self.name)


@frozen
class Restart:
    """A step that restarts the process `name`, after crashing the process if it is running."""

    name: str

    def happen(self, cluster: Any) -> None:
        """Restart the process."""
        cluster.restart(self.name)


@frozen
class Reboot(Restart):
    """A step that restarts `name` with a clock that shows `clock` seconds and runs at `rate`."""

    clock: float
    rate: float = 1.0

    def happen(self, cluster: Any) -> None:
        """Restart the process with the new clock."""
        cluster.set_clock(self.name, self.rate)
        cluster.restart(self.name, clock=self.clock)


@frozen
class Conditions:
    """A step that sets the probabilities that a message is lost, duplicated and reordered."""

    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Set the conditions of all links."""
        cluster.conditions(loss=self.loss, duplication=self.duplication, reordering=self.reordering)


@frozen
class Overlap:
    """A step after which the next `steps` steps begin only `gap` seconds apart."""

    steps: int = 2
    gap: float = 0.0
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Do nothing, because `Run` sets the pace."""


@frozen
class Cut:
    """A step that cuts the link from `source` to `to`; the opposite direction is not affected."""

    source: str
    to: str

    def happen(self, cluster: Any) -> None:
        """Cut the link."""
        cluster.cut(self.source, self.to)


@frozen
class Isolate:
    """A step that partitions the node `name` from all other nodes, in both directions."""

    name: str

    def happen(self, cluster: Any) -> None:
        """Partition the node from all other nodes, replacing any earlier partition."""
        cluster.partition([self.name])


@frozen
class Heal:
    """A step that restores all cut links and ends any network partition."""

    def happen(self, cluster: Any) -> None:
        """Restore all links that were cut or partitioned."""
        cluster.heal()


@frozen
class Throttle:
    """A step that limits the host `name` to `rate` bytes per second; None removes the limit."""

    name: str
    rate: float | None

    def happen(self, cluster: Any) -> None:
        """Set the limit."""
        cluster.throttle(self.name, self.rate)


@frozen
class Pause:
    """A step that pauses the process `name`."""

    name: str

    def happen(self, cluster: Any) -> None:
        """Pause the process, if it is running."""
        cluster.expect(self.name)
        if self.name in cluster.machines:
            cluster.pause(self.name)


@frozen
class Resume:
    """A step that resumes the paused process `name`."""

    name: str

    def happen(self, cluster: Any) -> None:
        """Resume the process, if it is paused."""
        cluster.resume(self.name)


@frozen
class Wait:
    """A step that advances the virtual clock by `seconds`."""

    seconds: float

    def happen(self, cluster: Any) -> None:
        """Run the simulation for `seconds` of virtual time."""
        cluster.run(self.seconds)


@frozen
class Call:
    """A step that calls the input method `method` of the node `name`.

    The method receives `args`, followed by the current virtual time (`now`).
    """

    name: str
    method: str
    args: tuple[Any, ...] = ()

    def happen(self, cluster: Any) -> Any:
        """Call the method and return its result; return None if the node is crashed or paused."""
        cluster.expect(self.name)
        if self.name in cluster.machines and not cluster.is_paused(self.name):
            return cluster.call(self.name, self.method, *self.args)
        return None


@define
class Asked:
    """A client call and its response.

    `kvstore.testing.Operation(*asked)` converts this record to an operation for the linearizability
    checker.

    Attributes:
        call: The `Call` step.
        called: The virtual time of the call.
        returned: The virtual time of the response; None if no response has arrived.
        answer: The response.
    """

    call: Call
    called: float
    returned: float | None = None
    answer: Any = None

    def __iter__(self) -> Iterator[Any]:
        """Yield the arguments with which to build a `kvstore.testing.Operation`.

        The values are, in order: the node's name, the `Call` step, the time of the call, the time
        of the response, and the response. The last two values are omitted if no response has
        arrived.
        """
        yield from (self.call.name, self.call, self.called)
        if self.returned is not None:
            yield from (self.returned, self.answer)


class Run:
    """Runs a scenario's steps on a cluster, and records the responses to client calls.

    An event with the attributes `request` and either `answer` or `result` is a response. It
    matches a call if both are on the same node and the response's `request` equals the request
    number that the call returned. A call that returns None gets no response. Responses are read
    from `cluster.trace`, so do not create the cluster with `trace=False`.

    Args:
        cluster: A simulated cluster whose nodes have been started.
        refusals: Exception types to suppress when a step raises them. A call that raises such an
            exception is not recorded.
        pace: The virtual time, in seconds, for which the simulation runs after each step. A step's
            own `pace` attribute overrides this value.

    Attributes:
        asked: The client calls and their responses, in the order of the calls.
    """

    def __init__(
        self, cluster: Any, *, refusals: Iterable[type[Exception]] = (), pace: float = PACE
    ) -> None:
        self.cluster = cluster
        self.asked: list[Asked] = []
        self._refusals = tuple(refusals)
        self._pace = pace
        self._gaps: list[float] = []
        self._seen = len(cluster.trace)
        self._waiting: dict[tuple[str, Any], Asked] = {}

    def take(self, step: Step) -> None:
        """Perform a step of the scenario, then run the simulation for `pace` seconds."""
        if not hasattr(step, "happen"):
            raise TypeError(
                f"expected a step, such as Crash('n1') or a step generated by `calls`, not {step!r}"
            )
        self.hear()
        # A restarted server reuses request numbers, so discard the server's pending calls.
        if isinstance(step, Crash | Restart):
            for key in [key for key in self._waiting if key[0] == step.name]:
                del self._waiting[key]
        began = self.cluster.now
        with suppress(*self._refusals):
            number = step.happen(self.cluster)
            if isinstance(step, Call):
                asked = Asked(step, began)
                self.asked.append(asked)
                if number is not None:
                    self._waiting[step.name, number] = asked
        self.cluster.run(getattr(step, "pace", self._gaps.pop() if self._gaps else self._pace))
        if isinstance(step, Overlap):
            self._gaps = [step.gap] * (step.steps - 1)
        self.hear()

    def hear(self) -> None:
        """Match new responses in the cluster's event trace with the calls that await them.

        Each matched call records the response and the time of the response.
        """
        trace = self.cluster.trace
        for time, name, event in trace[self._seen :]:
            field = "answer" if hasattr(event, "answer") else "result"
            if hasattr(event, "request") and hasattr(event, field):
                asked = self._waiting.pop((name, event.request), None)
                if asked is not None:
                    asked.returned, asked.answer = time, getattr(event, field)
        self._seen = len(trace)


# --- end of the steps of all simulators


@frozen
class Propose:
    """A step that proposes a command at the leader, if there is a leader that is not paused.

    A `raft.statemachine` server receives the command with `submit`.
    """

    payload: bytes

    def happen(self, cluster: Any) -> None:
        """Propose `payload` on the leader, unless there is no leader or the leader is paused."""
        leader = cluster.leader
        if leader is None or cluster.is_paused(leader):
            return
        if cluster.has_input(leader, "propose_many"):
            cluster.propose(self.payload, at=leader)
        else:
            cluster.call(leader, "submit", self.payload)


@frozen
class Compact:
    """A step in which the running servers take snapshots and compact their logs.

    It keeps no trailing entries, unless the cluster was given a `config`. It skips paused servers,
    and custom servers without a `compact` method.
    """

    def happen(self, cluster: Any) -> None:
        """Compact each log that has applied entries after its snapshot."""
        cluster.compact_all()


@frozen
class SendSnapshot:
    """A step that compacts the logs and restores all links, so a lagging server gets a snapshot.

    Unlike `Compact`, it never keeps trailing entries, and includes custom servers that are built
    on `raft.statemachine`.
    """

    def happen(self, cluster: Any) -> None:
        """Compact the logs, and heal the network."""
        cluster.compact_all(force=True)
        cluster.heal()


@frozen
class IsolateDuringTransfer:
    """A step that isolates the leader as it transfers leadership, so two servers act as leaders."""

    def happen(self, cluster: Any) -> None:
        """Start a transfer to another voter, and partition the leader from all servers."""
        leader = cluster.leader
        if leader and not cluster.is_paused(leader) and cluster.has_input(leader, "transfer"):
            others = {*cluster.machine(leader).configuration.voters} - {leader}
            cluster.call(leader, "transfer", min(others, default=leader))
            cluster.partition([leader])


@frozen
class Upgrade:
    """A step that lets the cluster activate the application's next version.

    `play` starts an empty cluster one version below the latest for each `Upgrade` in the scenario,
    within `supported_versions`.
    """

    def happen(self, cluster: Any) -> None:
        """Make every server support one more version."""
        cluster.withhold_versions(max(0, cluster.withheld_versions - 1))


@frozen
class SkipToDeadline:
    """A step that pauses all servers until the application's next deadline, so `expire` runs.

    It applies to deadlines from ten seconds to ten years away, and skips custom servers.
    """

    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Advance the time without heartbeats, then wait for the election that follows."""
        leader = cluster.leader
        running = [name for name in cluster.machines if not cluster.is_paused(name)]
        if leader not in running or not isinstance(cluster.machines[leader].machine, Service):
            return
        host = cluster.machines[leader]
        wait = host.clock.shared(host.machine.deadline) - cluster.now
        if not 10 <= wait <= 10 * 365 * 86_400:
            return
        for name in running:
            cluster.pause(name)
        cluster.run(wait + 0.001)  # allows for rounding
        host.machine.reach_deadline(host.clock.local(cluster.now))
        cluster.pump(leader)
        for name in running:
            cluster.resume(name)
        cluster.run(3.0)


@frozen
class CrashSoon:
    """A step that schedules a crash of the server `name`.

    `outputs` (at least 1) is the number of outputs that the server emits before it crashes. The
    step does not wait for the crash or advance the virtual clock.
    """

    name: str
    outputs: int
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """If the server is running, make it crash after it has produced `outputs` more outputs."""
        if self.name in cluster.machines:
            cluster.crash_after(self.name, self.outputs)
