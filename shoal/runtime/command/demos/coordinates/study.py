"""Compute network coordinates from a matrix of round-trip times, and measure their accuracy.

The coordinates are computed in a simulation.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random

from vivaldi import Client, Config
from vivaldi.testing import (
    LatencyModel,
    Matrix,
    Simulation,
    parse_matrix,
    quantile,
    ranking,
    relative_errors,
)

PROFILES = {"default": Config(), "serf": Config.serf()}
UNITS = {"s": 1.0, "ms": 1e-3, "us": 1e-6}

HEADS = (
    "profile",
    "median error",
    "p90 error",
    "nearest found",
    "in top 10",
    "extra RTT",
    "drift",
)

Curve = list[tuple[int, float]]


def read_matrix(path: Path, unit: str | None = None) -> Matrix:
    """Read a matrix of round-trip times from a file in a format that `parse_matrix` accepts.

    `unit` is the unit of the file's values: "s", "ms" or "us". The default is milliseconds.
    """
    data = path.read_bytes()
    return (
        parse_matrix(data)
        if unit is None
        else parse_matrix(data, unit=UNITS[unit], check_unit=False)
    )


def run(
    model: LatencyModel, config: Config, rounds: int, seed: int, report: Callable[[int], None]
) -> tuple[Simulation, Curve]:
    """Simulate Vivaldi with one configuration; return the simulation and its error curve.

    The curve contains `(round, median relative error)` for a sample of the rounds.
    """
    simulation = Simulation(
        model, lambda node: Client(config, rng=Random(f"{seed} {node}")), rng=Random(seed)
    )
    curve = []
    for done in range(1, rounds + 1):
        simulation.run(1)
        report(done)
        if done <= 20 or done % max(1, rounds // 60) == 0:
            errors = relative_errors(simulation.coordinates, model)
            curve.append((done, quantile(errors, 0.5)))
    return simulation, curve


def report(name: str, simulation: Simulation, rounds: int) -> tuple[str, ...]:
    """Return the results table's row for the profile `name`, with the columns of `HEADS`.

    The last column is the drift: the mean distance that a coordinate moves in one update. To
    measure the drift, this function runs `simulation` for `max(1, rounds // 5)` more rounds.
    """
    model = simulation.model
    errors = relative_errors(simulation.coordinates, model)
    nearest = ranking(simulation.coordinates, model)
    simulation.run(max(1, rounds // 5))
    moved = simulation.moved / max(1, simulation.updates)
    return (
        name,
        f"{quantile(errors, 0.5):.1%}",
        f"{quantile(errors, 0.9):.1%}",
        f"{nearest.first:.0%}",
        f"{nearest.ten:.0%}",
        f"{nearest.penalty * 1e3:.1f} ms",
        f"{moved * 1e3:.2f} ms",
    )
