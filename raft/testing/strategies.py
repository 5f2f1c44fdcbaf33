"""Hypothesis strategies that generate fault scenarios, and a rule-based state machine to subclass.

A scenario is a list of steps from `raft.testing.steps`. By default, `play` ends all faults after
the last step, and checks that the cluster converges and becomes idle. This is the only module of
the package that needs `hypothesis`, and no other module of the package imports this module.

To test a property of your own application:

    @fast_settings()
    @given(scenarios(calls("submit", st.sampled_from([b"add", b"remove"]))))
    def test_my_application(scenario):
        play(scenario, Cluster(MyApplication, seed=1))

`pytest --hypothesis-show-statistics` shows how many scenarios had each of `Cluster.counts`.

>>> from raft.testing import Cluster
>>> len(play([Crash("n1"), Call("n2", "read")], Cluster(seed=1)))
1
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from inspect import signature
from itertools import chain, product
from math import inf
from typing import Any, cast

from attrs import evolve, frozen
from hypothesis import HealthCheck, Phase, currently_in_test_context, event, note, settings
from hypothesis import strategies as st
from hypothesis.errors import HypothesisException
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from raft.errors import RaftError
from raft.outputs import Role, RoleChanged
from raft.testing.clients import CallFailed, Client
from raft.testing.cluster import Cluster
from raft.testing.invariants import InvariantBroken
from raft.testing.progress import check_agreement, check_rest, check_serving
from raft.testing.steps import (
    PACE,
    Asked,
    Call,
    Compact,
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
    IsolateDuringTransfer,
    Overlap,
    Partition,
    Pause,
    Propose,
    Reboot,
    Recover,
    Redeploy,
    Restart,
    Resume,
    Run,
    SendSnapshot,
    SkipToDeadline,
    Start,
    StartClient,
    Step,
    Throttle,
    Upgrade,
    Wait,
)

__all__ = [
    "Asked",
    "Call",
    "CallFailed",
    "Client",
    "ClusterMachine",
    "Compact",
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
    "IsolateDuringTransfer",
    "Overlap",
    "Partition",
    "Pause",
    "Propose",
    "Reboot",
    "Recover",
    "Redeploy",
    "Restart",
    "Resume",
    "SendSnapshot",
    "SkipToDeadline",
    "Start",
    "StartClient",
    "Step",
    "Throttle",
    "Upgrade",
    "Wait",
    "calls",
    "clients",
    "fast_settings",
    "faults",
    "play",
    "proposals",
    "redeploys",
    "scenarios",
]

__tracebackhide__ = True  # pytest shows the test's frames, not the simulator's

#: Default number of servers in a scenario.
SERVERS = 3
#: Seconds for which an idle cluster is observed, to check that it sends few messages.
REST = 5.0
#: The times that a clock shows after a reboot, and its rates, within `Config.clock_drift_bound`.
_CLOCKS = (0.0, 100.0, 86_400.0, 3_000_000.0)
_RATES = (1.0, 0.995)
_CONDITIONS = [Conditions(loss, other, other) for loss, other in product((0.02, 0.2), (0.1, 0.3))]
#: From simultaneous calls to about one commit apart.
_OVERLAPS = st.builds(Overlap, st.integers(3, 8), st.sampled_from([0.0, 0.001, 0.004]))


#: A placeholder for a server name in a step. When the step is performed, the placeholder is
#: replaced by the name of the leader, or of the first server if there is no leader.
LEADER = "leader"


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


def _names(servers: int) -> SearchStrategy[str]:
    """Return a strategy that generates a server name or, about half of the time, `LEADER`.

    `LEADER` is a placeholder for the server that is the leader when the step runs.
    """
    names = [f"n{number}" for number in range(1, servers + 1)]
    return st.just(LEADER) | st.sampled_from(names)


class _Run(Run):
    """Executes test steps, replacing the placeholder `LEADER` with the current leader's name."""

    _is_overlapping = False

    def take(self, step: Step) -> None:
        """Perform a step.

        If the step gives `LEADER` as a server name, the current leader's name is substituted. If
        there is no leader, the first server's name is substituted.
        """
        server = self.cluster.leader or self.cluster.names[0]
        found: dict[str, Any] = {
            key: server for key in ("name", "source", "to") if getattr(step, key, None) == LEADER
        }
        if isinstance(step, Partition):
            found["names"] = tuple(server if name == LEADER else name for name in step.names)
        self.cluster.counts["waits of a minute"] += isinstance(step, Wait) and step.seconds >= 60
        is_client = isinstance(step, Call | Propose | StartClient)
        self.cluster.counts["overlapping calls"] += is_client and self._is_overlapping
        self._is_overlapping = is_client and bool(self._gaps)
        super().take(evolve(step, **found) if found else step)  # type: ignore[misc]

    def describe_event(self, name: str, event: Any) -> str:
        if type(event) is not RoleChanged or Role.LEADER not in (event.role, event.previous):
            return ""
        return (
            f"{name} leads term {event.term}" if event.role is Role.LEADER else f"{name} steps down"
        )

    def finish(self, *, heals: bool = True) -> None:
        cluster = self.cluster
        if heals:
            cluster.end_faults()
            if self._tasks:
                self.await_responses()
            check_agreement(cluster)
            check_rest(cluster, REST)
            check_serving(cluster)
            self.hear()
        cluster.check_replicas()
        cluster.counts["answered calls"] += sum(each.returned is not None for each in self.asked)
        if currently_in_test_context():
            for condition in +cluster.counts:
                event(condition)


