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

from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count, groupby
from typing import Any, ClassVar, NamedTuple, Protocol

from attrs import define, field, fields, frozen, has

from memberlist.testing.clients import CallFailed, Codec, Task

# --- steps of all simulators

#: The default virtual time, in seconds, for which the simulation runs after each step.
PACE = 0.5
#: The default time, in seconds, for servers to form a cluster or to replace one of them.
REPAIR_TIME = 10.0
#: Seconds after a call for which the end of a scenario awaits its response.
_CALL_TIME = 5.0
#: Seconds for which the end of a scenario awaits the clients.
_CLIENT_TIME = 30.0
_PLAIN = Codec()
#: The maximum number of calls in a timeline, and of characters of a value in it.
_CALLS_MAX, _WIDTH = 60, 100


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
class Redeploy(Restart):
    """A step that restarts `name` with the new release: `Birth.upgraded` is true from now on."""

    def happen(self, cluster: Any) -> None:
        """Restart the process with the new release."""
        cluster.expect(self.name)
        cluster.upgraded.add(self.name)
        cluster.restart(self.name)


@frozen
class CrashAll:
    """A step that crashes all nodes at once, as a power failure does."""

    def happen(self, cluster: Any) -> None:
        """Crash the running nodes."""
        for name in list(cluster.machines):
            cluster.crash(name)


@frozen
class CrashSoon:
    """A step that schedules a crash of `name` after `outputs` (at least 1) more outputs."""

    name: str
    outputs: int
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Schedule the crash, if the node is running."""
        if self.name in cluster.machines:
            cluster.crash_after(self.name, self.outputs)


@frozen
class CrashOnWrite:
    """A step that schedules a crash of `name` after `operations` more disk operations."""

    name: str
    operations: int = 1
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Schedule the crash, if the node is running and has a disk."""
        cluster.expect(self.name)
        if self.name in cluster.machines and self.name in cluster.disks:
            cluster.crash_on_write(self.name, self.operations)


@frozen
class Start:
    """The first step of a scenario, which tells `play` how to start an empty cluster.

    Attributes:
        clocks: The times that the clocks of `n1`, `n2`, ... show.
        wait: Whether the next step waits until the cluster has formed. Gossip members without
            disks always wait.
    """

    clocks: tuple[float, ...] = ()
    wait: bool = True
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """Do nothing, because the nodes have started."""


@frozen
class Recover:
    """A step that ends all faults, and waits for `seconds`.

    Crashed nodes restart, and gossip members that have not left join each other.
    """

    seconds: float = REPAIR_TIME
    pace: ClassVar[float] = 0.0

    def happen(self, cluster: Any) -> None:
        """End the faults and wait."""
        cluster.end_faults()
        cluster.run(self.seconds)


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
class Partition:
    """A step that partitions the nodes `names` from the others."""

    names: tuple[str, ...]

    def happen(self, cluster: Any) -> None:
        """Replace any earlier partition."""
        cluster.partition(self.names)


@frozen
class Heal:
    """A step that restores all cut links and ends any network partition."""

    def happen(self, cluster: Any) -> None:
        """Restore all links that were cut or partitioned."""
        cluster.heal()


@frozen
class Delay:
    """A step that holds back the packets to `name` for `seconds`, and then delivers them all.

    Packets that are sent before a partition arrive despite it.
    """

    name: str
    seconds: float

    def happen(self, cluster: Any) -> None:
        """Delay the packets."""
        cluster.delay(self.name, self.seconds)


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
class FastForward(Wait):
    """A `Wait` that costs less, because timers may fire late; see `Cluster.fast_forward`."""

    def happen(self, cluster: Any) -> None:
        """Run the simulation for `seconds` of virtual time."""
        cluster.fast_forward(self.seconds)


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


