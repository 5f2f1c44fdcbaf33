"""The `faults` decorator: runs a test once per seed, and reports which faults caused a failure."""

from __future__ import annotations

import gc
import os
import re
import shlex
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack, nullcontext, suppress
from os import PathLike
from pathlib import Path
from random import Random
from typing import Any, Final, overload

from attrs import frozen

from shoal.base.engine.backend import CHOSEN
from shoal.runtime.platforms import format_command
from shoal.testing.cluster import Cluster
from shoal.testing.errors import CannotSimulate
from shoal.testing.patches.event_loops import separate_pool
from shoal.testing.patches.imports import watch_all
from shoal.testing.patches.stdlib import simulated
from shoal.testing.runner.frameworks import Test, formed, is_failure
from shoal.testing.runner.parallel import check_all
from shoal.testing.runner.replay import recording
from shoal.testing.runner.report import first_difference, format_failure, mark, moment
from shoal.testing.runner.summary import Coverage, summarise, verify
from shoal.testing.sim.fault_plan import KINDS, Fault, plan
from shoal.testing.sim.process import HERE
from shoal.testing.sim.world import World

#: The environment variables that repeat one seed (`SEED`), choose the seeds (`SEEDS`), and run each
#: seed twice (`DETERMINISM`).
SEED: Final = "SHOAL_SEED"
SEEDS: Final = "SHOAL_SEEDS"
DETERMINISM: Final = "SHOAL_CHECK_DETERMINISM"

#: The environment variable that fixes the hashes of strings, and thereby the order of sets.
HASHES: Final = "PYTHONHASHSEED"

#: The limits on rerunning a failed seed with fewer faults (shrinking): the maximum number of
#: reruns, and the CPU time in seconds after which shrinking stops.
TRIES: Final = 24
SHRINK_TIME: Final = 15.0

#: The garbage collection threshold during a run. It is high because most objects survive until the
#: end of the run.
GARBAGE: Final = 100_000

#: The name of the host on which the test itself runs.
TEST: Final = "test"


@overload
def faults(test: Test, /) -> Callable[..., None]: ...


@overload
def faults(
    *,
    servers: int = 3,
    seeds: int | Iterable[int] = 10,
    picture: str | PathLike[str] | None = None,
    without: Iterable[str] = (),
    check_determinism: bool = False,
) -> Callable[[Test], Callable[..., None]]: ...


def faults(
    test: Test | None = None,
    /,
    *,
    servers: int = 3,
    seeds: int | Iterable[int] = 10,
    picture: str | PathLike[str] | None = None,
    without: Iterable[str] = (),
    check_determinism: bool = False,
) -> Callable[..., Any]:
    """Turn an async function that takes a `Cluster` into a test that runs once for each seed.

    The test runner supplies the function's other parameters, such as fixtures and `self`. Each seed
    gets its own `tmp_path`. Other fixtures are created once; before each seed, their lists,
    dictionaries, sets, mocks and instances of your own classes are reset.

    On Linux, ten or more seeds run in parallel, unless pytest-xdist or other threads are running.
    After the last seed, the test prints a summary of the faults that were injected.

    After a failure, the test searches briefly for fewer faults that cause it. `SHOAL_SEED=7`
    repeats one seed, and `SHOAL_SEED=7:0,3` only its listed faults. Neither checks `sometimes`.

    Args:
        test: The function, if the decorator is used without parentheses.
        servers: The number of hosts. They are called n1, n2 and so on.
        seeds: The number of seeds, or the seeds themselves. The environment variable `SHOAL_SEEDS`
            overrides this argument.
        picture: The path of the HTML page to write if the test fails; the page replays the failure.
        without: The kinds of faults to leave out, such as `["disk"]`.
        check_determinism: Run each seed twice, and fail at the first event that differs between the
            two runs. `SHOAL_CHECK_DETERMINISM=1` enables this for all tests, and no value of that
            variable disables it.

    Raises:
        ValueError: There is no server or no seed, or `without` contains an unknown kind.
    """
    names = tuple(f"n{number}" for number in range(1, servers + 1))
    chosen = range(1, seeds + 1) if isinstance(seeds, int) else tuple(seeds)
    if not names or not chosen:
        raise ValueError(f"a test needs at least one server and one seed; got {servers=}, {seeds=}")
    excluded = frozenset([without] if isinstance(without, str) else without)
    if unknown := sorted(excluded - KINDS.keys()):
        raise ValueError(f"unknown kind of fault {unknown[0]!r}; the kinds are {list(KINDS)}")

    def run(test: Test, command: str) -> None:
        __tracebackhide__ = True
        twice = check_determinism or os.environ.get(DETERMINISM, "") not in ("", "0")
        runner = _Runner(test, names, excluded, twice, picture, command)
        if (repeated := _repeated_seed()) is not None:
            print(summarise([runner.check(*repeated)]))  # noqa: T201 - the runner captures it
            return
        covered = check_all(runner.check, _requested_seeds() or chosen, look=runner.run)
        print(summarise(covered))  # noqa: T201
        verify(covered)

    def decorate(test: Test) -> Callable[..., None]:
        watch_all()
        return formed(test, run)

    return decorate if test is None else decorate(test)


