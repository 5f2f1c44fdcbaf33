"""Hypothesis strategies for faults: scenarios for property tests, and a stateful test to subclass.

This module generates the steps of a scenario, and checks recovery after the last step. To check
recovery, the module removes all faults and makes the members rejoin through one seed. The cluster
must then converge. Members that have left the cluster are excluded from this check.

This is the only module of the package that needs `hypothesis`. No other module of the package
imports this module, so `hypothesis` is an optional dependency.

A property test for a state machine that wraps a `Memberlist`:

    @given(scenarios(calls("fire", st.binary())))
    def test_my_member(scenario):
        play(scenario, Cluster(MyMember, seed=1, view=lambda member: member.membership))

>>> from hypothesis import find
>>> from memberlist.testing import Cluster
>>> find(scenarios(steps_max=3), lambda steps: any(isinstance(step, Crash) for step in steps))
[Crash(name='n1')]
>>> play([Crash("n1"), Isolate("n2")], Cluster(seed=1))
[]
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from hypothesis import currently_in_test_context, event
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from memberlist.errors import MemberlistError
from memberlist.testing.cluster import Cluster
from memberlist.testing.steps import (
    REPAIR_TIME,
    Asked,
    Call,
    Conditions,
    Crash,
    CrashAll,
    CrashOnWrite,
    Cut,
    Heal,
    Isolate,
    Join,
    LoseDisk,
    Overlap,
    Partition,
    Pause,
    Reboot,
    Recover,
    Restart,
    Resume,
    Run,
    Start,
    Step,
    Throttle,
    Wait,
)

__all__ = [
    "Asked",
    "Call",
    "ClusterMachine",
    "Conditions",
    "Crash",
    "CrashAll",
    "CrashOnWrite",
    "Cut",
    "Heal",
    "Isolate",
    "Join",
    "LoseDisk",
    "Overlap",
    "Partition",
    "Pause",
    "Reboot",
    "Recover",
    "Restart",
    "Resume",
    "Start",
    "Step",
    "Throttle",
    "Wait",
    "calls",
    "faults",
    "play",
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
        st.builds(Wait, st.sampled_from([1.0, 10.0])),
        st.builds(Reboot, names, st.sampled_from(_CLOCKS)),
        st.builds(CrashOnWrite, names, st.integers(1, 6)),
        _CONDITIONS | st.builds(Overlap, st.integers(2, 4), _GAPS),
    )


def _one_of(*groups: SearchStrategy[Any]) -> SearchStrategy[Any]:
    """Return a strategy that chooses each strategy in `groups` with equal probability.

    `st.one_of` flattens nested alternatives, so it would favour the strategies that have more
    alternatives.
    """
    return st.integers(0, len(groups) - 1).flatmap(groups.__getitem__)


def scenarios(
    *uses: SearchStrategy[Step],
    members: int = MEMBERS,
    steps_max: int = 30,
    repair_time: float | None = REPAIR_TIME,
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps: method calls on members, mixed with faults.

    Calls overlap, hosts have their own clocks, and messages are lost, duplicated and reordered.

    Args:
        uses: Strategies for the steps that use a member's API, such as the strategies that `calls`
            returns. About half of the steps come from `uses`.
        members: The number of members.
        steps_max: Maximum number of steps.
        repair_time: The seconds without faults that servers need to form a cluster, or to replace
            one that lost its disk. Such a period comes before each `LoseDisk`, so only one disk is
            lost at a time. With None, no disk is lost.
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
    return st.tuples(opening, *parts).map(
        lambda drawn: [step for part in drawn for steps in part for step in steps][:steps_max]
    )


def play(
    scenario: Iterable[Step],
    cluster: Cluster,
    *,
    members: int = MEMBERS,
    heals: bool = True,
    refusals: Iterable[type[Exception]] = (),
) -> list[Asked]:
    """Run a scenario on a cluster, and return the client calls with their responses.

    `pytest --hypothesis-show-statistics` shows how many scenarios had each kind of fault.

    Args:
        scenario: The steps.
        cluster: A new cluster, which this function starts, or a cluster that already has members.
        members: The number of members to start if the cluster has none.
        heals: Whether to remove all faults after the last step and check that the cluster
            converges.
        refusals: The exceptions with which a member may refuse a call, besides `MemberlistError`.

    Raises:
        InvariantBroken: A rule of `Invariants` is violated, or the cluster does not converge after
            all faults were removed.
    """
    first = scenario[0] if isinstance(scenario, Sequence) and scenario else None
    run = _Run(cluster, members, first if isinstance(first, Start) else Start(), refusals)
    for step in scenario:
        run.take(step)
    if heals:
        run.recover()
    return run.asked


class _Run(Run):
    """A run that starts its cluster, and reports to Hypothesis's statistics."""

    def __init__(
        self, cluster: Cluster, members: int, start: Start, refusals: Iterable[type[Exception]]
    ) -> None:
        if not cluster.names:
            cluster.start(members, clocks=start.clocks)
        cluster.introduce(wait=start.wait or not cluster.disks)
        super().__init__(cluster, refusals=[MemberlistError, *refusals])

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
            "a disk was lost": cluster.disks and isinstance(step, LoseDisk),
        }
        for text in filter(happened.get, happened):
            event(text)

    def hear(self) -> None:
        super().hear()
        # A member's next process reuses the request numbers.
        running = self.cluster.machines
        self._waiting = {key: each for key, each in self._waiting.items() if key[0] in running}

    def recover(self) -> None:
        cluster = self.cluster
        Recover(0.0).happen(cluster)
        here = [name for name in cluster.names if not cluster.has_left(name)]
        if not cluster.run_until(lambda: cluster.converged(here), RECOVERY, every=1.0):
            cluster.check_convergence(here)
        self.hear()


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
            self._run.recover()