@frozen(repr=False)
class StartClient:
    """A step that starts the `async` function `function(client, *args)` on the node `name`.

    The function gets a `Client`, and runs during the following steps. Its result is the step's
    response. An uncaught `CallFailed` is the step's failure; any other exception fails the test.

    Attributes:
        pause: Seconds for which the client, but not its node, pauses just before one call.
        pause_after: The number of calls before that call.
    """

    name: str
    function: Callable[..., Any]
    args: tuple[Any, ...] = ()
    pause: float = 0.0
    pause_after: int = 1

    @property
    def method(self) -> str:
        """The name of the function."""
        return getattr(self.function, "__name__", None) or repr(self.function)

    def __repr__(self) -> str:
        pause = f", pause={self.pause}, pause_after={self.pause_after}" if self.pause else ""
        return f"StartClient({self.name!r}, {self.method}, {self.args!r}{pause})"

    def happen(self, cluster: Any) -> None:
        """Check the name. `Run` starts the client."""
        cluster.expect(self.name)


@define
class Asked:
    """A client call and its response.

    `kvstore.testing.Operation(*asked)` converts this record to an operation for the linearizability
    checker.

    Attributes:
        call: The `Call` step, or a `Call` with the node, function name and arguments of `client`.
        called: The virtual time of the call.
        returned: The virtual time of the response; None if no response has arrived.
        answer: The response.
        failure: Why the call ended without a response; None if it has one or is still pending.
        client: The `StartClient` step; None for a `Call` step.
        is_request: False if the method returned no request number, so that no response can follow.
    """

    call: Call
    called: float
    returned: float | None = None
    answer: Any = None
    failure: CallFailed | None = field(default=None, eq=False, kw_only=True)
    client: StartClient | None = field(default=None, kw_only=True)
    is_request: bool = field(default=True, eq=False, repr=False, kw_only=True)

    @property
    def indeterminate(self) -> bool:
        """Whether the call has no response, but may have taken effect."""
        return self.returned is None and (self.failure is None or self.failure.indeterminate)

    def __iter__(self) -> Iterator[Any]:
        """Yield the arguments with which to build a `kvstore.testing.Operation`.

        The values are, in order: the node's name, the `Call` step, the time of the call, the time
        of the response, and the response. The last two values are omitted if no response has
        arrived.
        """
        yield from (self.call.name, self.call, self.called)
        if self.returned is not None:
            yield from (self.returned, self.answer)


class History(list[Asked]):
    """The calls of a scenario, in order.

    Attributes:
        timeline: The run's steps, calls, outcomes and changes of leader, one on each line. Clients
            are numbered. Of more than 60 calls, it has each caller's first and last ones.
    """

    timeline = ""


class _Entry(NamedTuple):
    """A line of the timeline. Clients are numbered from 1."""

    time: float
    item: Step | Asked | str
    client: int = 0


