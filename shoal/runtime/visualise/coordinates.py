"""The Vivaldi scenario, in which network coordinates converge."""

from __future__ import annotations

from random import Random

from shoal.runtime.visualise.director import Director
from vivaldi import Client, Config
from vivaldi.testing import Simulation, clusters, quantile, relative_errors

#: The number of rounds in which each node samples one peer (`ROUNDS`), and the seconds between two
#: rounds in the replay (`PERIOD`).
ROUNDS, PERIOD = 150, 0.5


def settle(director: Director) -> None:
    """Simulate and record how the Vivaldi coordinates of nodes at three sites converge."""
    records = director.stage()
    seed = director.film.seed
    third = max(1, director.nodes // 3)
    sizes = [third, third, max(1, director.nodes - 2 * third)]
    simulation = Simulation(
        clusters(sizes, inside=0.005, across=0.080),
        lambda number: Client(Config(dimensions=2), rng=Random(seed * 100_003 + number)),
        rng=Random(seed),
    )
    names = [f"n{number}" for number in range(1, len(simulation.clients) + 1)]
    records += [{"time": 0.0, "node": name, "kind": "started"} for name in names]
    for turn in range(ROUNDS):
        now = turn * PERIOD
        for name, coordinate in zip(names, simulation.coordinates, strict=True):
            place = [1000 * component for component in coordinate.vector]
            records.append({"time": now, "node": name, "kind": "state", "place": place})
        errors = relative_errors(simulation.coordinates, simulation.model)
        median = quantile(errors, 0.5)
        records.append({"time": now, "node": "", "kind": "curve", "median": median})
        simulation.run(1)
