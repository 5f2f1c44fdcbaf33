"""Deterministic simulation testing: run your own program on simulated hosts, with fault injection.

`faults` turns an async function into a test that runs once per seed. The function receives a
`Cluster`, which runs the program in virtual time on a simulated network and simulated disks. The
manual is docs/how-to/testing.md.

| module | responsibility |
|---|---|
| cluster.py, checks.py, holders.py | `Cluster` and its checks |
| strategies.py | Hypothesis strategies that generate faults and calls to your functions |
| runner/ | running the seeds, shrinking and reporting failures, pytest and unittest support |
| sim/ | hosts, processes, the event loop, sockets, disks and faults |
| patches/ | replacements for the standard library inside a simulation |
"""

from shoal.testing.cluster import Cluster
from shoal.testing.errors import CannotSimulate, NoFaultsWarning, Stuck, UncheckedConditionWarning
from shoal.testing.runner.decorator import faults
from shoal.testing.runner.summary import sometimes

__all__ = [
    "CannotSimulate",
    "Cluster",
    "NoFaultsWarning",
    "Stuck",
    "UncheckedConditionWarning",
    "faults",
    "sometimes",
]
