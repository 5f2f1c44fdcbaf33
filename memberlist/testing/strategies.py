"""Hypothesis strategies for faults: scenarios for property tests, and a stateful test to subclass.

This module generates the steps of a scenario, and checks recovery after the last step. To check
recovery, the module removes all faults and makes the members rejoin through one seed. The cluster
must then converge. Members that have left the cluster are excluded from this check.

This is the only module of the package that needs `hypothesis`. No other module of the package
imports this module, so `hypothesis` is an optional dependency.

A property test for a state machine that wraps a `Memberlist`:

    @fast_settings()
    @given(scenarios(calls("fire", st.binary())))
    def test_my_member(scenario):
        play(scenario, Cluster(MyMember, seed=1, view=lambda member: member.membership))

>>> from memberlist.testing import Cluster
>>> play([Crash("n1"), Isolate("n2")], Cluster(seed=1))
[]
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from inspect import signature
from itertools import chain
from math import inf
from typing import Any, cast

from attrs import evolve
from hypothesis import HealthCheck, Phase, currently_in_test_context, event, note, settings
from hypothesis import strategies as st
from hypothesis.errors import HypothesisException
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from memberlist.errors import MemberlistError
from memberlist.outputs import MemberFailed
from memberlist.testing.clients import CallFailed, Client
from memberlist.testing.cluster import Cluster
from memberlist.testing.steps import (
    PACE,
    REPAIR_TIME,
    Asked,
    Call,
    Conditions,
    Crash,
    CrashAll,
    CrashOnWrite,
    CrashSoon,
    Cut,
    Delay,
    FastForward,
    Heal,
    History,
    Isolate,
    Join,
    LoseDisk,
    Overlap,
    Partition,
    Pause,
    Reboot,
    Recover,
    Redeploy,
    Restart,
    Resume,
    Run,
    Start,
    StartClient,
    Step,
    Throttle,
    Wait,
)

__all__ = [
    "Asked",
    "Call",
    "CallFailed",
    "Client",
    "ClusterMachine",
    "Conditions",
    "Crash",
    "CrashAll",
    "CrashOnWrite",
    "CrashSoon",
    "Cut",
    "Delay",
    "FastForward",
    "Heal",
    "History",
    "Isolate",
    "Join",
    "LoseDisk",
    "Overlap",
    "Partition",
    "Pause",
    "Reboot",
    "Recover",
    "Redeploy",
    "Restart",
    "Resume",
    "Start",
    "StartClient",
    "Step",
    "Throttle",
    "Wait",
    "calls",
    "clients",
    "fast_settings",
    "faults",
    "play",
    "redeploys",
    "scenarios",
]

#: Default number of members in a scenario.
MEMBERS = 4
#: Seconds within which the cluster must converge after all faults have ended.
RECOVERY = 120.0

_CLOCKS = [days * 86_400.0 for days in (0, 1, 3, 10, 30, 100, 300)]
_CONDITIONS = st.builds(
    Conditions, *(st.sampled_from([0.0, low, 3 * low]) for low in (0.0625, 0.125, 0.25))
)
_GAPS = st.sampled_from([0.0, 0.001, 0.003, 0.05])


# --- outages of all simulators

#: The default for the longest generated fault, in seconds. It outlasts a timer of five minutes.
DURATION_MAX = 400.0
#: Seconds between two steps: from simultaneous, by way of a few round trips, to the usual pace.
_INTERRUPTIONS = st.sampled_from([PACE, 0.0, 0.001, 0.003, 0.006, 0.012, 0.05])
_IS_KEPT = st.sampled_from([False, *[True] * 49])
_WAITS = st.builds(Wait, st.sampled_from([1.0, 0.002, 0.03, 0.2, 2.5, 5.0, 10.0]))


def fast_settings(**options: Any) -> settings:
    """Return Hypothesis's `settings(**options)`, with defaults that suit simulations.

    There is no deadline, and the test stops at its first failure. The phase `explain` is omitted,
    because it takes ten times as long as the others and points into the simulator.

    Above `@given` with one strategy, it also replaces the phase `shrink`, which can take minutes:
    an unmodified result of `scenarios` shrinks by removing steps, and other values do not shrink.
    Pass `phases` to use Hypothesis's shrinker.
    """
    usual = settings()
    defaults: dict[str, Any] = {
        "deadline": None,
        "report_multiple_bugs": False,
        "phases": [phase for phase in usual.phases if phase is not Phase.explain],
        "suppress_health_check": {*usual.suppress_health_check, HealthCheck.too_slow},
    }
    return (settings if "phases" in options else _FastSettings)(**defaults | options)


class _Scenario(list[Step]):
    """A result of `scenarios`, from which steps may be removed."""

    def shrink_steps(self, fails: Callable[[list[Step]], bool]) -> list[Step]:
        """Return the steps that `fails` needs, by removing ever shorter runs of them."""
        steps = list(self)
        size = len(steps)
        while size:
            before, at = len(steps), 0
            while at < len(steps):
                rest = steps[at + size :]
                fewer = _joined(steps[:at], rest, (), 0, len(steps))
                is_needed = any(
                    isinstance(step, Recover) for step in steps[at : at + size]
                ) and any(hasattr(step, "_follows_recovery") for step in rest)
                if not is_needed and fails(fewer):
                    steps = fewer
                else:
                    at += size
            size = size // 2 or int(len(steps) < before)
        return steps


class _FastSettings(settings):
    def __call__(self, test: Any) -> Any:
        handle = getattr(test, "hypothesis", None)
        if handle is not None and Phase.shrink in self.phases:
            generated = {*signature(handle.inner_test).parameters} - {*signature(test).parameters}
            if len(generated) == 1:
                handle.inner_test = _shrinking(handle.inner_test, *generated)
                phases = [phase for phase in self.phases if phase is not Phase.shrink]
                return settings(self, phases=phases)(test)
        return super().__call__(test)


def _shrinking(test: Callable[..., None], name: str) -> Callable[..., None]:
    """Return a test that, if `test` fails, repeats it with fewer steps in its argument `name`."""
    shrunk: dict[str, list[Step]] = {}  # Hypothesis repeats a failure to report it.

    @wraps(test)
    def wrapper(*args: Any, **kwargs: Any) -> None:
        def run(steps: list[Step]) -> None:
            test(*args, **kwargs | {name: list(steps)})

        def fails(steps: list[Step], origin: object) -> bool:
            try:
                run(steps)
            except Exception as error:  # noqa: BLE001
                return _origin(error) == origin
            return False

        scenario: Any = kwargs.get(name)
        if not hasattr(scenario, "shrink_steps"):  # It may come from the other simulator.
            return test(*args, **kwargs)
        first: Exception | None = None
        if (key := repr(scenario)) not in shrunk:
            try:
                return run(scenario)
            except HypothesisException:  # such as that of `assume`
                raise
            except Exception as error:  # noqa: BLE001
                first, origin = error, _origin(error)
            shrunk[key] = scenario.shrink_steps(lambda steps: fails(steps, origin))
        note(f"Shrunk to: {shrunk[key]}")
        run(shrunk[key])
        if first is not None:
            raise first  # The test is not deterministic.
        return run(scenario)  # Another parameter of the test may need the removed steps.

    return wrapper


def _origin(error: Exception) -> object:
    last: Any = error.__traceback__
    while last.tb_next:
        last = last.tb_next
    return type(error), last.tb_frame.f_code, last.tb_lineno


def _one_of(*groups: SearchStrategy[Any]) -> SearchStrategy[Any]:
    """Return a strategy that chooses one of the strategies in `groups`, with equal probability.

    `st.one_of` would flatten nested alternatives, and so favour the groups that have more of them.
    """
    if len(groups) == 1:
        return groups[0]
    return st.integers(0, len(groups) - 1).flatmap(groups.__getitem__)


@st.composite
def _independent(draw: st.DrawFn) -> None:
    """Make Hypothesis generate each scenario afresh. This must be a scenario's first draw.

    Hypothesis follows each example with about six mutations, which would repeat nearly all of its
    faults. It does not run the mutations of an example that begins with a discarded value.
    """
    verdicts = iter([False, True])

    def is_second(_: bytes) -> bool:
        return next(verdicts)

    draw(st.binary(min_size=4, max_size=4).filter(is_second))


def _clients(
    names: SearchStrategy[str], function: Callable[..., Any], args: Sequence[SearchStrategy[Any]]
) -> SearchStrategy[Step]:
    pauses = st.sampled_from([0.0, 0.0, 0.0, 0.02, 0.7, 3.0])
    return st.builds(
        StartClient, names, st.just(function), st.tuples(*args), pauses, st.integers(1, 4)
    )


def _durations(longest: float) -> SearchStrategy[float]:
    """Return a strategy for a millisecond to `longest` seconds. It shrinks towards short ones."""
    if not 0 < longest < inf:
        raise ValueError(f"duration_max must be a positive number of seconds, not {longest}")
    ladder = [longest]
    while ladder[-1] > 0.003:
        ladder.append(round(ladder[-1] / (1.8 if ladder[-1] > 5 else 4), 3))
    # A fault outlasts every shorter timer, so the longest finds the most.
    long = [each for each in ladder if each > 10]
    return st.sampled_from(sorted(ladder + 2 * long + [longest] * (1 + len(long) // 2)))


def _call_at(draw: st.DrawFn, use: SearchStrategy[Step], name: str) -> Step:
    """Draw a step at `name` if `use` has one. Moving a step could violate the user's strategy."""
    for _ in range(8):
        step: Any = draw(use)
        if getattr(step, "name", name) == name:
            break
        if step.name == "leader":  # which may be any server
            return cast("Step", evolve(step, name=name))
    return cast("Step", step)


