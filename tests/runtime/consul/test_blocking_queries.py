"""A blocking query of the catalog runs again after a change of its tables, and after no other."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from urllib.request import Request, urlopen

import pytest

from shoal.consul.testing import server
from shoal.runtime.node.server import inbound
from shoal.runtime.servers.consul.state import catalog, coordinates, health, keys, overview
from shoal.runtime.servers.consul.state.calls import Call, name_of
from shoal.runtime.servers.consul.state.replica import ConsulReplica
from tests.runtime.consul.replica import State
from tests.support.consul.datacenters import ask
from tests.support.consul.registration import register
from tests.support.waiting import wait_until

pytestmark = pytest.mark.real_time

NODE = {"Node": "n", "Address": "10.0.0.1"}
NUMBERS = count(1)


def coordinate():
    return {"Vec": [next(NUMBERS) / 1000] * 8, "Error": 1.0, "Adjustment": 0.0, "Height": 0.1}


def change(table):
    number = next(NUMBERS)
    return NODE | {
        "nodes": {"Address": f"10.0.1.{number}"},
        "services": {"SkipNodeUpdate": True, "Service": {"Service": f"s{number}"}},
        "checks": {"SkipNodeUpdate": True, "Check": {"Name": f"c{number}"}},
    }.get(table, {})


@pytest.fixture(scope="module")
def agents():
    with ExitStack() as stack:
        consul = stack.enter_context(server(node_name="s1"))
        seeds = ("{}:{}".format(*consul.agent.node.core.address),)
        client = stack.enter_context(server(server=False, bootstrap_expect=0, join=seeds))
        wait_until(lambda: len(ask(consul, "GET", "/v1/health/state/passing")) == 2)
        ask(consul, "PUT", "/v1/catalog/register", NODE)
        for table in "services", "checks":
            ask(consul, "PUT", "/v1/catalog/register", change(table))
        yield {"server": consul, "client": client}


def get(agent, path, index=0):
    with urlopen(f"{agent.url}/v1/{path}?index={index}&wait=5m", timeout=60) as response:
        return int(response.headers["X-Consul-Index"]), json.load(response)


def waiting(consul):
    return len(consul.agent.node.machine.store.watches)


@pytest.mark.slow
@pytest.mark.parametrize("via", ["server", "client"])
@pytest.mark.parametrize(
    ("path", "table"),
    [
        ("catalog/services", "services"),
        ("catalog/nodes", "nodes"),
        ("health/state/any", "checks"),
        *(("catalog/node/n", table) for table in ("nodes", "services")),
        *(("internal/ui/nodes", table) for table in ("nodes", "services", "checks")),
    ],
)
def test_a_coordinate_wakes_no_query_of_other_tables(agents, monkeypatch, via, path, table):
    consul, reads, generation = agents["server"], [], ConsulReplica.generation
    wait_until(lambda: not waiting(consul))  # also those of the last query's other tables
    index, _ = get(agents[via], path)

    def counted(replica, call):
        reads.extend({call.name} - {name_of(catalog.holdings)})
        return generation(replica, call)

    monkeypatch.setattr(ConsulReplica, "generation", counted)
    with ThreadPoolExecutor() as pool:
        query = pool.submit(get, agents[via], path, index)
        wait_until(lambda: waiting(consul))
        for _ in range(5):
            ask(consul, "PUT", "/v1/coordinate/update", {"Node": "n", "Coord": coordinate()})
        ask(consul, "PUT", "/v1/catalog/register", change(table))

        assert query.result()[0] > index
    assert len(reads) == 2


@pytest.mark.slow
@pytest.mark.parametrize("via", ["server", "client"])
@pytest.mark.parametrize("path", ["catalog/services", "internal/ui/services"])
def test_a_restore_ends_a_query(agents, via, path):
    consul = agents["server"]
    with urlopen(f"{consul.url}/v1/snapshot") as response:
        snapshot, (_, before) = response.read(), get(consul, path)
    ask(consul, "PUT", "/v1/catalog/register", change("services"))
    wait_until(lambda: not waiting(consul))
    with ThreadPoolExecutor() as pool:
        query = pool.submit(get, agents[via], path, get(consul, path)[0])
        wait_until(lambda: waiting(consul))
        urlopen(Request(f"{consul.url}/v1/snapshot", snapshot, method="PUT")).close()

        assert query.result()[1] == before


@pytest.mark.slow
def test_a_client_agent_writes_beside_4000_queries_of_three_tables(agents, monkeypatch):
    scale = 200  # The limit and the number of queries are both divided by this.
    monkeypatch.setattr(inbound, "REQUESTS_MAX", inbound.REQUESTS_MAX // scale)
    consul, client, number = agents["server"], agents["client"], 4000 // scale
    wait_until(lambda: not waiting(consul))
    index, _ = get(client, "internal/ui/nodes")
    with ThreadPoolExecutor(number) as pool:
        queries = [pool.submit(get, client, "internal/ui/nodes", index) for _ in range(number)]
        try:
            wait_until(lambda: waiting(consul) == 3 * number)
            assert ask(client, "PUT", "/v1/kv/colour", "blue") is True
        finally:
            ask(consul, "PUT", "/v1/catalog/register", change("nodes"))

        assert all(query.result()[0] > index for query in queries)


@pytest.mark.parametrize(
    ("function", "arguments", "is_affected"),
    [
        (catalog.nodes, ({}, ""), False),
        (catalog.nodes, ({}, "n"), True),
        (health.service, ("web", [], {}, ""), False),
        (health.service, ("web", [], {}, "n"), True),
        (overview.nodes, (), False),
        (coordinates.node, ("n",), True),
    ],
)
def test_a_coordinate_invalidates_only_the_results_that_use_it(function, arguments, is_affected):
    state, call = State(), Call(name_of(function), arguments, "", 0.0)
    register(state, "n")
    before = state.replica.generation(call)

    state.write(keys.put, "k", b"", 0, None, None, None)
    assert state.replica.generation(call) == before
    state.write(coordinates.update, "n", "", coordinate())
    assert (state.replica.generation(call) != before) == is_affected
