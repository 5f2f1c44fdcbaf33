"""`vivaldi.testing.Simulation`, with `Client`."""

from inspect import getmembers, isfunction
from math import isfinite
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.testing.strategies import fast_settings
from vivaldi import Client, Config, Coordinate
from vivaldi.testing import (
    Jittered,
    Simulation,
    centroid,
    coverage,
    internet,
    line,
    random_matrix,
    ranking,
    relative_errors,
)

NODES = 6
INDEXES = st.integers(0, NODES - 1)
MODELS = st.builds(
    Jittered,
    st.builds(line, st.just(NODES), st.sampled_from([0.0, 1e-6, 0.01, 3.0]))
    | st.builds(internet, st.just(NODES), st.builds(Random, INDEXES))
    | st.builds(
        random_matrix, st.just(NODES), st.just(0.1), st.just(0.1), st.builds(Random, INDEXES)
    ),
    jitter=st.floats(0, 2),
    spikes=st.floats(0, 1),
    loss=st.floats(0, 1),
)
CONFIGS = st.just(Config.serf()) | st.builds(
    Config,
    error_step=st.floats(0.001, 1),
    position_step=st.floats(0.001, 1),
    filter_window=st.integers(0, 9),
    peers_max=st.integers(1, 9),
    averaging=st.floats(0.001, 1),
)
COORDINATES = st.builds(
    Coordinate,
    st.tuples(*[st.floats(-1, 1)] * 8),
    error=st.floats(0, 1.5),
    adjustment=st.floats(-1, 1),
    height=st.floats(0, 1),
)
PEERS = INDEXES.map("node-{}".format)
INPUTS = {
    "distance_to": st.tuples(COORDINATES),
    "forget": st.tuples(PEERS),
    "interval_to": st.tuples(COORDINATES),
    "restore": st.tuples(st.floats(0, 1e6)),
    "set_coordinate": st.tuples(COORDINATES),
    "update": st.tuples(PEERS, COORDINATES, st.floats(0, 10)),
}
CALLS = st.one_of(st.tuples(st.just(method), args) for method, args in INPUTS.items())


def test_no_input_is_omitted():
    methods = {name for name, _ in getmembers(Client, isfunction) if not name.startswith("_")}
    assert methods == {*INPUTS, "check_invariants", "export"}


@pytest.mark.simulation
@fast_settings()
@given(
    MODELS,
    st.lists(CONFIGS, min_size=NODES, max_size=NODES),
    st.lists(st.tuples(INDEXES, CALLS, st.integers(0, 30)), min_size=10),
)
def test_clients(model, configs, steps):
    simulation = Simulation(model, lambda i: Client(configs[i], rng=Random(i)), rng=Random(1))
    for index, (method, args), rounds in steps:
        client = simulation.clients[index]
        if method == "restore":
            client.restore(client.export(), age=args[0])
        else:
            getattr(client, method)(*args)
        simulation.run(rounds)
        for each in simulation.clients:
            each.check_invariants()
    coordinates = simulation.coordinates
    assert all(map(isfinite, [*relative_errors(coordinates, model), centroid(coordinates)]))
    assert ranking(coordinates, model).penalty >= 0
    assert 0 <= coverage(simulation.clients, model) <= 1
