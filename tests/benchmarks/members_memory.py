"""Measure the memory that 10,000 members use in one process.

`python -m tests.benchmarks.members_memory` measures two cases. In one case, the members start with
a shared `Roster`, as in `Cluster.start`. In the other, each member builds its member list from a
push/pull. That case is extrapolated from a sample of 50 members.
"""

from __future__ import annotations

import argparse
import gc
from random import Random

from memberlist import Config, Memberlist, Node
from memberlist.wire.streams import encode_push_pull
from tests.benchmarks.bench_growth import resident
from tests.benchmarks.bench_simulator import quiet

PEER = ("10.99.0.1", 7946)


def started(members: int, seconds: float) -> tuple[float, float]:
    """Return the MiB of a simulated cluster at its start, and after some virtual seconds."""
    before = resident()
    cluster = quiet(members, seed=1)
    begun = resident() - before
    cluster.run(seconds)
    return begun, resident() - before


def learned(members: int, sample: int) -> float:
    """Estimate the MiB of `members` idle members that each built a member list by push/pull."""
    nodes = [
        Node(f"n{number}", (f"10.0.{number >> 8}.{number & 255}", 7946), b"", b"\1\5\2\0\0\0", 1)
        for number in range(members)
    ]
    state = encode_push_pull(False, nodes, b"")
    machines = []
    before = 0.0
    for number in range(sample + 1):
        machine = Memberlist(f"m{number}", PEER, Config.lan(), rng=Random(1), now=0.0)
        machine.stream_received(machine.stream_accepted(PEER, 0.0), state, 0.0)
        # An idle member has started a periodic push/pull, and has no queued broadcasts and no
        # pending outputs.
        machine.handle_timeout(1000.0)
        machine._news.stop()
        while machine.poll() is not None:
            pass
        machines.append(machine)
        if not number:  # Exclude the first member, which allocates shared data.
            gc.collect()
            before = resident()
    gc.collect()
    return (resident() - before) / sample * members


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=10.0, help="virtual seconds to simulate")
    options = parser.parse_args()
    print(f"{options.members:,} members in one process", flush=True)
    met = learned(options.members, sample=50)
    print(f"after discovery by push/pull: {met:,.0f} MiB", flush=True)
    begun, ran = started(options.members, options.seconds)
    print(f"started from a shared roster: {begun:,.0f} MiB")
    print(f"shared roster, after {options.seconds:g} virtual seconds: {ran:,.0f} MiB")


if __name__ == "__main__":
    main()