@st.composite
def _outage(
    draw: st.DrawFn,
    use: SearchStrategy[Step] | None,
    fault: SearchStrategy[Step],
    names: Sequence[str],
    durations: SearchStrategy[float],
    repairs: Callable[[str], SearchStrategy[list[Step]]],
) -> list[Step]:
    """Draw one fault of any duration, with calls before, during and after it.

    `repairs` gives the steps that bring a node back after the fault.
    """

    def some(*places: str | None) -> list[Step]:
        return [
            _call_at(draw, use, at) if at else draw(use)
            for at in places
            if use is not None and draw(st.integers(0, 4))
        ]

    name, seconds = draw(st.sampled_from(names)), draw(durations)
    begin, end = draw(st.sampled_from(_outage_kinds(name, names)))
    before = some(None, name, name)
    if before and isinstance(last := before[-1], StartClient) and draw(st.booleans()):
        before[-1], begin, end = evolve(last, pause=seconds + 3.0), [], []
    # The fault may interrupt the last call, and the next call may precede any news.
    if before and begin and (gap := draw(_INTERRUPTIONS)) != PACE:
        before.insert(-1, Overlap(1 + len(begin), gap))
    if seconds < PACE:
        during: list[Step] = [Wait(seconds)]
        before = [step for step in before if not isinstance(step, Overlap)]
        before.insert(0, Overlap(len(before) + len(begin) + 2, 0.0))
    else:
        during = [*some(None, name), FastForward(seconds), *some(None, None)]
    if draw(st.integers(0, 3)) == 3:
        during.insert(draw(st.integers(0, len(during))), draw(fault))
    end = [*end, *draw(repairs(name))] if end else []
    is_hasty = draw(st.booleans())
    if end and is_hasty:
        end.insert(0, Overlap(len(end) + 1, 0.0))
    after = some(name, None)
    if draw(st.booleans()):
        after += [FastForward(min(draw(durations), 70.0)), *some(name)]
    # A rare omission lets Hypothesis remove any step from a failing scenario.
    return [step for step in (*before, *begin, *during, *end, *after) if draw(_IS_KEPT)]


