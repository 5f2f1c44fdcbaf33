"""Deterministic simulation testing: run your own program on simulated hosts, with fault injection.

`faults` turns an async function into a test that runs once per seed. The function receives a
`Cluster`, which runs the program in virtual time on a simulated network and simulated disks. The
manual is docs/how-to/testing.md.

`check_determinism` compares the replicas of a `raft.statemachine` application in real processes.

| module | responsibility |
|---|---|
| cluster.py, checks.py, holders.py | `Cluster` and its checks |
| strategies.py | Hypothesis strategies that generate faults and calls to your functions |
| determinism/ | `check_determinism`, which does not use the simulator |
| runner/ | running the seeds, shrinking and reporting failures, pytest and unittest support |
| sim/ | hosts, processes, the event loop, sockets, disks and faults |
| patches/ | replacements for the standard library inside a simulation |
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.testing.cluster import Cluster
    from shoal.testing.determinism.check import check_determinism
    from shoal.testing.errors import (
        CannotSimulate,
        NoFaultsWarning,
        Stuck,
        UncheckedConditionWarning,
    )
    from shoal.testing.runner.decorator import faults
    from shoal.testing.runner.summary import sometimes

__all__ = [
    "CannotSimulate",
    "Cluster",
    "NoFaultsWarning",
    "Stuck",
    "UncheckedConditionWarning",
    "check_determinism",
    "faults",
    "sometimes",
]

_HOMES = {
    "Cluster": "cluster",
    "check_determinism": "determinism.check",
    "faults": "runner.decorator",
    "sometimes": "runner.summary",
}


def _load(name: str) -> object:
    """Load on first use, so that the processes of `check_determinism` do not load the runtime."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = globals()[name] = getattr(
        import_module(f"{__name__}.{_HOMES.get(name, 'errors')}"), name
    )
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