def _repeated_seed() -> tuple[int, list[int] | None] | None:
    """Parse the environment variable `SHOAL_SEED`; return None if it is unset or empty.

    Each seed determines a list of faults. For the value `7:0,3`, return `(7, [0, 3])`: use seed 7,
    and inject only the faults at indexes 0 and 3. For the value `7`, return `(7, None)`, which does
    not restrict the faults.
    """
    text = os.environ.get(SEED, "").strip()
    if not text:
        return None
    if not re.fullmatch(r"-?\d+(:(\d+(,\d+)*)?)?", text):
        raise ValueError(
            f"{SEED} must be a seed such as 7, or a seed with fault indexes such as 7:0,3, "
            f"not {text!r}"
        )
    seed, has_numbers, kept = text.partition(":")
    return int(seed), [int(number) for number in kept.split(",") if number] if has_numbers else None


def _requested_seeds() -> range | None:
    """Return the range of seeds that `SHOAL_SEEDS` specifies, or None if the variable is unset."""
    text = os.environ.get(SEEDS, "").strip()
    if not text:
        return None
    match = re.fullmatch(r"(?:(\d+)-)?(\d+)", text)
    if match is None or not (seeds := range(int(match[1] or 1), int(match[2]) + 1)):
        raise ValueError(f"{SEEDS} must be a count like 200 or a range like 101-200, not {text!r}")
    return seeds