@st.composite
def _stale_node(
    draw: st.DrawFn, use: SearchStrategy[Step], names: Sequence[str], longest: float
) -> list[Step]:
    """Draw partitions of nodes that still receive late packets, and so seem to be connected."""

    def deposed(name: str, peer: str) -> list[Step]:
        # With an election timeout of a second, a leader outlasts the election of its successor.
        return [
            *(Overlap(2, 0.12), Delay(name, 0.88), Isolate(name), at(peer), at(peer)),
            *(Overlap(4, 0.08), at(peer), at(name), at(name), Heal()),
        ]

    def answered_late(name: str, peer: str) -> list[Step]:
        seconds = min(draw(st.sampled_from([2.5, 5.0, 9.0])), longest)
        # The partition begins 0.25 s after the delay: in time for a response, but not a renewal.
        return [
            *(at(name), Wait(draw(st.sampled_from([0.0, 1.0, 2.0]))), Delay(name, seconds)),
            *(at(name), FastForward(max(0.0, seconds + 0.25 - 3 * PACE)), Isolate(name), at(peer)),
            *(FastForward(seconds), at(peer), Heal()),
        ]

    def at(name: str) -> Step:
        return _call_at(draw, use, name)

    order = draw(st.permutations(names))
    pairs = list(zip(order, [*order[1:], order[0]], strict=True))
    kinds = draw(st.sampled_from([(deposed, deposed), (answered_late, deposed)]))
    steps = [step for kind, pair in zip(kinds, pairs, strict=False) for step in kind(*pair)]
    # Servers that find each other by gossip need time to elect a leader.
    return [step for step in (Wait(3.0), *steps) if draw(_IS_KEPT)]


