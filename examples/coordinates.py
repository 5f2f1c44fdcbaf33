"""Network coordinates at work: run an internet in memory, print a table, draw a map.

Every node starts in the same spot. In each round it pings one other node,
learns the round trip time and that node's coordinate, and moves its own a little. After some
hundred rounds the distance between any two coordinates predicts their round trip time, also
for pairs that never pinged each other: 120 nodes have 7,140 pairs, and each node pinged some
hundred.

    python examples/coordinates.py                      # an internet-like model
    python examples/coordinates.py --matrix rtts.txt    # measured round trips, a row per node

The table compares the default profile with Serf's. The picture shows the nodes' final places and
how fast their estimates improved; it needs the extra `examples`.
`shoal coordinates` is the same, installed, and draws only when asked.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from shoal.command.coordinates import play
from shoal.demos.coordinates.study import UNITS
from shoal.process.exit_codes import run_and_report


def main() -> int:
    """Run the example; return the exit code."""
    parser = argparse.ArgumentParser(description="Network coordinates on a latency model.")
    parser.add_argument("--matrix", type=Path, help="text file with a square matrix of round trips")
    parser.add_argument("--unit", choices=UNITS, help="unit of the matrix; milliseconds by default")
    parser.add_argument("--nodes", type=int, default=120, help="size of the model")
    parser.add_argument("--rounds", type=int, default=300, help="pings per node")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--picture", type=Path, default=Path("coordinates.png"))
    return run_and_report(
        lambda: play(parser.parse_args(), parser, needs_picture=False), parser.prog
    )


if __name__ == "__main__":
    sys.exit(main())
