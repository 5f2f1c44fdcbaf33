"""`shoal coordinates`: simulate Vivaldi coordinates on synthetic or measured round-trip times."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from random import Random

from shoal.base.process.arguments import Parser
from shoal.base.process.terminal import Progress, table, terminal_width
from shoal.runtime.command.demos.coordinates.study import (
    HEADS,
    PROFILES,
    UNITS,
    read_matrix,
    report,
    run,
)
from vivaldi.testing import Jittered, LatencyModel, Matrix, internet


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    parser = Parser(
        prog=program,
        description="Simulate Vivaldi network coordinates. In each round, every node pings one "
        "other node and adjusts its coordinate. The distance between two coordinates estimates the "
        "round-trip time, even for nodes that never pinged each other. The table compares "
        "the default profile with Serf's.",
    )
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
        metavar="FILE",
        help="write a plot of the coordinates to this file; needs the extra `examples`",
    )
    return play(parser.parse_args(arguments), parser)


def play(options: argparse.Namespace, parser: argparse.ArgumentParser) -> int:
    """Compare Shoal's default profile with Serf's in a table, and draw any `--picture`."""
    if options.nodes < 2 or options.rounds < 1:
        parser.error("--nodes must be at least 2, and --rounds at least 1")
    model, matrix = latencies(options, parser)
    pairs = matrix.size * (matrix.size - 1) // 2
    print(f"{matrix.size} nodes, {pairs} pairs, {options.rounds} pings per node", flush=True)
    progress = Progress("pinging")
    curves, simulations, rows = {}, {}, []
    for name, config in PROFILES.items():

        def report_round(done: int, name: str = name) -> None:
            progress.tell(f"round {done} of {options.rounds} with the profile {name}")

        simulation, curves[name] = run(model, config, options.rounds, options.seed, report_round)
        simulations[name] = simulation
        rows.append(report(name, simulation, options.rounds))
    progress.end()
    print(table(HEADS, rows, terminal_width()), flush=True)
    if options.picture is None:
        return 0
    try:
        from shoal.runtime.command.demos.coordinates.picture import draw  # noqa: PLC0415 - the table doesn't need it

        draw(options.picture, simulations, matrix.labels, curves)
    except ImportError:
        print("cannot draw the map: matplotlib is missing: pip install matplotlib")
        return 1
    except (OSError, ValueError) as error:
        print(f"cannot draw the map: {error}", file=sys.stderr)
        return 1
    print(f"picture: {options.picture}")
    return 0


def latencies(
    options: argparse.Namespace, parser: argparse.ArgumentParser
) -> tuple[LatencyModel, Matrix]:
    """Return the latency model to simulate, and the matrix of round-trip times that it uses.

    The matrix is read from `--matrix`, or generated if that flag is absent.
    """
    if options.matrix is None:
        matrix = internet(options.nodes, Random(options.seed))
        return Jittered(matrix), matrix
    try:
        matrix = read_matrix(options.matrix, options.unit)
    except OSError as error:
        parser.error(f"can't read {options.matrix}: {error.strerror}")
    except ValueError as error:
        hint = " (on the command line, use --unit)" if "unit=" in str(error) else ""
        parser.error(f"{options.matrix}: {error}{hint}")
    return matrix, matrix
