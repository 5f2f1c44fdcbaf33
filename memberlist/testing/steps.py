"""Faults and client calls in a simulated cluster, as readable and repeatable steps.

This module defines the step classes, and `Run`, which performs steps and advances the virtual clock
after each step. `memberlist.testing.strategies` lets Hypothesis generate steps. A fault that does
not apply, such as crashing a crashed process, does nothing, so that Hypothesis can remove steps
from a failing scenario. The section of this file that is marked "steps of all simulators" is
duplicated in `raft.testing.steps`.

>>> from memberlist.testing import Cluster
>>> cluster = Cluster(seed=1)
>>> names = cluster.start(3)
>>> run = Run(cluster)
>>> for step in (Crash("n2"), Restart("n2"), Join("n2", "n1")):
...     run.take(step)
>>> cluster.converged()
True
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, ClassVar, Protocol

from attrs import define, frozen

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
class Join:
    """A step in which the member `name` joins the cluster through the member `seed`."""

    name: str
    seed: str

    def happen(self, cluster: Any) -> None:
        """Start the join, unless the joining member is crashed or paused."""
        if self.name in cluster.machines and not cluster.is_paused(self.name):
            cluster.join(self.name, self.seed)


@frozen
class Start:
    """The first step of a scenario, which tells `play` how to start an empty cluster.

    Attributes:
        clocks: The times that the clocks of `n1`, `n2`, ... show.
        wait: Whether the next step waits until the members know each other. Only members with
            disks can go without, so that faults strike while they form a cluster.
    """

    clocks: tuple[float, ...] = ()
    wait: bool = True
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Do nothing, because the members have started."""


@frozen
class Partition:
    """A step that partitions the members `names` from the others."""

    names: tuple[str, ...]

    def happen(self, cluster: Any) -> None:
        """Replace any earlier partition."""
        cluster.partition(self.names)


@frozen
class CrashAll:
    """A step that crashes all members at once, as a power failure does."""

    def happen(self, cluster: Any) -> None:
        """Crash the running members."""
        for name in list(cluster.machines):
            cluster.crash(name)


@frozen
class CrashOnWrite:
    """A step that schedules a crash of `name` after `operations` more disk writes and syncs."""

    name: str
    operations: int = 1
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Schedule the crash, if the member is running and has a disk."""
        cluster.expect(self.name)
        if self.name in cluster.machines and self.name in cluster.disks:
            cluster.crash_on_write(self.name, self.operations)


@frozen
class LoseDisk(Restart):
    """A step that restarts the member `name` with an empty disk."""

    def happen(self, cluster: Any) -> None:
        """Replace the disk and restart the member."""
        cluster.restart(self.name, lose_disk=True)


#: The default time, in seconds, for servers to form a cluster or to replace one of them.
REPAIR_TIME = 10.0


@frozen
class Recover:
    """A step that ends all faults, restarts and joins the members, and waits for `seconds`."""

    seconds: float = REPAIR_TIME
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """End the faults and wait. A member that has left does not rejoin."""
        cluster.heal()
        cluster.conditions(loss=0.0, duplication=0.0, reordering=0.0)
        for name in cluster.names:
            if name not in cluster.machines:
                cluster.restart(name, remembered=True)
            if name in cluster.disks:
                cluster.crash_on_write(name, None)
            cluster.slow(name, 0.0)
            cluster.throttle(name, None)
            cluster.resume(name)
        here = [name for name in cluster.names if not cluster.has_left(name)]
        for name in here[1:]:
            cluster.join(name, here[0])
        cluster.run(self.seconds)
