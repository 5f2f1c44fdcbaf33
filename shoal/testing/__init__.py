"""Your own program on a simulated cluster, in virtual time, with every fault there is.

`faults` makes a test of an async function, and a `Cluster` runs your program in it. README.md is
the manual.

| module | what it owns |
|---|---|
| running.py, processes.py, report.py | `faults`: seeds, the shortest list of faults, the report |
| forms.py, kept.py | tests as pytest and unittest have them; their fixtures |
| cluster.py, program.py, modules.py | `Cluster`: a program on every host |
| checks.py, holders.py | what programs promise |
| strategies.py | calls and faults that Hypothesis chooses |
| faults.py | what fails, and when |
| world.py, host.py | hosts, processes, disks, requests |
| network.py | links; `memberlist.testing` runs the machines |
| members.py | `shoal.member` and `shoal.node` without sockets, files and threads |
| loop.py, errors.py | one event loop for all processes |
| system.py, environment.py | the system as they see it |
| strand.py, threads.py, ends.py | blocking programs; threads; how programs end by themselves |
"""

from shoal.testing.cluster import Cluster
from shoal.testing.errors import CannotSimulate, Stuck
from shoal.testing.runner.decorator import faults

__all__ = ["CannotSimulate", "Cluster", "Stuck", "faults"]
