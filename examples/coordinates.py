"""Simulate network coordinates on a model of the internet, print a table and draw a map.

All nodes start at the same coordinate. In each round, a node pings one peer, receives the peer's
coordinate, and adjusts its own coordinate by the measured round-trip time. After a few hundred
rounds, the distance between two coordinates predicts the round-trip time, even for nodes that never
pinged each other. For example, 120 nodes form 7,140 pairs, but each node sent only a few hundred
pings.

    python coordinates.py                      # an internet-like model
    python coordinates.py --matrix rtts.txt    # measured round trips, a row per node

The table compares the default profile with Serf's. The figure shows the nodes' final coordinates
and how fast their estimates improved; drawing it requires the `examples` extra. The installed
equivalent is `shoal coordinates`, which draws the figure only on request.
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
    parser = argparse.ArgumentParser(description="Simulate Vivaldi network coordinates.")
    add = parser.add_argument
    add("--matrix", type=Path, metavar="FILE", help="a square matrix of measured round-trip times")
    add("--unit", choices=UNITS, help="time unit of the values in the matrix (default ms)")
    add(
        "--nodes",
        type=int,
        default=120,
        metavar="N",
        help="number of nodes in the synthetic network (default 120)",
    )
    add("--rounds", type=int, default=300, metavar="N", help="pings per node (default 300)")
    add("--seed", type=int, default=1, metavar="N", help="seed of the random pings (default 1)")
    add(
        "--picture",
        type=Path,
        default=Path("coordinates.png"),
        metavar="FILE",
        help="write a plot of the coordinates to this file (default coordinates.png)",
    )
    return run_and_report(
        lambda: play(parser.parse_args(), parser, needs_picture=False), parser.prog
    )


if __name__ == "__main__":
    sys.exit(main())
