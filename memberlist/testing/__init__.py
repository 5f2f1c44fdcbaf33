"""A cluster simulator with virtual time, seeded fault injection and invariant checks.

`Cluster` runs members (`n1`, `n2`, ...) on a simulated network. Each member is a `Memberlist`, or
your own state machine that wraps a `Memberlist`. A wrapper must follow the sans-I/O contract in the
`memberlist` package's docstring. To run a wrapper, pass two functions: `make=` creates the wrapper,
and `view=` returns the `Memberlist` inside a wrapper. The same seed produces the same run. The
simulator calls the same input methods, such as `receive_datagram`, as the I/O layer of a real
process. With `disk=`, a wrapper can keep durable state, such as a Raft log.

    start(5) / add("n6") / join("n6", "n1")     start and join members
    call(name, "leave") ...                     call any input method by name
    crash(name) / restart(name, address=)       crash and restart a member
    set_clock(name, rate) / crash_on_write(name, operations)
    cut / partition / heal / slow / throttle / pause / resume / conditions(loss=, ...)
    run(seconds) / run_until(condition, within)
    machine(name) / events(kind) / converged() / informed(name) / detections / digest()

`memberlist.testing.strategies` lets Hypothesis generate the faults and calls, and shrink a failing
scenario to a few steps. `memberlist.testing.tracing` writes a trace of a simulation run.

>>> cluster = Cluster(seed=1)
>>> names = cluster.start(5)
>>> cluster.crash("n3")
>>> cluster.run_until(lambda: cluster.informed("n3"), within=30.0)
True
"""

from __future__ import annotations

from memberlist.testing.cluster import Birth, Cluster, Detection, make_memberlist
from memberlist.testing.describe import describe
from memberlist.testing.invariants import InvariantBroken, Invariants
from memberlist.testing.network import Network

__all__ = [
    "Birth",
    "Cluster",
    "Detection",
    "InvariantBroken",
    "Invariants",
    "Network",
    "describe",
    "make_memberlist",
]
