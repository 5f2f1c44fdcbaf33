"""`faults`: a test that runs many times, and the report of a failure."""

from __future__ import annotations

import gc
import os
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from os import PathLike
from random import Random
from typing import Any, Final, overload

from shoal.engine.backend import CHOSEN
from shoal.testing.cluster import Cluster
from shoal.testing.errors import CannotSimulate
from shoal.testing.patches.imports import watch_all
from shoal.testing.patches.stdlib import simulated
from shoal.testing.runner.frameworks import Test, formed, is_failure
from shoal.testing.runner.parallel import check_all
from shoal.testing.runner.report import drawn, format_failure, moment, note
from shoal.testing.sim.fault_plan import Fault, plan
from shoal.testing.sim.loop import HERE
from shoal.testing.sim.world import World

#: The variable of the environment that repeats one seed.
SEED: Final = "SHOAL_SEED"

#: The variable of the environment by which Python repeats what it has by `hash`.
HASHES: Final = "PYTHONHASHSEED"

#: How often a failure is tried with fewer faults.
TRIES: Final = 24

#: Seconds of this process after which no further one is begun.
PATIENCE: Final = 15.0

#: New objects after which Python looks for garbage in a run: seldom, as most live until its end.
GARBAGE: Final = 100_000

#: The name of the host that the test itself runs on.
TEST: Final = "test"


@overload
def faults(test: Test, /) -> Callable[..., None]: ...


@overload
def faults(
    *,
    servers: int = 3,
    seeds: int | Iterable[int] = 10,
    picture: str | PathLike[str] | None = None,
) -> Callable[[Test], Callable[..., None]]: ...


def faults(
    test: Test | None = None,
    /,
    *,
    servers: int = 3,
    seeds: int | Iterable[int] = 10,
    picture: str | PathLike[str] | None = None,
) -> Callable[..., Any]:
    """Turn an async function that takes a `Cluster` into a test that runs it once for each seed.

    What else it takes comes from the runner, as for any test: fixtures, parameters, `self`.

    Args:
        test: The function, if this is written without brackets.
        servers: How many hosts there are: n1, n2 and so on.
        seeds: The seeds, or how many.
        picture: Where to write a page that plays the seconds around a failure.

    Raises:
        ValueError: There is no server, or no seed.
    """
    names = tuple(f"n{number}" for number in range(1, servers + 1))
    chosen = range(1, seeds + 1) if isinstance(seeds, int) else tuple(seeds)
    if not names or not chosen:
        raise ValueError(f"a test needs a server and a seed, not {servers=} and {seeds=}")

    def run(test: Test, command: str) -> None:
        only, is_short, kept = os.environ.get(SEED, "").partition(":")
        if only:
            numbers = [int(number) for number in kept.split(",") if number]
            check(test, int(only), names, numbers if is_short else None, picture, command)
            return
        check_all(
            lambda seed: check(test, seed, names, None, picture, command),
            chosen,
            look=lambda seed: play(test, seed, names),
        )

    def decorate(test: Test) -> Callable[..., None]:
        watch_all()
        return formed(test, run)

    return decorate if test is None else decorate(test)


