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

from collections.abc import Iterable
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from memberlist.errors import MemberlistError
from memberlist.testing.cluster import Cluster
from memberlist.testing.steps import (
    Asked,
    Call,
    Crash,
    Cut,
    Heal,
    Isolate,
    Join,
    Pause,
    Restart,
    Resume,
    Run,
    Step,
    Throttle,
    Wait,
)

__all__ = [
    "Asked",
    "Call",
    "ClusterMachine",
    "Crash",
    "Cut",
    "Heal",
    "Isolate",
    "Join",
    "Pause",
    "Restart",
    "Resume",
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

    The steps are `Crash`, `Restart`, `Pause`, `Resume`, `Cut`, `Isolate`, `Throttle`, `Heal`,
    `Join` and `Wait`.
    """
    names = _names(members)
    return _one_of(
        st.builds(Crash, names) | st.builds(Pause, names),
        st.builds(Restart, names) | st.builds(Resume, names),
        st.builds(Join, names, names),
        st.builds(Isolate, names)
        | st.builds(Cut, names, names)
        | st.builds(Throttle, names, st.sampled_from([None, 4000, 125_000])),
        st.builds(Heal),
        st.builds(Wait, st.sampled_from([1.0, 10.0])),
    )


def _one_of(*groups: SearchStrategy[Step]) -> SearchStrategy[Step]:
    """Return a strategy that chooses each strategy in `groups` with equal probability.

    `st.one_of` flattens nested alternatives, so it would favour the strategies that have more
    alternatives.
    """
    return st.integers(0, len(groups) - 1).flatmap(groups.__getitem__)


def scenarios(
    *uses: SearchStrategy[Step], members: int = MEMBERS, steps_max: int = 30
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps: method calls on members, mixed with faults.

    Args:
        uses: Strategies for the steps that use a member's API, such as the strategies that `calls`
            returns. On average, half of the steps come from `uses`, and the other half from
            `faults`.
        members: The number of members.
        steps_max: Maximum number of steps.
    """
    steps = _one_of(_one_of(*uses), faults(members)) if uses else faults(members)
    # Concatenate several lists. A single `st.lists` would generate five steps on average, which is
    # too few to trigger most failures.
    parts = [st.lists(steps, max_size=min(10, steps_max - at)) for at in range(0, steps_max, 10)]
    return st.tuples(*parts).map(lambda drawn: [step for part in drawn for step in part])


def play(
    scenario: Iterable[Step], cluster: Cluster, *, members: int = MEMBERS, heals: bool = True
) -> list[Asked]:
    """Run a scenario on a cluster, and return the client calls with their responses.

    Args:
        scenario: The steps.
        cluster: A new cluster, which this function starts, or a cluster that already has members.
        members: The number of members to start if the cluster has none.
        heals: Whether to remove all faults after the last step and check that the cluster
            converges.

    Raises:
        InvariantBroken: A rule of `Invariants` is violated, or the cluster does not converge after
            all faults were removed.
    """
    run = _begun(cluster, members)
    for step in scenario:
        run.take(step)
    if heals:
        _recover(cluster)
        run.hear()
    return run.asked


def _begun(cluster: Cluster, members: int) -> Run:
    """Return a `Run`, the object that performs a scenario's steps on `cluster`.

    If the cluster is empty, first start `members` nodes.
    """
    if not cluster.names:
        cluster.start(members)
    return Run(cluster, refusals=[MemberlistError])


def _recover(cluster: Cluster) -> None:
    """Remove all faults, and check that the cluster converges, ignoring members that left."""
    cluster.heal()
    cluster.conditions(loss=0.0, duplication=0.0, reordering=0.0)
    for name in cluster.names:
        if name not in cluster.machines:
            cluster.restart(name, remembered=True)
        cluster.slow(name, 0.0)
        cluster.throttle(name, None)
        cluster.resume(name)
    here = [name for name in cluster.names if not cluster.has_left(name)]
    for name in here[1:]:
        cluster.join(name, here[0])
    if not cluster.run_until(lambda: cluster.converged(here), RECOVERY, every=1.0):
        cluster.check_convergence(here)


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
    """

    members = MEMBERS
    cluster: Cluster
    _run: Run | None = None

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
        self._run = _begun(self.cluster, self.members)

    @rule(fault=st.runner().flatmap(lambda machine: faults(machine.members)))
    def suffer(self, fault: Step) -> None:
        """Perform one step from the `faults` strategy, such as a crash, a join or a wait."""
        self.take(fault)

    def teardown(self) -> None:
        """End all faults, and check that the cluster converges."""
        if self._run is not None:
            _recover(self.cluster)
            self._run.hear()
