r"""Hypothesis strategies that generate faults and calls, and shrink both.

This is the only module of `shoal.testing` that needs `hypothesis`, so no other module imports this
one.

    async def take(node, stock):
        ...

    @settings(deadline=None)
    @given(scenarios(calls(take, st.sampled_from(["nuts", "bolts"]))))
    def test_the_stock(scenario):
        async def test(cluster):
            await scenario.run(cluster)
            cluster.check_once(r"took (\S+)")

        play(scenario, test)

To run your own program under the generated faults, call `cluster.run` instead of
`scenario.run`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from inspect import isawaitable, iscoroutinefunction
from typing import Any

from attrs import frozen
from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

import shoal
import shoal.sync
from shoal.testing.cluster import Cluster
from shoal.testing.runner import decorator
from shoal.testing.runner.decorator import Failed
from shoal.testing.runner.frameworks import Test
from shoal.testing.runner.report import format_failure
from shoal.testing.sim.fault_plan import CALM, KINDS, Fault

__all__ = ["Call", "Fault", "Scenario", "calls", "faults", "play", "scenarios"]

Function = Callable[..., object]

#: The minimum seconds between a disk loss and any other fault, so that a quorum keeps its data.
ALONE = 10.0


def _name(function: Function) -> str:
    """Return the name of a function, or the `repr` of another callable."""
    return getattr(function, "__name__", None) or repr(function)


@frozen
class Call:
    """A function that is called on a host.

    Attributes:
        at: The time of the call, in seconds after the start.
        host: The name of the host.
        function: An async or blocking function that takes the host's node, then the arguments.
        arguments: The arguments after the node.
    """

    at: float
    host: str
    function: Function
    arguments: tuple[Any, ...]

    def __repr__(self) -> str:
        given = ", ".join(map(repr, self.arguments))
        return f"<at {self.at:g} s, {self.host}: {_name(self.function)}({given})>"


@frozen
class Scenario:
    """One run that Hypothesis has generated.

    Attributes:
        seed: The seed for all random choices except the calls and faults, such as network delays.
        calls: The calls, in order of time.
        faults: The faults, in order of time.
        servers: The number of hosts.
        virtual_minutes: The duration of the run.
    """

    seed: int
    calls: tuple[Call, ...]
    faults: tuple[Fault, ...]
    servers: int
    virtual_minutes: float

    async def run(self, cluster: Cluster) -> None:
        """Start a server on each host, and make each call with its host's node."""
        is_async = not self.calls or any(iscoroutinefunction(call.function) for call in self.calls)
        main = self._serve if is_async else self._serve_blocking
        await cluster.run(main, virtual_minutes=self.virtual_minutes)

    async def _serve(self, name: str, address: str, *others: str) -> None:
        calls = self._left(name)
        async with (
            shoal.Node(
                name, directory="calls", bind=address, join=others, expect=self.servers
            ) as node,
            asyncio.TaskGroup() as group,
        ):
            for call in calls:
                group.create_task(_call(node, call))
            await asyncio.sleep(60 * self.virtual_minutes)

    def _serve_blocking(self, name: str, address: str, *others: str) -> None:
        calls = self._left(name)
        with (
            shoal.sync.Node(
                name, directory="calls", bind=address, join=others, expect=self.servers
            ) as node,
            ThreadPoolExecutor(len(calls) + 1) as pool,
        ):
            for done in as_completed([pool.submit(_block, node, call) for call in calls]):
                done.result()
            time.sleep(60 * self.virtual_minutes)

    def _left(self, host: str) -> list[Call]:
        """Return the calls on `host` whose scheduled time has not passed yet."""
        now = time.monotonic()
        return [call for call in self.calls if call.host == host and call.at >= now]


async def _call(node: shoal.Node, call: Call) -> None:
    await asyncio.sleep(call.at - time.monotonic())
    with suppress(shoal.ShoalError, TimeoutError):  # faults make calls fail
        work = call.function(node, *call.arguments)
        if not isawaitable(work):
            raise TypeError(
                f"{_name(call.function)} is blocking, but other functions in `calls` are async"
            )
        await work


def _block(node: shoal.sync.Node, call: Call) -> None:
    time.sleep(max(0.0, call.at - time.monotonic()))
    with suppress(shoal.ShoalError, TimeoutError):
        call.function(node, *call.arguments)