def play(
    test: Test,
    seed: int,
    names: Sequence[str],
    kept: Sequence[int] | None = None,
    picture: tuple[str | PathLike[str], float] | None = None,
    planned: Sequence[Fault] | None = None,
) -> Cluster:
    """Run a test with one seed.

    Args:
        test: The test.
        seed: Decides everything that is random.
        names: The names of the hosts.
        kept: The numbers of the faults that happen; None for all.
        picture: Where to write a page if it fails, and the second that it has to show.
        planned: What fails, in the place of what the seed would choose.

    Raises:
        Failed: The test failed; `__cause__` is its error.
    """
    rng = Random(seed)
    plan_seed = rng.getrandbits(32)
    world = World(rng.getrandbits(32), (*names, TEST))
    host = world.hosts[TEST]
    host.begin().is_test = True

    every: list[Fault] = []  # of all the test's calls of `run`, whose numbers go on

    def choose(seconds: float) -> list[Fault]:
        if planned is not None:
            return [fault for fault in planned if fault.at < seconds]
        faults = plan(Random(plan_seed + len(every)), names, seconds)
        chosen = [
            fault
            for number, fault in enumerate(faults, len(every))
            if kept is None or number in kept
        ]
        every.extend(faults)
        return chosen

    cluster = Cluster(world, choose, test.__module__)
    here, chosen = HERE.set(host.process.application), CHOSEN.set(host)
    often, *rest = gc.get_threshold()
    gc.set_threshold(max(often, GARBAGE) if often else 0, *rest)
    try:
        with simulated(world.loop, Random(rng.getrandbits(32)), cluster.heard):
            try:
                with nullcontext() if picture is None else drawn(cluster, world.network, *picture):
                    world.loop.run_until_complete(test(cluster))
                assert cluster.has_run, "no program ran: the test needs `await cluster.run(main)`"
            except BaseException as error:
                if is_failure(error):
                    note(cluster, error)
                    raise Failed(cluster) from error
                raise
            finally:
                cluster.close()
    finally:
        HERE.reset(here)
        CHOSEN.reset(chosen)
        gc.set_threshold(often, *rest)
    return cluster


class Failed(Exception):
    """A test failed; `__cause__` is its error.

    Attributes:
        cluster: What happened.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__("the test failed")
        self.cluster = cluster


def check(
    test: Test,
    seed: int,
    names: Sequence[str],
    kept: Sequence[int] | None,
    picture: str | PathLike[str] | None,
    command: str,
) -> None:
    """Run a test with one seed; if it fails, raise its error with a report.

    The report has the command that runs the test alone.
    """
    try:
        play(test, seed, names, kept)
    except Failed as failed:
        numbers = list(range(len(failed.cluster.faults)) if kept is None else kept)
        if kept is None and not isinstance(failed.__cause__, CannotSimulate):
            failed, numbers = shorten(test, seed, names, failed, numbers)
        error = failed.__cause__
        assert error is not None
        which = ",".join(map(str, numbers))
        if HASHES in os.environ:  # which decides the order of a set of texts
            command = f"{HASHES}={os.environ[HASHES]} {command}"
        error.add_note(
            f"Repeat it: {SEED}={seed}:{which} {command}\n{format_failure(failed.cluster)}"
        )
        if picture is not None:
            with suppress(Failed):
                play(test, seed, names, numbers, (picture, moment(failed.cluster)))
            error.add_note(f"To watch it, open {picture}")
        raise error from None


def shorten(
    test: Test, seed: int, names: Sequence[str], failed: Failed, numbers: list[int]
) -> tuple[Failed, list[int]]:
    """Return a failure of the same kind with fewer faults, and their numbers."""
    until, seen = time.process_time() + PATIENCE, moment(failed.cluster)
    early = [number for number in numbers if failed.cluster.faults[number].at <= seen]
    if len(early) < len(numbers) and (again := _fails(test, seed, names, failed, early)):
        failed, numbers = again, early
    tries, size = TRIES, max(1, len(numbers) // 2)
    while tries and numbers:
        at = 0
        while at < len(numbers) and tries:
            fewer = numbers[:at] + numbers[at + size :]
            tries = tries - 1 if time.process_time() < until else 0
            if again := _fails(test, seed, names, failed, fewer):
                failed, numbers = again, fewer
            else:
                at += size
        if size == 1:
            break
        size = max(1, size // 2)
    return failed, numbers


def _fails(
    test: Test, seed: int, names: Sequence[str], failed: Failed, numbers: Sequence[int]
) -> Failed | None:
    """Return the failure with some of the faults, if it is of the same kind."""
    try:
        play(test, seed, names, numbers)
    except Failed as again:
        if type(again.__cause__) is type(failed.__cause__):
            return again
    return None