def proposals(payloads: SearchStrategy[bytes]) -> SearchStrategy[Step]:
    """Return a strategy for steps that propose a command at the leader."""
    return st.builds(Propose, payloads)


def calls(method: str, *args: SearchStrategy[Any], servers: int = SERVERS) -> SearchStrategy[Step]:
    """Return a strategy for steps that call a method of a random server.

    Args:
        method: The name of a method of `Raft`, or of the class that the simulated servers run
            instead. For example, "read" calls `Raft.read`. The method's `now` argument is added
            automatically.
        args: A strategy for each argument that precedes `now`.
        servers: The number of servers.
    """
    return st.builds(Call, _names(servers), st.just(method), st.tuples(*args))


def clients(
    function: Callable[..., Any], *args: SearchStrategy[Any], servers: int = SERVERS
) -> SearchStrategy[Step]:
    """Return a strategy for `StartClient` steps. Some clients pause between two of their calls.

    Args:
        function: An `async` function, which is called with a `Client` and the arguments.
        args: A strategy for each argument.
        servers: The number of servers.
    """
    return _clients(_names(servers), function, args)


def redeploys(servers: int = SERVERS) -> SearchStrategy[Step]:
    """Return a strategy for `Redeploy` steps, which move one server to the new release."""
    return st.builds(Redeploy, _names(servers))


def faults(servers: int = SERVERS) -> SearchStrategy[Step]:
    """Return a strategy for steps that inject a fault, end a fault, compact the logs, or wait."""
    names = _names(servers)
    return _one_of(
        st.builds(Restart, names)
        | st.builds(Reboot, names, st.sampled_from(_CLOCKS), st.sampled_from(_RATES)),
        st.builds(Compact) | st.builds(SendSnapshot),
        st.builds(Isolate, names)
        if servers <= 3
        else st.builds(Partition, st.tuples(names, names)),
        st.builds(Crash, names)
        | st.builds(CrashSoon, names, st.integers(1, 8))
        | st.builds(CrashOnWrite, names, st.integers(1, 3))
        | st.builds(Pause, names),
        st.builds(Heal)
        | st.builds(Cut, names, names)
        | st.builds(Resume, names)
        | st.builds(Throttle, names, st.sampled_from([None, 4000, 125_000])),
        _WAITS,
        st.sampled_from([Conditions(), *_CONDITIONS]) | _OVERLAPS,
    )


@frozen
class _Episode:
    """Steps that enclose the next `length` items of a scenario.

    A flat list of these shrinks much faster than nested lists of steps.
    """

    begin: Sequence[Step]
    length: int = 0
    end: Sequence[Step] = ()


