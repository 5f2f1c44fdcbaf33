"""Measure the memory that 10,000 members use in one process.

`python -m tests.benchmarks.members_memory` starts them with a shared `Roster`.
"""

from __future__ import annotations

import argparse

from memberlist import Config
from memberlist.testing import Cluster
from tests.benchmarks.bench_growth import resident


def started(members: int, seconds: float) -> tuple[float, float]:
    """Return the MiB of a simulated cluster at its start, and after some virtual seconds."""
    before = resident()
    cluster = Cluster(seed=1, config=Config.lan(compression=False), trace=False, check=False)
    cluster.start(members)
    begun = resident() - before
    cluster.run(seconds)
    return begun, resident() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=10.0, help="virtual seconds to simulate")
    options = parser.parse_args()
    print(f"{options.members:,} members in one process", flush=True)
    begun, ran = started(options.members, options.seconds)
    print(f"started from a shared roster: {begun:,.0f} MiB")
    print(f"shared roster, after {options.seconds:g} virtual seconds: {ran:,.0f} MiB")


if __name__ == "__main__":
    main()