def _placed(
    outage: SearchStrategy[Sequence[Step]], stale: SearchStrategy[Sequence[Step]]
) -> SearchStrategy[tuple[Sequence[Step], int]]:
    """Return a strategy for the arguments `outage` and `place` of `_joined`.

    A stale node comes first, when no other fault or client interferes with its timing.
    """
    anywhere = st.tuples(outage, st.integers(0, 2))
    return _one_of(st.tuples(stale, st.just(0)), anywhere, anywhere)


def _outage_kinds(name: str, names: Sequence[str]) -> list[tuple[list[Step], list[Step]]]:
    """Return the steps that begin and end each kind of fault of the node `name`."""
    peers = [peer for peer in names if peer != name]
    usual: list[tuple[list[Step], list[Step]]] = [
        ([Crash(name)], [Restart(name)]),
        ([Pause(name)], [Resume(name)]),
        ([Isolate(name)], [Heal()]),
    ]
    return [
        ([], []),
        *usual,
        *usual,
        ([Cut(peer, name) for peer in peers], [Heal()]),
        ([Cut(name, peer) for peer in peers], [Heal()]),
        ([Cut(name, peer) for peer in peers[:1]], [Heal()]),
        ([Partition((name, *peers[:1]))], [Heal()]),
        ([CrashAll()], [Recover(3.0)]),
    ]


def _joined(
    opening: Sequence[Step], others: Sequence[Step], outage: Sequence[Step], place: int, limit: int
) -> list[Step]:
    """Return a scenario of at most `limit` steps, with the outage before or after `others`.

    The outage comes first at `place` 0, last at 1, and last after a recovery at 2.
    """
    if outage and others and place == 2:
        outage = [Recover(3.0), *outage]
    others = others[: max(0, limit - len(opening) - len(outage))]
    parts = (outage, others) if place == 0 else (others, outage)
    steps = _Scenario([*opening, *chain(*parts)][:limit])
    # No `Overlap` may reach the steps that a test appends.
    for at, step in reversed(list(enumerate(steps))):
        if isinstance(step, Overlap) and step.steps > (left := len(steps) - at - 1):
            steps[at : at + 1] = [Overlap(left, step.gap)] if left > 1 else []
    return steps


@contextmanager
def _reported(run: Run) -> Iterator[None]:
    """End a run, and have Hypothesis print its timeline if the test fails."""
    try:
        yield
    finally:
        run.hear()
        run.stop_clients()
        run.asked.timeline = run.timeline()
        if currently_in_test_context():
            note(run.asked.timeline)


# --- end of the outages of all simulators


def _names(members: int) -> SearchStrategy[str]:
    return st.sampled_from([f"n{number}" for number in range(1, members + 1)])


def calls(method: str, *args: SearchStrategy[Any], members: int = MEMBERS) -> SearchStrategy[Step]:
    """Return a strategy for steps that call an input method of an arbitrary member.

    Args:
        method: The name of the state machine's input method.
        args: A strategy for each argument except `now`, which is appended automatically.
        members: The number of members.
    """
    return st.builds(Call, _names(members), st.just(method), st.tuples(*args))


def clients(
    function: Callable[..., Any], *args: SearchStrategy[Any], members: int = MEMBERS
) -> SearchStrategy[Step]:
    """Return a strategy for `StartClient` steps. Some clients pause between two of their calls.

    Args:
        function: An `async` function, which is called with a `Client` and the arguments.
        args: A strategy for each argument.
        members: The number of members.
    """
    return _clients(_names(members), function, args)


def redeploys(members: int = MEMBERS) -> SearchStrategy[Step]:
    """Return a strategy for `Redeploy` steps, which move one member to the new release."""
    return st.builds(Redeploy, _names(members))


def faults(members: int = MEMBERS) -> SearchStrategy[Step]:
    """Return a Hypothesis strategy for one simulation step: a fault, a recovery, a join or a wait.

    The steps that need others before or after them, such as `LoseDisk`, come from `scenarios`.
    """
    names = _names(members)
    return _one_of(
        st.builds(Crash, names) | st.builds(Pause, names),
        st.builds(Restart, names) | st.builds(Resume, names),
        st.builds(Join, names, names),
        st.builds(Isolate, names)
        | st.builds(Cut, names, names)
        | st.builds(Partition, st.tuples(names, names))
        | st.builds(Throttle, names, st.sampled_from([None, 4000, 125_000])),
        st.builds(Heal),
        _WAITS,
        st.builds(Reboot, names, st.sampled_from(_CLOCKS)),
        st.builds(CrashOnWrite, names, st.integers(1, 6))
        | st.builds(CrashSoon, names, st.integers(1, 8)),
        _CONDITIONS | st.builds(Overlap, st.integers(2, 4), _GAPS),
    )


