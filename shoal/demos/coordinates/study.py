"""Simulate network coordinates on given round-trip times, and measure the estimation errors."""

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
    """Read a matrix from a file in a format of `parse_matrix`; the default unit is milliseconds."""
    data = path.read_bytes()
    return (
        parse_matrix(data)
        if unit is None
        else parse_matrix(data, unit=UNITS[unit], check_unit=False)
    )


def run(
    model: LatencyModel, config: Config, rounds: int, seed: int, report: Callable[[int], None]
) -> tuple[Simulation, Curve]:
    """Run one profile; return the simulation and its median error at sampled rounds.

    Args:
        model: The latency model.
        config: The profile.
        rounds: The number of pings per node.
        seed: The seed of the random pings.
        report: Called with the number of rounds that are done.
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
    """Return a profile's row of the table, with the columns of `HEADS`."""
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
