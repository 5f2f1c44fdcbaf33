"""Hypothesis strategies that generate fault scenarios, and a rule-based state machine to subclass.

A scenario is a list of steps from `raft.testing.steps`. By default, `play` ends all faults after
the last step, and checks that the cluster converges and becomes idle. This is the only module of
the package that needs `hypothesis`, and no other module of the package imports this module.

To test a property of your own application:

    @given(scenarios(proposals(st.sampled_from([b"add", b"remove"]))))
    def test_my_application(scenario):
        play(scenario, Cluster(seed=1, application=MyApplication))

If you pass `config=Config(trailing_entries=0)` to `Cluster`, a server that lags behind a log
compaction receives a snapshot. The test then also checks that your application's `restore` method
works when the application already has state.

>>> from hypothesis import find
>>> from raft.testing import Cluster
>>> find(scenarios(steps_max=3), lambda steps: any(isinstance(step, Restart) for step in steps))
[Restart(name='leader')]
>>> len(play([Crash("n1"), Call("n2", "read")], Cluster(seed=1)))
1
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from attrs import evolve
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from hypothesis.strategies import SearchStrategy

from raft.errors import RaftError
from raft.statemachine.outputs import RequestCompleted
from raft.testing.cluster import Cluster
from raft.testing.progress import check_agreement, check_rest, end_faults
from raft.testing.steps import (
    Asked,
    Call,
    Compact,
    Crash,
    CrashSoon,
    Cut,
    Heal,
    Isolate,
    Pause,
    Propose,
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
    "Compact",
    "Crash",
    "CrashSoon",
    "Cut",
    "Heal",
    "Isolate",
    "Pause",
    "Propose",
    "Restart",
    "Resume",
    "Step",
    "Throttle",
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

    def take(self, step: Step) -> None:
        """Perform a step.

        If the step gives `LEADER` as a server name, the current leader's name is substituted. If
        there is no leader, the first server's name is substituted.
        """
        server = self.cluster.leader or self.cluster.names[0]
        found = {
            key: server for key in ("name", "source", "to") if getattr(step, key, None) == LEADER
        }
        super().take(evolve(step, **found) if found else step)  # type: ignore[misc]

    def hear(self) -> None:
        """Match the new responses in the cluster's trace to the pending client calls.

        Unlike the base class, this method also treats `RequestCompleted` events as responses.
        """
        for time, name, event in self.cluster.trace[self._seen :]:
            if isinstance(event, RequestCompleted) and (name, event.request) in self._waiting:
                asked = self._waiting.pop((name, event.request))
                asked.returned, asked.answer = time, event.result
        super().hear()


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
        st.builds(Restart, names),
        st.builds(Compact),
        st.builds(Isolate, names),
        st.builds(Crash, names)
        | st.builds(CrashSoon, names, st.integers(1, 8))
        | st.builds(Pause, names),
        st.builds(Heal)
        | st.builds(Cut, names, names)
        | st.builds(Resume, names)
        | st.builds(Throttle, names, st.sampled_from([None, 4000, 125_000])),
        st.builds(Wait, st.sampled_from([1.0, 5.0])),
    )


def _one_of(*groups: SearchStrategy[Step]) -> SearchStrategy[Step]:
    """Return a strategy that chooses one of the strategies in `groups`, with equal probability.

    `st.one_of` would flatten nested alternatives, and so favour the groups that have more of them.
    """
    return st.integers(0, len(groups) - 1).flatmap(groups.__getitem__)


def scenarios(
    *uses: SearchStrategy[Step], servers: int = SERVERS, steps_max: int = 60
) -> SearchStrategy[list[Step]]:
    """Return a strategy for lists of steps that interleave client calls with faults.

    Args:
        uses: Strategies for client steps: the results of `proposals` or `calls`, or custom
            strategies. Each step is equally likely to be a client step or a fault. If `uses` is
            empty, all steps come from the `faults` strategy.
        servers: The number of servers.
        steps_max: Maximum number of steps.
    """
    steps = _one_of(_one_of(*uses), faults(servers)) if uses else faults(servers)
    # A single list would have five steps on average, which is too few for most faults.
    parts = [st.lists(steps, max_size=min(10, steps_max - at)) for at in range(0, steps_max, 10)]
    return st.tuples(*parts).map(lambda drawn: [step for part in drawn for step in part])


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
        InvariantBroken: An invariant is broken, or the cluster does not converge and become idle
            after all faults are healed.
    """
    run = _begun(cluster, servers)
    for step in scenario:
        run.take(step)
    if heals:
        _recover(cluster)
        run.hear()
    return run.asked


def _begun(cluster: Cluster, servers: int) -> Run:
    """Bootstrap `cluster` if it has no servers; return a `Run`, which applies test steps to it."""
    if not cluster.names:
        cluster.start(servers)
        cluster.elect()
    return _Run(cluster, refusals=[RaftError])


def _recover(cluster: Cluster) -> None:
    end_faults(cluster)
    check_agreement(cluster)
    check_rest(cluster, REST)


class ClusterMachine(RuleBasedStateMachine):
    """A Hypothesis state machine whose rules inject faults; subclass it to add rules and checks.

        class CounterMachine(ClusterMachine):
            def make_cluster(self):
                return Cluster(seed=1, application=Counter)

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
    _run: Run | None = None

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
            _recover(self.cluster)
            self._run.hear()