class Failed(Exception):
    """The test failed with one seed; `__cause__` is the test's exception.

    Attributes:
        cluster: The simulated cluster of the failed run, with its faults and trace.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__("the test failed")
        self.cluster = cluster


def play(
    test: Test,
    seed: int,
    names: Sequence[str],
    kept: Sequence[int] | None = None,
    picture: tuple[str | PathLike[str], float] | None = None,
    planned: Sequence[Fault] | None = None,
    without: Collection[str] = (),
    short_logs: bool = False,
) -> Cluster:
    """Run a test with one seed, and return the simulated cluster after the run.

    Args:
        test: The test.
        seed: The seed for all random choices.
        names: The names of the hosts.
        kept: The faults to inject, as indexes into the list of faults that `seed` generates, after
            the kinds in `without` have been removed. None injects the whole list.
        picture: A pair (path, virtual time). If the test fails, an HTML page is written to the
            path. The page replays the seconds around the given time.
        planned: The faults to inject instead of the faults that the seed generates. If this
            argument is given, `kept` and `without` are ignored.
        without: The kinds of faults to leave out.
        short_logs: See `Scenario.short_logs`.

    Raises:
        Failed: The test failed; `__cause__` is its error.
    """
    __tracebackhide__ = True
    rng = Random(seed)
    plan_seed = rng.getrandbits(32)
    world = World(rng.getrandbits(32), (*names, TEST))
    world.short_logs = short_logs
    every: list[Fault] = []  # the faults are numbered across all calls of `run`

    def choose(seconds: float) -> list[Fault]:
        if planned is not None:
            return [fault for fault in planned if fault.at < seconds]
        faults = plan(Random(plan_seed + len(every)), cluster.hosts, seconds)
        faults = [fault for fault in faults if fault.kind not in without]
        numbered = enumerate(faults, len(every))
        every.extend(faults)
        return [fault for number, fault in numbered if kept is None or number in kept]

    with ExitStack() as stack:
        stack.enter_context(world.mounted())
        stack.enter_context(separate_pool())
        host = world.hosts[TEST]
        process = host.begin()
        process.is_test, process.cwd = True, str(Path.cwd())
        cluster = Cluster(world, choose, test.__module__)
        if picture is not None:
            picture = Path(picture[0]).absolute(), picture[1]
        stack.callback(HERE.reset, HERE.set(process.application))
        stack.callback(CHOSEN.reset, CHOSEN.set(host))
        often, *rest = gc.get_threshold()
        stack.callback(gc.set_threshold, often, *rest)
        gc.set_threshold(max(often, GARBAGE) if often else 0, *rest)
        stack.enter_context(simulated(world, Random(rng.getrandbits(32)), cluster._capture))  # noqa: SLF001
        stack.callback(cluster._close)  # noqa: SLF001
        try:
            with nullcontext() if picture is None else recording(world, *picture):
                world.loop.run_until_complete(_verified(test, cluster))
                cluster._check_recent_tasks()  # noqa: SLF001
        except BaseException as error:
            if is_failure(error):
                mark(world.trace, error)
                raise Failed(cluster) from error
            raise
        finally:
            world.duration = world.network.now
    return cluster


async def _verified(test: Test, cluster: Cluster) -> None:
    __tracebackhide__ = True
    await test(cluster)
    cluster._verify()  # noqa: SLF001


@frozen
class _Runner:
    """Runs the seeds of one test."""

    test: Test
    names: Sequence[str]
    without: Collection[str]
    twice: bool
    picture: str | PathLike[str] | None
    command: str

    def _play(self, seed: int, kept: Sequence[int] | None, picture: Any = None) -> Cluster:
        __tracebackhide__ = True
        return play(self.test, seed, self.names, kept, picture, without=self.without)

    def run(self, seed: int, kept: Sequence[int] | None = None) -> Coverage:
        """Run the test with one seed, and return the run's `Coverage`; raise `Failed` on failure.

        The seed generates a list of faults. Only the faults at the indexes in `kept` are injected.
        If `kept` is None, all of the faults are injected.
        """
        __tracebackhide__ = True
        world = self._play(seed, kept)._world  # noqa: SLF001
        if self.twice:
            self._compare(seed, world, self._replay(seed, kept))
        return Coverage.of(world)

    @staticmethod
    def _compare(seed: int, world: World, again: Cluster) -> None:
        if difference := first_difference(world, again._world):  # noqa: SLF001
            raise AssertionError(f"seed {seed} is not deterministic: {difference}") from None

    def check(self, seed: int, kept: Sequence[int] | None = None) -> Coverage:
        """Run the test with one seed, and return the run's statistics, such as the fault counts.

        If the test fails, raise the test's exception with the failure report attached as a note.
        Before raising, search for a smaller set of faults that reproduces the failure. Skip that
        search if the exception is `CannotSimulate`.

        `kept` lists the indexes of the faults to inject; None injects all of the seed's faults. The
        search for a smaller set is also skipped if `kept` is given.
        """
        __tracebackhide__ = True
        try:
            return self.run(seed, kept)
        except Failed as caught:
            failed = caught
        numbers = list(range(len(failed.cluster.faults)) if kept is None else kept)
        if self.twice:
            self._compare(seed, failed.cluster._world, self._replay(seed, kept))  # noqa: SLF001
        if kept is None and not isinstance(failed.__cause__, CannotSimulate):
            failed, numbers = self._shrink(seed, failed, numbers)
        error = failed.__cause__
        assert error is not None
        variables = {SEED: f"{seed}:{','.join(map(str, numbers))}"}
        if HASHES in os.environ:
            variables[HASHES] = os.environ[HASHES]
        command = format_command(shlex.split(self.command), variables)
        report = format_failure(failed.cluster)
        error.add_note(f"Repeat it: {command}\n{report}")
        if self.picture is not None:
            with suppress(Failed):
                self._play(seed, numbers, (self.picture, moment(failed.cluster)))
            error.add_note(f"To watch a replay, open {self.picture}")
        raise error

    def _replay(self, seed: int, kept: Sequence[int] | None) -> Cluster:
        try:
            return self._play(seed, kept)
        except Failed as failed:
            return failed.cluster

    def _shrink(self, seed: int, failed: Failed, numbers: list[int]) -> tuple[Failed, list[int]]:
        """Search for a smaller set of faults that reproduces the failure `failed` with `seed`.

        A run reproduces the failure if it raises the same type of error. `numbers` contains the
        indexes of the initial set of faults. Return the failure with the fewest faults that the
        search found, and the indexes of those faults.
        """
        until, seen = time.process_time() + SHRINK_TIME, moment(failed.cluster)
        early = [number for number in numbers if failed.cluster.faults[number].at <= seen]
        if len(early) < len(numbers) and (again := self._fails(seed, failed, early)):
            failed, numbers = again, early
        tries, size = TRIES, max(1, len(numbers) // 2)
        while tries and numbers:
            at = 0
            while at < len(numbers) and tries:
                fewer = numbers[:at] + numbers[at + size :]
                tries = tries - 1 if time.process_time() < until else 0
                if again := self._fails(seed, failed, fewer):
                    failed, numbers = again, fewer
                else:
                    at += size
            if size == 1:
                break
            size = max(1, size // 2)
        return failed, numbers

    def _fails(self, seed: int, failed: Failed, numbers: Sequence[int]) -> Failed | None:
        """Run the test again with `seed`, injecting only a subset of that seed's faults.

        `numbers` holds the indexes of the faults to inject. Return the new failure if its exception
        has the same type as the exception of `failed`. Otherwise, return None.
        """
        try:
            self._play(seed, numbers)
        except Failed as again:
            if type(again.__cause__) is type(failed.__cause__):
                return again
        return None
