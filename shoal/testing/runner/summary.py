"""Summarizes which situations a simulated test has covered across all of its seeds.

The summary lists the injected faults and the `sometimes` conditions. A call of `sometimes` requires
that a condition be true in at least one seed.
"""

from __future__ import annotations

import warnings
from collections import Counter
from collections.abc import Sequence
from typing import Final

from attrs import frozen

from shoal.testing.errors import NoFaultsWarning
from shoal.testing.patches.state import Running
from shoal.testing.sim.world import World

#: The prefix of the summary line that each simulated test prints.
PREFIX: Final = "shoal.testing: "


def sometimes(condition: object, name: str) -> None:
    """Require that a condition is true at least once, in at least one seed of the test.

    Use `sometimes` to prove that the test reaches the intended situation. Both the test and the
    program may call `sometimes`. Outside a simulation, the call does nothing. All calls with the
    same name form one condition. A `sometimes` call that no run reaches does not fail the test. To
    make the test fail in that case too, also call `sometimes(False, name)` in the test itself.
    Under `strategies.play`, a condition that is never true causes only a warning.

        shoal.testing.sometimes(cluster.found("retries"), "a write is retried")

    Args:
        condition: Any value that is not callable; only its truth value is used.
        name: Identifies the condition in the summary and in the error.

    Raises:
        TypeError: `name` is not a string, or `condition` is callable.
    """
    if not isinstance(name, str) or callable(condition):
        raise TypeError(
            "sometimes() takes the value of a condition (not a function), then the condition's "
            "name as a string"
        )
    if (world := Running.world) is not None and not world.loop.is_ending:
        world.conditions[name] = world.conditions.get(name, False) or bool(condition)


@frozen
class Coverage:
    """What the run of one seed exercised: its duration, faults and `sometimes` conditions.

    Attributes:
        seconds: The duration of the run, in virtual seconds.
        injected: The number of faults of each kind that took effect.
        conditions: For each named condition that was passed to `sometimes()`, whether the condition
            was ever true.
        shared_files: The files outside the hosts' directories that programs have written.
        dead_tasks: The number of tasks that nothing awaited and that ended with an exception. Only
            exceptions that an injected fault can cause are counted.
    """

    seconds: float
    injected: Counter[str]
    conditions: dict[str, bool]
    shared_files: list[str]
    dead_tasks: int

    @classmethod
    def of(cls, world: World) -> Coverage:
        """Return a summary of what a finished simulation exercised, such as the injected faults."""
        return cls(
            world.duration,
            world.injected,
            world.conditions,
            list(world.shared_files),
            world.dead_tasks,
        )


def _held(seeds: Sequence[Coverage]) -> dict[str, int]:
    names = sorted({name for seed in seeds for name in seed.conditions})
    return {name: sum(seed.conditions.get(name, False) for seed in seeds) for name in names}


def _plural(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def summarise(seeds: Sequence[Coverage]) -> str:
    """Return a summary line: a test's seeds, virtual time, faults and `sometimes()` conditions."""
    injected = sum((seed.injected for seed in seeds), Counter[str]())
    kinds = ", ".join(f"{number} {kind}" for kind, number in injected.most_common())
    minutes = sum(seed.seconds for seed in seeds) / 60
    parts = [
        f"{PREFIX}{_plural(len(seeds), 'seed')}, {minutes:.1f} virtual minutes, "
        f"{_plural(injected.total(), 'fault')}" + (f" ({kinds})" if kinds else ""),
        *(f"{name!r} in {_plural(number, 'seed')}" for name, number in _held(seeds).items()),
    ]
    if dead := sum(seed.dead_tasks for seed in seeds):
        parts.append(f"{_plural(dead, 'unawaited task')} ended with a network or store error")
    if shared := next((seed.shared_files for seed in seeds if seed.shared_files), None):
        parts.append(f"power cuts did not affect {shared[0]}, which is outside a host's directory")
    return "; ".join(parts)


def verify(seeds: Sequence[Coverage]) -> None:
    """Check the coverage of all seeds of a test.

    Fail if a condition that was passed to `sometimes()` was never true in any seed. Warn if no
    seed injected a fault.
    """
    __tracebackhide__ = True
    if never := [repr(name) for name, number in _held(seeds).items() if not number]:
        raise AssertionError(
            f"these `sometimes` conditions were never true in {_plural(len(seeds), 'seed')}: "
            f"{', '.join(never)}; use more seeds, a longer run, or a workload that reaches this "
            "situation"
        )
    if not any(seed.injected for seed in seeds):
        warnings.warn(
            "the test passed without any fault: the main faults start 10 to 15 s into a run and "
            "stop 30 s before its end, so use `virtual_minutes=1` or more",
            NoFaultsWarning,
            stacklevel=4,
        )
