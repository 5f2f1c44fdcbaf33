"""Print the CPU time that `shoal.testing` needs for ten virtual minutes of `examples/cron.py`.

python -m tests.benchmarks.bench_testing
"""

from __future__ import annotations

import logging
import time

from examples import cron
from shoal.testing import Cluster, faults

SEEDS = (1, 2, 3)


def measure(seed: int, minutes: float) -> float:
    """Return the CPU seconds of one run on three hosts, with the seed's faults."""

    @faults(servers=3, seeds=[seed])
    async def test(cluster: Cluster) -> None:
        await cluster.run(cron.main, virtual_minutes=minutes)

    began = time.process_time()
    test()
    return time.process_time() - began


def main() -> None:
    """Run the benchmark."""
    logging.disable()
    measure(0, 1.0)  # loads the modules that are imported on first use
    for seed in SEEDS:
        print(f"seed {seed}: {measure(seed, 10.0):.1f} s of CPU time")


if __name__ == "__main__":
    main()
