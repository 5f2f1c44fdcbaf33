"""The cells of `bench_slow_server` that need each rule of the client and of the server."""

import json
import subprocess
import sys

import pytest

from tests.support.source import ROOT

pytestmark = pytest.mark.simulation

PROGRAM = """
import json, sys
from tests.benchmarks.bench_slow_server import measure
cell, options = json.loads(sys.argv[1])
print(json.dumps(measure(*cell, **options)))
"""


def measure(*cell, **options):
    command = [sys.executable, "-c", PROGRAM, json.dumps([cell, options])]
    return json.loads(subprocess.check_output(command, cwd=ROOT))


@pytest.mark.parametrize(
    "cell",
    [
        ("is frozen", "follower", "balancer"),
        ("loses the messages that it sends", "follower", "balancer"),
        ("takes 2 s for a sync", "follower", "balancer"),
        ("takes 20 ms for `apply`", "leader", "listed"),
    ],
    ids=", ".join,
)
def test_a_client_keeps_its_rate(cell):
    first, second, failed, new_terms, _ = measure(*cell)

    assert first >= 0.7
    assert second >= 0.9
    assert (failed, new_terms) == (0, 0)


@pytest.mark.parametrize(("run", "batch"), [(2, False), (3, False), (2, True)])
def test_calls_to_a_frozen_leader_are_cancelled_after_the_election(run, batch):
    first, second, failed, _, _ = measure("is frozen", "leader", "balancer", seed=run, batch=batch)

    assert first >= 0.3
    assert (second >= 0.9, failed) == (True, 0)


@pytest.mark.parametrize(("run", "callers"), [(5, 24), (10, 24), (111, 100)])
def test_a_frozen_server_does_not_leave_a_client_one_connection(run, callers):
    first, _, failed, _, _ = measure("is frozen", "follower", "balancer", seed=run, callers=callers)

    assert (first >= 0.5, failed) == (True, 0)


@pytest.mark.parametrize("run", [1, 2])
def test_a_frozen_server_does_not_make_a_client_cancel_its_slow_handshakes(run):
    load = {"callers": 48, "pause": 2, "handshake": 1.5}
    first, _, failed, _, _ = measure("is frozen", "follower", "balancer", seed=run, **load)

    assert (first >= 0.3, failed) == (True, 0)


def test_a_frozen_server_does_not_block_a_pool_in_which_calls_queue():
    _, second, failed, _, _ = measure("is frozen", "follower", "balancer", callers=300)

    assert (second >= 0.9, failed) == (True, 0)


@pytest.mark.parametrize(("role", "route"), [("follower", "only"), ("all", "listed")])
def test_no_command_fails_where_no_server_is_quick(role, route):
    _, _, failed, new_terms, _ = measure("takes 2 s for a sync", role, route)

    assert (failed, new_terms) == (0, 0)


def test_a_busy_cluster_costs_no_more_handshakes_than_the_pool_has_connections():
    load = {"callers": 48, "pause": 2, "handshake": 1.5}
    _, _, failed, _, opened = measure("takes 0.3 s for a sync", "all", "balancer", **load)

    assert failed == 0
    assert 0 < opened <= 16
