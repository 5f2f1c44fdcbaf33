"""Hypothesis strategies that generate fault scenarios, and a rule-based state machine to subclass.

A scenario is a list of steps from `raft.testing.steps`. By default, `play` ends all faults after
the last step, and checks that the cluster converges and becomes idle. This is the only module of
the package that needs `hypothesis`, and no other module of the package imports this module.

To test a property of your own application:

    @settings(deadline=None)
    @given(scenarios(calls("submit", st.sampled_from([b"add", b"remove"]))))
    def test_my_application(scenario):
        play(scenario, Cluster(MyApplication, seed=1))

`pytest --hypothesis-show-statistics` shows how many scenarios had each of `Cluster.counts`.

>>> from hypothesis import find
>>> from raft.testing import Cluster
>>> find(scenarios(steps_max=3), lambda steps: any(isinstance(step, Restart) for step in steps))
[Restart(name='leader')]
>>> len(play([Crash("n1"), Call("n2", "read")], Cluster(seed=1)))
1
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain, product
from typing import Any

from attrs import evolve, frozen
from hypothesis import currently_in_test_context, event
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from raft.errors import RaftError
from raft.testing.cluster import Cluster
from raft.testing.progress import check_agreement, check_rest, check_serving, end_faults
from raft.testing.steps import (
    Asked,
    Call,
    Compact,
    Conditions,
    Crash,
    CrashSoon,
    Cut,
    Heal,
    Isolate,
    IsolateDuringTransfer,
    Overlap,
    Pause,
    Propose,
    Reboot,
    Restart,
    Resume,
    Run,
    SendSnapshot,
    SkipToDeadline,
    Step,
    Throttle,
    Upgrade,
    Wait,
)

__all__ = [
    "Asked",
    "Call",
    "ClusterMachine",
    "Compact",
    "Conditions",
    "Crash",
    "CrashSoon",
    "Cut",
    "Heal",
    "Isolate",
    "IsolateDuringTransfer",
    "Overlap",
    "Pause",
    "Propose",
    "Reboot",
    "Restart",
    "Resume",
    "SendSnapshot",
    "SkipToDeadline",
    "Step",
    "Throttle",
    "Upgrade",
    "Wait",
    "calls",
    "faults",
    "play",
    "proposals",
    "scenarios",
]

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
        found = {
            key: server for key in ("name", "source", "to") if getattr(step, key, None) == LEADER
        }
        is_client = isinstance(step, Call | Propose)
        self.cluster.counts["overlapping calls"] += is_client and self._is_overlapping
        self._is_overlapping = is_client and bool(self._gaps)
        super().take(evolve(step, **found) if found else step)  # type: ignore[misc]

    def finish(self, *, heals: bool = True) -> None:
        cluster = self.cluster
        if heals:
            end_faults(cluster)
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


def faults(servers: int = SERVERS) -> SearchStrategy[Step]:
    """Return a strategy for steps that inject a fault, end a fault, compact the logs, or wait."""
    names = _names(servers)
    return _one_of(
        st.builds(Restart, names)
        | st.builds(Reboot, names, st.sampled_from(_CLOCKS), st.sampled_from(_RATES)),
        st.builds(Compact) | st.builds(SendSnapshot),
        st.builds(Isolate, names),
        st.builds(Crash, names)
        | st.builds(CrashSoon, names, st.integers(1, 8))
        | st.builds(Pause, names),
        st.builds(Heal)
        | st.builds(Cut, names, names)
        | st.builds(Resume, names)
        | st.builds(Throttle, names, st.sampled_from([None, 4000, 125_000])),
        st.builds(Wait, st.sampled_from([1.0, 5.0])),
        st.sampled_from([Conditions(), *_CONDITIONS]) | _OVERLAPS,
    )


def _one_of(*groups: SearchStrategy[Any]) -> SearchStrategy[Any]:
    """Return a strategy that chooses one of the strategies in `groups`, with equal probability.

    `st.one_of` would flatten nested alternatives, and so favour the groups that have more of them.
    """
    if len(groups) == 1:
        return groups[0]
    return st.integers(0, len(groups) - 1).flatmap(groups.__getitem__)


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
    others = [Upgrade(), power_cut, *timeouts, _Episode([SkipToDeadline(), Wait(65.0)])]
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
    *uses: SearchStrategy[Step], servers: int = SERVERS, steps_max: int = 60
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps that interleave client calls with faults.

    Most scenarios give each host its own clock, and lose, duplicate and reorder messages. Many
    overlap calls, and send a snapshot to a replica that has state.

    Args:
        uses: Strategies for client steps, which are about half of all steps: the results of
            `proposals` or `calls`, or custom strategies.
        servers: The number of servers.
        steps_max: Maximum number of steps.
    """
    items = _episodes(servers)
    if uses:
        use = _one_of(*uses)
        items = _one_of(use, items, use)
    # A single list would have five items on average, which is too few for most faults.
    parts = [st.lists(items, max_size=min(12, steps_max)) for _ in range(0, steps_max, 10)]
    setup = [_setup(servers)] if steps_max >= 3 * (servers + 1) else []
    return st.tuples(*setup, *parts).map(lambda drawn: _expanded(chain(*drawn))[:steps_max])


def play(
    scenario: Iterable[Step], cluster: Cluster, *, servers: int = SERVERS, heals: bool = True
) -> list[Asked]:
    """Run a scenario on a cluster, and return the client calls (`Call` steps) and responses.

    The result omits `Propose` steps, and calls that raised a `RaftError`. Responses are recorded
    for `raft.statemachine` requests, but not for `Raft.read`.

    Args:
        scenario: The steps.
        cluster: An empty cluster, which this function bootstraps, or a cluster that already has
            servers.
        servers: Number of servers with which to bootstrap an empty cluster.
        heals: Whether to remove all faults after the last step and check that the cluster recovers.

    Raises:
        InvariantBroken: An invariant is broken, the replicas differ, or the cluster does not
            converge and become idle after all faults are healed.
    """
    if isinstance(scenario, Sequence) and not cluster.names:
        cluster.withheld_versions += scenario.count(Upgrade())
    run = _begun(cluster, servers)
    for step in scenario:
        run.take(step)
    run.finish(heals=heals)
    return run.asked


def _begun(cluster: Cluster, servers: int) -> _Run:
    """Bootstrap `cluster` if it has no servers; return a `Run`, which applies test steps to it."""
    if not cluster.names:
        cluster.start(servers)
        cluster.elect()
    return _Run(cluster, refusals=[RaftError])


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
        self._run = _begun(self.cluster, self.servers)

    @rule(fault=st.runner().flatmap(lambda machine: faults(machine.servers)))
    def suffer(self, fault: Step) -> None:
        """Perform a step that the `faults` strategy generated, such as injecting a fault."""
        self.take(fault)

    def teardown(self) -> None:
        """End all faults, and check that the cluster recovers."""
        if self._run is not None:
            self._run.finish()