def _episodes(servers: int) -> SearchStrategy[Step | _Episode]:
    """Return a strategy for faults, and for sequences that single faults would seldom form."""
    names = [f"n{number}" for number in range(1, servers + 1)]
    restarts = [_Episode([Compact(), Restart(name)]) for name in names]
    lags = [
        _Episode([Isolate(name), *election], length, [SendSnapshot()])
        for election in ([], [Wait(1.0)], [Wait(3.0)])
        for length in (1, 2, 4, 6)
        for name in (*names, LEADER)
    ]
    crashes = [
        _Episode([CrashSoon(name, outputs)], 2, [Restart(name)])
        for outputs in (8, 1, 2, 3, 5, 12, 20, 40)
        for name in names
    ]
    power_cut = _Episode([Overlap(servers + 1, 0.001)], 1, [*map(Restart, names), Wait(3.0)])
    # A server's requests take effect, but it hears nothing until they have timed out.
    timeouts = [
        _Episode(
            [Overlap(servers + 4), *(Cut(peer, name) for peer in names if peer != name)],
            4,
            [Wait(12.0), SkipToDeadline(), Heal()],
        )
        for name in names
    ]
    two_leaders = [_Episode([Overlap(12, 0.02), IsolateDuringTransfer()], 10, [SendSnapshot()])]
    others = [Upgrade(), power_cut, *timeouts, _Episode([SkipToDeadline(), FastForward(65.0)])]
    groups: list[Any] = [restarts, lags, lags, lags, crashes, crashes, others, two_leaders]
    fault = faults(servers)
    return _one_of(fault, _OVERLAPS, *map(st.sampled_from, groups), _OVERLAPS, fault)


def _expanded(items: Iterable[Step | _Episode]) -> list[Step]:
    steps: list[Step] = []
    ends: dict[int, list[Step]] = {}
    for position, item in enumerate(items):
        episode = item if isinstance(item, _Episode) else _Episode([item])
        ends.setdefault(position + episode.length, []).extend(episode.end)
        steps += (*episode.begin, *ends.pop(position, ()))
    return [*steps, *chain(*ends.values())]


def _setup(servers: int) -> SearchStrategy[Any]:
    """Return a strategy for the first steps, which set the clocks, the links and the version."""
    names = [f"n{number}" for number in range(2, servers + 1)]
    clocks = [
        _Episode([*(Reboot(name, apart * at, rate) for at, name in enumerate(names, 1)), Wait(2.0)])
        for apart, rate in product(_CLOCKS[1:], _RATES)
    ]
    groups: list[Any] = [clocks, _CONDITIONS, [_Episode([], 15, [Upgrade()])]]
    return st.tuples(*(st.sampled_from([_Episode([]), *each]) for each in groups))