class Run:
    """Runs a scenario's steps on a cluster, and records the responses to client calls.

    An event with the attributes `request` and either `answer` or `result` is a response. It
    matches a call if both are on the same node and the response's `request` equals the request
    number that the call returned. An event with `request` and `indeterminate` is a failure. A call
    that returns no request number gets no response. Responses are read from `cluster.trace`, so do
    not create the cluster with `trace=False`.

    Args:
        cluster: A simulated cluster whose nodes have been started.
        refusals: Exception types to suppress when a step raises them. A call that raises such an
            exception is recorded only with `include_refused`.
        pace: The virtual time, in seconds, for which the simulation runs after each step. A step's
            own `pace` attribute overrides this value.
        include_refused: Whether `asked` includes the calls that raised one of `refusals`.

    Attributes:
        asked: The client calls and their responses, in the order of the calls.
    """

    def __init__(
        self,
        cluster: Any,
        *,
        refusals: Iterable[type[Exception]] = (),
        pace: float = PACE,
        include_refused: bool = False,
    ) -> None:
        self.cluster = cluster
        self.asked = History()
        self._refusals = tuple(refusals)
        self._includes_refused = include_refused
        self._pace = pace
        self._gaps: list[float] = []
        self._seen = len(cluster.trace)
        self._crashes_seen = len(cluster.crashes)
        self._waiting: dict[tuple[str, Any], Asked] = {}
        self._decoders: dict[tuple[str, Any], Callable[[Any], Any]] = {}
        self._tasks: list[Task] = []
        self._client_numbers = count(1)
        self._log: list[_Entry] = []

    def take(self, step: Step) -> None:
        """Perform a step of the scenario, then run the simulation for `pace` seconds."""
        if not hasattr(step, "happen"):
            raise TypeError(
                f"expected a step, such as Crash('n1') or a step generated by `calls`, not {step!r}"
            )
        self.hear()
        if isinstance(step, Call | StartClient):
            self._ask(step)
        else:
            self._log.append(_Entry(self.cluster.now, step))
            with suppress(*self._refusals):
                step.happen(self.cluster)
        self.cluster.run(getattr(step, "pace", self._gaps.pop() if self._gaps else self._pace))
        if isinstance(step, Overlap):
            self._gaps = [step.gap] * (step.steps - 1)
        self.hear()

    def _ask(self, step: Call | StartClient, by_client: int = 0, codec: Codec = _PLAIN) -> Asked:
        cluster, name, client = self.cluster, step.name, by_client
        if isinstance(step, StartClient):
            asked = Asked(Call(name, step.method, step.args), cluster.now, client=step)
            client = next(self._client_numbers)
        else:
            asked = Asked(step, cluster.now)
            if by_client:
                step = Call(name, step.method, tuple(map(codec.encode, step.args)))
        self._log.append(_Entry(cluster.now, asked, client))
        is_running = name in cluster.machines and not cluster.is_paused(name)
        try:
            number = step.happen(cluster)
        except self._refusals as error:
            asked.failure = CallFailed(str(error), indeterminate=False, cause=error)
            if self._includes_refused and not by_client:
                self.asked.append(asked)
            return asked
        if not by_client:
            self.asked.append(asked)
        if not is_running:
            asked.failure = CallFailed(f"{name} is crashed or paused", indeterminate=False)
        elif isinstance(step, StartClient):
            call, log = partial(self._call_for_client, client), partial(self._note, client)
            self._tasks.append(task := Task(cluster, asked, call, log, self.hear))
            task.advance()
        elif isinstance(number, Hashable) and not isinstance(number, bool | None):
            self._waiting[name, number], self._decoders[name, number] = asked, codec.decode
        elif by_client:
            asked.returned, asked.answer = cluster.now, codec.decode(number)
        else:
            asked.is_request = False
        return asked

    def _call_for_client(
        self, client: int, name: str, method: str, args: tuple[Any, ...], codec: Codec
    ) -> Asked:
        self.hear()
        return self._ask(Call(name, method, args), client, codec)

    def _note(self, client: int, text: str) -> None:
        self._log.append(_Entry(self.cluster.now, text, client))

    def hear(self) -> None:
        """Match new responses and failures in the trace with the calls that await them."""
        trace, crashes = self.cluster.trace, self.cluster.crashes[self._crashes_seen :]
        # A node's next process reuses the request numbers.
        ended = {name: time for time, name in reversed(crashes)}
        for time, name, event in trace[self._seen :]:
            if hasattr(event, "request") and time <= ended.get(name, time):
                self._match(time, name, event)
            elif text := self.describe_event(name, event):
                self._log.append(_Entry(time, text))
        self._seen = len(trace)
        self._crashes_seen += len(crashes)
        self._log += [_Entry(time, f"{name} crashes") for time, name in crashes]
        for key in [key for key in self._waiting if key[0] in ended] if ended else ():
            asked = self._waiting.pop(key)
            asked.failure = asked.failure or CallFailed(f"{key[0]} crashed", indeterminate=True)
        for task in self._tasks:
            if task.has_crashed and not task.is_over:
                task.stop(CallFailed("the client crashed", indeterminate=True))
        self._tasks = [task for task in self._tasks if not task.is_over]

    def _match(self, time: float, name: str, event: Any) -> None:
        result = "answer" if hasattr(event, "answer") else "result"
        if hasattr(event, result):
            if (asked := self._waiting.pop((name, event.request), None)) is not None:
                answer = self._decoders.pop((name, event.request))(getattr(event, result))
                asked.returned, asked.answer, asked.failure = time, answer, None
        elif hasattr(event, "indeterminate") and (
            asked := self._waiting.get((name, event.request))
        ):
            # The call keeps waiting, because a server may retry it.
            reason = str(getattr(event, "reason", event))
            asked.failure = CallFailed(reason, indeterminate=event.indeterminate, cause=event)

    def describe_event(self, name: str, event: Any) -> str:  # noqa: ARG002
        """Return the timeline's line for an event of the node `name`, or "" to omit the event."""
        return ""

    def await_responses(self) -> None:
        """End the clients' pauses, and give the clients and the latest calls time to finish."""

        def is_done() -> bool:
            self.hear()
            recent = self.cluster.now - _CALL_TIME
            calls = self._waiting.values()
            return not self._tasks and all(each.failure or each.called < recent for each in calls)

        for task in self._tasks:
            task.end_pause()
        self.cluster.run_until(is_done, _CLIENT_TIME)
        self.stop_clients()

    def stop_clients(self) -> None:
        """End the clients that are still running."""
        while self._tasks:
            self._tasks.pop().stop()

    def timeline(self) -> str:
        """Return the steps, calls and notable events, each with its virtual time."""
        log = sorted(self._log, key=lambda each: each.time)
        shown = _shown(log)
        lines = [f"Timeline, until {self.cluster.now:.3f} s:"]
        for is_shown, group in groupby(enumerate(log), lambda each: each[0] in shown):
            entries = [entry for _, entry in group]
            if is_shown:
                lines += [
                    f"{time:9.3f}  {f'[{client}] ' if client else ''}{_line(item)}"
                    for time, item, client in entries
                ]
            else:
                lines.append(f"{'':9}  ... {len(entries)} omitted")
        return "\n".join(lines)