def _times(begin: float, end: float) -> SearchStrategy[float]:
    """Return a strategy for times in tenths of a second, which shrink towards the start."""
    return st.integers(0, max(0, int(10 * (end - begin)))).map(lambda tenths: begin + tenths / 10)


def _hosts(servers: int) -> SearchStrategy[str]:
    return st.sampled_from([f"n{number}" for number in range(1, servers + 1)])


def calls(
    function: Function, *arguments: SearchStrategy[Any]
) -> Callable[[float, int], SearchStrategy[Call]]:
    """Return an argument for `scenarios` that generates calls of `function`.

    Args:
        function: Takes a node, then the arguments. An async function gets a `shoal.Node`, and a
            blocking function gets a `shoal.sync.Node`.
        arguments: One strategy for each argument.
    """

    def build(seconds: float, servers: int) -> SearchStrategy[Call]:
        return st.builds(
            Call, _times(0.0, seconds), _hosts(servers), st.just(function), st.tuples(*arguments)
        )

    return build


def faults(seconds: float, servers: int = 3) -> SearchStrategy[Fault]:
    """Return a strategy for one fault of any kind, in a run that lasts `seconds`."""

    def build(kind: str) -> SearchStrategy[Fault]:
        least, greatest = KINDS[kind].seconds
        lasts = _times(least, greatest)
        return st.builds(
            lambda at, host, lasts: Fault(at, kind, host, round(min(lasts, end - at), 3)),
            _times(CALM[0], end - least),
            _hosts(servers),
            lasts,
        )

    end = seconds - CALM[1]
    return st.sampled_from(list(KINDS)).flatmap(build)


def scenarios(
    *uses: Callable[[float, int], SearchStrategy[Call]],
    servers: int = 3,
    virtual_minutes: float = 1.0,
    calls_max: int = 20,
    faults_max: int = 5,
) -> SearchStrategy[Scenario]:
    """Return a Hypothesis strategy for scenarios of client calls and injected faults.

    Args:
        uses: The kinds of calls to generate, each a return value of `calls`.
        servers: The number of hosts.
        virtual_minutes: The duration of a run, at least 0.75. The last 30 seconds have no faults.
        calls_max: The maximum number of calls.
        faults_max: The maximum number of faults.

    Raises:
        ValueError: A run is too short to have faults.
    """
    seconds = 60 * virtual_minutes
    if seconds < sum(CALM) + 5.0:
        raise ValueError(f"virtual_minutes must be at least 0.75, not {virtual_minutes}")
    used = st.lists(st.one_of([use(seconds, servers) for use in uses]), max_size=calls_max)
    return st.builds(
        Scenario,
        st.integers(0, 0xFFFF),
        used.map(lambda drawn: tuple(sorted(drawn, key=lambda call: call.at))),
        st.lists(faults(seconds, servers), max_size=faults_max).map(_bearable),
        st.just(servers),
        st.just(virtual_minutes),
    )


def _bearable(drawn: list[Fault]) -> tuple[Fault, ...]:
    """Sort faults by time, and omit each disk loss within `ALONE` seconds of another fault.

    Such a combination could destroy the data of a quorum.
    """

    def is_alone(disk: Fault) -> bool:
        return all(
            fault is disk
            or fault.at > disk.at + disk.seconds + ALONE
            or fault.at + fault.seconds + ALONE < disk.at
            for fault in drawn
        )

    kept = [fault for fault in drawn if fault.kind != "disk" or is_alone(fault)]
    return tuple(sorted(kept, key=lambda fault: fault.at))


def play(scenario: Scenario, test: Test) -> Cluster:
    """Run a test in a scenario; if it fails, raise its error with a report.

    Args:
        scenario: The scenario that Hypothesis has generated.
        test: An async function that takes the `Cluster`, as for `shoal.testing.faults`.
    """
    names = tuple(f"n{number}" for number in range(1, scenario.servers + 1))
    try:
        return decorator.play(test, scenario.seed, names, planned=scenario.faults)
    except Failed as failed:
        error = failed.__cause__
        assert error is not None
        error.add_note(format_failure(failed.cluster))
        raise error from error.__cause__
