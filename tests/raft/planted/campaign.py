"""Plants each bug in turn, and reports what detects it and how quickly.

There are three detectors: the bug's named tests, seeds of the simulator, and the exhaustive search.
Each is first run without a bug, to rule out false positives.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import count

import pytest
from attrs import frozen

from raft.testing.chaos import Chaos
from tests.raft.planted import (
    bugs_of_elections,
    bugs_of_leaders,
    bugs_of_progress,
    bugs_of_replication,
    bugs_of_scenarios,
)
from tests.raft.planted.killing import TIME_LIMIT, Endless, failure, time_limit
from tests.raft.planted.planting import Bug
from tests.raft.planted.steady import Steady

BUGS: dict[str, Bug] = {
    bug.name: bug
    for bug in (
        *bugs_of_elections.BUGS,
        *bugs_of_replication.BUGS,
        *bugs_of_leaders.BUGS,
        *bugs_of_progress.BUGS,
        *bugs_of_scenarios.BUGS,
    )
}
NO_BUG = Bug("none", "No bug: nothing may fail.", (), ())

#: The theme of runs that look for lacking progress, not for lacking safety.
STEADY = "steady"
#: The themes that random runs cycle through: `STEADY`, then themes of `raft.testing.mixes`,
#: starting with the themes that target leaders.
THEMES = (STEADY, "leaders", "tiny", "members", "readers", "disks", "snapshots", "calm", "plain")
#: Inputs of machines in one random run.
STEPS = 2500


@frozen
class Death:
    """How a bug was detected.

    Attributes:
        killer: A test, or a seed and theme, that failed.
        why: The failure message.
        seconds: How long that took.
    """

    killer: str
    why: str
    seconds: float


def by_tests(bug: Bug, killers: Iterable[str] | None = None) -> list[Death]:
    """Plant a bug and return which of its named tests fail."""
    deaths = []
    with bug.planted():
        for killer in bug.killers if killers is None else killers:
            raised, seconds = failure(killer)
            if raised is not None:
                deaths.append(Death(killer, _reason(raised), seconds))
    return deaths


def by_chance(bug: Bug, seconds: float, themes: Sequence[str] = THEMES) -> tuple[Death | None, int]:
    """Plant a bug and run simulations until one fails or `seconds` have passed.

    Return the detection, if any, and the number of runs. A run that also fails without the bug does
    not count as a detection.
    """
    begin = time.perf_counter()
    for played, (seed, theme) in enumerate(_runs(themes)):
        if (left := seconds - (time.perf_counter() - begin)) <= 0:
            return None, played
        with bug.planted():
            error = _play(seed, theme, left)
        took = time.perf_counter() - begin
        if error is not None and (bug is NO_BUG or _play(seed, theme, TIME_LIMIT) is None):
            return Death(f"{theme} seed {seed}", _reason(error), took), played + 1
    raise AssertionError("there is no end of seeds")


def _play(seed: int, theme: str, seconds: float) -> BaseException | None:
    """Run one simulation; return its exception, or None if it passed or timed out."""
    try:
        with time_limit(max(seconds, 0.1)):
            run = Steady(seed) if theme == STEADY else Chaos(seed, steps=STEPS, theme=theme)
            run.play()
    except Endless:
        return None
    except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001  # a bug may raise anything
        return error
    return None


def _runs(themes: Sequence[str]) -> Iterator[tuple[int, str]]:
    """Yield consecutive seeds, cycling through the themes."""
    for number in count():
        yield number, themes[number % len(themes)]


def _reason(error: BaseException) -> str:
    """Return one line about an error."""
    lines = f"{type(error).__name__}: {error}".strip().splitlines()
    return lines[0][:100]