def scenarios(
    *uses: SearchStrategy[Step],
    members: int = MEMBERS,
    steps_max: int = 30,
    repair_time: float | None = REPAIR_TIME,
    duration_max: float = DURATION_MAX,
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps: method calls on members, mixed with faults.

    Calls overlap, hosts have their own clocks, and messages are lost, duplicated and reordered.
    Most scenarios have one fault of up to `duration_max`, with calls before, during and after it.
    The others isolate nodes that still receive late packets.

    Args:
        uses: Strategies for the steps that use a member's API, such as the strategies that `calls`
            returns. About half of the steps come from `uses`.
        members: The number of members.
        steps_max: Maximum number of steps.
        repair_time: The seconds without faults that servers need to form a cluster, or to replace
            one that lost its disk. Such a period comes before each `LoseDisk`, so only one disk is
            lost at a time. With None, no disk is lost.
        duration_max: The longest fault, in seconds. It should exceed your longest timer.
    """
    fault, names = faults(members), _names(members)
    use = _one_of(*uses) if uses else fault
    few = st.lists(_one_of(use, fault), max_size=3)
    outages = [
        st.just([CrashAll(), Recover(3.0)]),
        st.tuples(st.builds(CrashOnWrite, names, st.integers(1, 3)), use, use),
        st.builds(  # A member falls behind, and catches up.
            lambda name, missed: [Isolate(name), Wait(3.0), *missed, Heal()],
            names,
            st.lists(use, max_size=6),
        ),
    ]
    if repair_time is not None:
        recover = Recover(repair_time)
        outages.append(st.builds(lambda steps, name: [recover, *steps, LoseDisk(name)], few, names))
    burst = st.builds(
        lambda gap, first, rest: [Overlap(len(first) + len(rest), gap), *first, *rest],
        _GAPS,
        st.tuples(use, use),
        few,
    )
    group = _one_of(*[st.tuples(use)] * 3, *[st.tuples(fault)] * 3, burst, *[_one_of(*outages)] * 2)
    clocks = st.permutations(_CLOCKS).map(lambda drawn: tuple((drawn * members)[:members]))
    start = st.tuples(st.builds(Start, clocks, st.sampled_from([True, False])))
    nothing = st.just(())
    opening = st.tuples(_one_of(nothing, *[start] * 4), _one_of(nothing, st.tuples(_CONDITIONS)))
    # Concatenate several lists. A single `st.lists` would generate five groups on average, which is
    # too few to trigger most failures.
    parts = [st.lists(group, max_size=min(10, steps_max - at)) for at in range(0, steps_max, 10)]
    everyone = [f"n{number}" for number in range(1, members + 1)]

    def rejoins(name: str) -> SearchStrategy[list[Step]]:
        joins: list[list[Step]] = [[Join(name, seed)] for seed in everyone if seed != name]
        return st.sampled_from([[], *joins])

    outage = _outage(use if uses else None, fault, everyone, _durations(duration_max), rejoins)

    def join(drawn: tuple[Any, ...]) -> list[Step]:
        _, first, (steps, place), *rest = drawn
        return _joined([*chain(*first)], [*chain(*chain(*rest))], steps, place, steps_max)

    stale = _stale_node(use if uses else st.just(Wait(0.0)), everyone, duration_max)
    return st.tuples(_independent(), opening, _placed(outage, stale), *parts).map(join)


def play(
    scenario: Iterable[Step],
    cluster: Cluster,
    *,
    members: int = MEMBERS,
    heals: bool = True,
    refusals: Iterable[type[Exception]] = (),
    include_refused: bool = False,
) -> History:
    """Run a scenario on a cluster, and return the client calls with their responses.

    If the test fails, Hypothesis prints the run's timeline.
    `pytest --hypothesis-show-statistics` shows how many scenarios had each kind of fault.

    Args:
        scenario: The steps.
        cluster: A new cluster, which this function starts, or a cluster that already has members.
        members: The number of members to start if the cluster has none.
        heals: Whether to remove all faults after the last step and check that the cluster
            converges.
        refusals: The exceptions with which a member may refuse a call, besides `MemberlistError`.
        include_refused: Whether the result includes the calls that raised a refusal.

    Raises:
        InvariantBroken: A rule of `Invariants` is violated, or the cluster does not converge after
            all faults were removed.
    """
    first = scenario[0] if isinstance(scenario, Sequence) and scenario else None
    start = first if isinstance(first, Start) else Start()
    run = _Run(cluster, members, start, refusals, include_refused=include_refused)
    with _reported(run):
        for step in scenario:
            run.take(step)
        if heals:
            run.recover()
    return run.asked


class _Run(Run):
    """A run that starts its cluster, and reports to Hypothesis's statistics."""

    def __init__(
        self,
        cluster: Cluster,
        members: int,
        start: Start,
        refusals: Iterable[type[Exception]],
        *,
        include_refused: bool = False,
    ) -> None:
        if not cluster.names:
            cluster.start(members, clocks=start.clocks)
        cluster.introduce(wait=start.wait or not cluster.disks)
        super().__init__(
            cluster, refusals=[MemberlistError, *refusals], include_refused=include_refused
        )

    def take(self, step: Step) -> None:
        cluster = self.cluster
        running, asked = set(cluster.machines), self.asked
        super().take(step)
        if not currently_in_test_context():
            return
        has_crashed = bool(running - cluster.machines.keys())
        conditions = step if isinstance(step, Conditions) else Conditions()
        happened = {
            "calls overlapped": len(asked) > 1 and asked[-1].called - asked[-2].called < 0.002,
            "messages were lost": conditions.loss,
            "messages were duplicated": conditions.duplication,
            "messages were reordered": conditions.reordering,
            "clocks differed": len(set(map(cluster.clock, cluster.names))) > 1,
            "the network was partitioned": isinstance(step, Cut | Isolate | Partition),
            "a member crashed": has_crashed or isinstance(step, Restart),
            "a member crashed in a write": has_crashed and not isinstance(step, Crash | CrashAll),
            "a minute passed": isinstance(step, Wait) and step.seconds >= 60,
            "a disk was lost": cluster.disks and isinstance(step, LoseDisk),
        }
        for text in filter(happened.get, happened):
            event(text)

    def describe_event(self, name: str, event: Any) -> str:
        is_verdict = type(event) is MemberFailed and event.declared_by == name
        return f"{name} declares {event.node.name} dead" if is_verdict else ""

    def recover(self) -> None:
        Recover(0.0).happen(self.cluster)
        self.await_responses()
        self.cluster.settle(RECOVERY)


class ClusterMachine(RuleBasedStateMachine):
    """A stateful test whose rules inject faults; add your own rules and invariants in a subclass.

        class MyMachine(ClusterMachine):
            def make_cluster(self):
                return Cluster(MyMember, seed=1, view=lambda member: member.membership)

            @rule(payload=st.binary())
            def use(self, payload):
                self.take(Call("n1", "fire", (payload,)))

        TestMyMember = MyMachine.TestCase

    Attributes:
        cluster: The cluster under test.
        asked: The client calls that the test's steps have made, each with its response.
        members: The number of members to start. A subclass may override it.
        refusals: The exceptions with which a member may refuse a call; see `play`.
    """

    members = MEMBERS
    refusals: tuple[type[Exception], ...] = ()
    cluster: Cluster
    _run: _Run | None = None

    def make_cluster(self) -> Cluster:
        """Return a new cluster. Override this method to test your own state machine."""
        return Cluster(seed=1)

    @property
    def asked(self) -> list[Asked]:
        """The calls that the simulated clients have made so far, each with its response, if any."""
        assert self._run is not None
        return self._run.asked

    def take(self, step: Step) -> None:
        """Perform a step, then advance the clock."""
        assert self._run is not None
        self._run.take(step)

    @initialize()
    def begin(self) -> None:
        """Start the members."""
        self.cluster = self.make_cluster()
        self._run = _Run(self.cluster, self.members, Start(), self.refusals)

    @rule(fault=st.runner().flatmap(lambda machine: faults(machine.members)))
    def suffer(self, fault: Step) -> None:
        """Perform one step from the `faults` strategy, such as a crash, a join or a wait."""
        self.take(fault)

    def teardown(self) -> None:
        """End all faults, and check that the cluster converges."""
        if self._run is not None:
            with _reported(self._run):
                self._run.recover()