def scenarios(
    *uses: SearchStrategy[Step],
    servers: int = SERVERS,
    steps_max: int = 60,
    duration_max: float = DURATION_MAX,
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps that interleave client calls with faults.

    Most scenarios give each host its own clock, and lose, duplicate and reorder messages. Many
    overlap calls, and send a snapshot to a replica that has state. Most have one fault of up to
    `duration_max`, with calls before, during and after it. The others isolate servers that
    still receive late packets.

    Args:
        uses: Strategies for client steps, which are about half of all steps: the results of
            `proposals` or `calls`, or custom strategies.
        servers: The number of servers.
        steps_max: Maximum number of steps.
        duration_max: The longest fault, in seconds. It should exceed your longest timer.
    """
    items, use = _episodes(servers), _one_of(*uses) if uses else None
    if use is not None:
        items = _one_of(use, items, use)
    # A single list would have five items on average, which is too few for most faults.
    parts = [st.lists(items, max_size=min(12, steps_max)) for _ in range(0, steps_max, 10)]
    nothing = st.just(())
    setup = _setup(servers) if steps_max >= 3 * (servers + 1) else nothing
    names = [f"n{number}" for number in range(1, servers + 1)]
    repairs: SearchStrategy[list[Step]] = st.sampled_from([[], [SendSnapshot()]])
    outage = _outage(use, faults(servers), names, _durations(duration_max), lambda _: repairs)

    def join(drawn: tuple[Any, ...]) -> list[Step]:
        _, first, (steps, place), *rest = drawn
        opening = _expanded(first[:2])
        return _joined(opening, _expanded(chain(first[2:], *rest)), steps, place, steps_max)

    stale = _stale_node(st.just(Wait(0.0)) if use is None else use, names, duration_max)
    return st.tuples(_independent(), setup, _placed(outage, stale), *parts).map(join)


def play(
    scenario: Iterable[Step],
    cluster: Cluster,
    *,
    servers: int = SERVERS,
    heals: bool = True,
    refusals: Iterable[type[Exception]] = (),
    include_refused: bool = False,
) -> History:
    """Run a scenario on a cluster, and return the client calls (`Call` steps) and responses.

    The result omits `Propose` steps. Responses are recorded for `raft.statemachine` requests, but
    not for `Raft.read`. If the test fails, Hypothesis prints the run's timeline.

    Args:
        scenario: The steps.
        cluster: An empty cluster, which this function bootstraps, or a cluster that already has
            servers.
        servers: Number of servers with which to bootstrap an empty cluster.
        heals: Whether to remove all faults after the last step and check that the cluster recovers.
        refusals: The exceptions with which a server may refuse a call, besides `RaftError`.
        include_refused: Whether the result includes the calls that raised a refusal.

    Raises:
        InvariantBroken: An invariant is broken, the replicas differ, or the cluster does not
            converge and become idle after all faults are healed.
    """
    if isinstance(scenario, Sequence) and not cluster.names:
        cluster.withheld_versions += scenario.count(Upgrade())
    first = scenario[0] if isinstance(scenario, Sequence) and scenario else None
    run = _Run(cluster, refusals=[RaftError, *refusals], include_refused=include_refused)
    try:
        with _reported(run):
            _start(cluster, servers, first if isinstance(first, Start) else Start())
            for step in scenario:
                run.take(step)
            run.finish(heals=heals)
    except InvariantBroken as error:
        # The timeline explains this failure, and the simulator's frames do not. Shrinking tells
        # failures apart by the last frame.
        error.__traceback__ = _last_frame(error)
        raise
    return run.asked


def _last_frame(error: Exception) -> Any:
    last: Any = error.__traceback__
    while last.tb_next:
        last = last.tb_next
    return last


def _start(cluster: Cluster, servers: int, start: Start) -> None:
    """Bootstrap `cluster` if it has no servers."""
    if not cluster.names:
        names = cluster.start(servers, clocks=start.clocks)
        if start.wait:
            cluster.elect(within=30 * max(1.0, cluster.config_of(names[0]).election_timeout))


class ClusterMachine(RuleBasedStateMachine):
    """A Hypothesis state machine whose rules inject faults; subclass it to add rules and checks.

        class CounterMachine(ClusterMachine):
            def make_cluster(self):
                return Cluster(Counter, seed=1)

            @rule(payload=st.sampled_from([b"add", b"remove"]))
            def use(self, payload):
                self.take(Propose(payload))

        TestCounter = CounterMachine.TestCase

    Attributes:
        cluster: The cluster under test.
        asked: The client requests (`Call` steps) and responses of this run, as `play` returns them.
        servers: Number of initial voters; a subclass may override it.
    """

    servers = SERVERS
    cluster: Cluster
    _run: _Run | None = None

    def make_cluster(self) -> Cluster:
        """Return a new cluster. Override this method to test your state machine or application."""
        return Cluster(seed=1)

    @property
    def asked(self) -> list[Asked]:
        """The client requests (`Call` steps) and responses of this run, as `play` returns them."""
        assert self._run is not None
        return self._run.asked

    def take(self, step: Step) -> None:
        """Perform a step, then advance the simulated time.

        The time does not advance after a `CrashSoon` step, which only schedules a crash.
        """
        assert self._run is not None
        self._run.take(step)

    @initialize()
    def found(self) -> None:
        """Bootstrap the cluster."""
        self.cluster = self.make_cluster()
        self._run = _Run(self.cluster, refusals=[RaftError])
        _start(self.cluster, self.servers, Start())

    @rule(fault=st.runner().flatmap(lambda machine: faults(machine.servers)))
    def suffer(self, fault: Step) -> None:
        """Perform a step that the `faults` strategy generated, such as injecting a fault."""
        self.take(fault)

    def teardown(self) -> None:
        """End all faults, and check that the cluster recovers."""
        if self._run is not None:
            with _reported(self._run):
                self._run.finish()