def _shown(log: list[_Entry]) -> set[int]:
    """Return the positions of the steps and events, and of each caller's first and last calls."""
    shown: set[int] = set()
    callers: dict[int, list[int]] = {}
    for at, (_, item, client) in enumerate(log):
        if isinstance(item, Asked) and not item.client:
            callers.setdefault(client, []).append(at)
        else:
            shown.add(at)
    depths = {
        at: min(number, len(calls) - 1 - number)
        for calls in callers.values()
        for number, at in enumerate(calls)
    }
    return shown.union(sorted(depths, key=lambda at: (depths[at], -at))[:_CALLS_MAX])


def _brief(value: Any) -> str:
    """Return `repr(value)` without the fields of `attrs` classes that have their defaults."""
    kind = type(value)
    if kind is tuple:
        return f"({', '.join(map(_brief, value))}{',' * (len(value) == 1)})"
    if not has(kind):
        return repr(value)
    parts = (
        f"{each.name}={_brief(getattr(value, each.name))}"
        for each in fields(kind)
        if each.repr and repr(getattr(value, each.name)) != repr(each.default)
    )
    return f"{kind.__name__}({', '.join(parts)})"


def _line(item: Step | Asked | str) -> str:
    if not isinstance(item, Asked):
        return item if isinstance(item, str) else repr(item)[:_WIDTH]
    call, failure = item.call, item.failure
    if item.returned is not None:
        outcome = f"returned {_brief(item.answer)[:_WIDTH]} at {item.returned:.3f}"
    elif failure is not None:
        outcome = f"failed ({'indeterminate' if failure.indeterminate else 'no effect'}): {failure}"
    else:
        outcome = "got no response" if item.is_request else "was called"
    arguments = ", ".join(map(_brief, call.args))[:_WIDTH]
    kind = "client " if item.client else ""
    return f"{call.name}: {kind}{call.method}({arguments}) {outcome}"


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
class LoseDisk(Restart):
    """A step that restarts the member `name` with an empty disk."""

    #: Shrinking keeps each earlier `Recover`, without which correct servers can lose data.
    _follows_recovery: ClassVar[bool] = True

    def happen(self, cluster: Any) -> None:
        """Replace the disk and restart the member."""
        cluster.restart(self.name, lose_disk=True)
