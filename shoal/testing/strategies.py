r"""Hypothesis chooses the faults and the calls, and shrinks both.

This is the only module of `shoal.testing` that needs `hypothesis`, so nothing else imports it.

    async def take(node, stock):
        ...

    @settings(deadline=None)
    @given(scenarios(calls(take, st.sampled_from(["nuts", "bolts"]))))
    def test_the_stock(scenario):
        async def test(cluster):
            await scenario.run(cluster)
            cluster.check_once(r"took (\S+)")

        play(scenario, test)

To try a program of your own under the faults alone, call `cluster.run` in the place of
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

#: Seconds around the loss of a disk in which nothing else may fail: a majority has to stay.
ALONE = 10.0


def _name(function: Function) -> str:
    """Return the name of a function, or how an object that is called shows itself."""
    return getattr(function, "__name__", None) or repr(function)


@frozen
class Call:
    """A function that is called on a host.

    Attributes:
        at: Seconds after the beginning.
        host: Where.
        function: Gets the node of that host, then the arguments. It is async, or blocks.
        arguments: The same.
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
    """One run, as Hypothesis has chosen it.

    Attributes:
        seed: Decides what is neither a call nor a fault, such as delays.
        calls: The calls, in order of time.
        faults: What fails.
        servers: How many hosts there are.
        virtual_minutes: How long it lasts.
    """

    seed: int
    calls: tuple[Call, ...]
    faults: tuple[Fault, ...]
    servers: int
    virtual_minutes: float

    async def run(self, cluster: Cluster) -> None:
        """Do the calls, each on a server of its host."""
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
        """Return the calls on a host that are still to come."""
        now = time.monotonic()
        return [call for call in self.calls if call.host == host and call.at >= now]


async def _call(node: shoal.Node, call: Call) -> None:
    await asyncio.sleep(call.at - time.monotonic())
    with suppress(shoal.ShoalError, TimeoutError):  # clients get no answer while all fails
        work = call.function(node, *call.arguments)
        if not isawaitable(work):
            raise TypeError(f"{_name(call.function)} blocks, and others of `calls` are async")
        await work


def _block(node: shoal.sync.Node, call: Call) -> None:
    time.sleep(max(0.0, call.at - time.monotonic()))
    with suppress(shoal.ShoalError, TimeoutError):
        call.function(node, *call.arguments)


def _times(begin: float, end: float) -> SearchStrategy[float]:
    """Return strategy for tenths of seconds, which shrink to the beginning."""
    return st.integers(0, max(0, int(10 * (end - begin)))).map(lambda tenths: begin + tenths / 10)


def _hosts(servers: int) -> SearchStrategy[str]:
    return st.sampled_from([f"n{number}" for number in range(1, servers + 1)])


def calls(
    function: Function, *arguments: SearchStrategy[Any]
) -> Callable[[float, int], SearchStrategy[Call]]:
    """Return calls of a function, for `scenarios`.

    Args:
        function: Gets a `shoal.Node`, or a `shoal.sync.Node` if it is no async function, and then
            the arguments.
        arguments: A strategy for each.
    """

    def build(seconds: float, servers: int) -> SearchStrategy[Call]:
        return st.builds(
            Call, _times(0.0, seconds), _hosts(servers), st.just(function), st.tuples(*arguments)
        )

    return build


def faults(seconds: float, servers: int = 3) -> SearchStrategy[Fault]:
    """Return one fault of any kind in a run of so many seconds."""

    def build(kind: str) -> SearchStrategy[Fault]:
        least, greatest = KINDS[kind][2]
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
    """Return runs with calls and faults.

    Args:
        uses: Results of `calls`.
        servers: How many hosts there are.
        virtual_minutes: How long a run lasts, 0.75 at least. The last half minute is without
            faults.
        calls_max: Most calls.
        faults_max: Most faults.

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
    """Return faults in order of time, without losses of disks that leave no majority."""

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
    """Run a test in a scenario; if it fails, raise its error and tell what happened.

    Args:
        scenario: What Hypothesis has drawn.
        test: An async function that takes the `Cluster`, as for `shoal.testing.faults`.
    """
    names = tuple(f"n{number}" for number in range(1, scenario.servers + 1))
    try:
        return decorator.play(test, scenario.seed, names, planned=scenario.faults)
    except Failed as failed:
        error = failed.__cause__
        assert error is not None
        error.add_note(format_failure(failed.cluster))
        raise error from None
