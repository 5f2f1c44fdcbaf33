"""Time per test of each pytest fixture: `python -m tests.benchmarks.fixture_times`.

Each round starts and ends an empty server as the fixture does. CPU time covers both processes.
"""

import resource
import statistics
import sys
import time

from shoal.frontend import child
from shoal.frontend.testing import run_server


def cpu_time():
    """Return the CPU time of this process and of its children that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def measure(kind, servers, rounds):
    """Return the elapsed time of each round in a new child, and the total CPU time."""
    before, elapsed = cpu_time(), []
    for _ in range(rounds):
        began = time.perf_counter()
        with run_server(kind, servers, {}):
            pass
        elapsed.append(time.perf_counter() - began)
    child._idle[kind].pop().end()
    return elapsed, cpu_time() - before


def main(servers=1, rounds=100):
    print(f"{servers} server(s), ms:  first  later (median)  CPU, first  CPU, later (mean)")
    for kind in ("etcd", "consul", "zookeeper", "shoal"):
        _, first_cpu = measure(kind, servers, 1)
        (first, *later), cpu = measure(kind, servers, rounds + 1)
        figures = first, statistics.median(later), first_cpu, (cpu - first_cpu) / rounds
        print(f"{kind:10}", *(f"{each * 1000:14.0f}" for each in figures))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
