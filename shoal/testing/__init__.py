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

from typing import TYPE_CHECKING

from shoal.base.lazy_names import lazy_names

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

#: These are imported on first use, so that the processes of `check_determinism` load no runtime.
_HOMES = {
    "CannotSimulate": "shoal.testing.errors",
    "Cluster": "shoal.testing.cluster",
    "NoFaultsWarning": "shoal.testing.errors",
    "Stuck": "shoal.testing.errors",
    "UncheckedConditionWarning": "shoal.testing.errors",
    "check_determinism": "shoal.testing.determinism.check",
    "faults": "shoal.testing.runner.decorator",
    "sometimes": "shoal.testing.runner.summary",
}

if not TYPE_CHECKING:
    __getattr__, __dir__ = lazy_names(globals(), _HOMES)
