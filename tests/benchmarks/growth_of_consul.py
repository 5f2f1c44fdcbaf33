"""The `bench_growth` jobs for Consul's replicated state and an agent's local services."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any, cast

from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.agent.sync import Sync
from shoal.runtime.servers.consul.state import catalog, health, policies, queries, tokens
from tests.runtime.consul.replica import State
from tests.support.consul.catalog import Catalog, described_query

MANAGER = "00000000-0000-4000-8000-000000000001"


def uuid(kind: int, number: int) -> str:
    return f"{kind:08}-0000-4000-8000-{number:012}"


def registration(node: str, name: str, id_: str) -> dict[str, Any]:
    check = {"Name": f"{id_} answers", "ServiceID": id_, "Status": "passing"}
    service = {"Service": name, "ID": id_, "Tags": [f"tag-{id_}"]}
    return {"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check}


def registered(count: int, nodes: int) -> State:
    """Return a state with `count` instances of one service, spread over `nodes` nodes."""
    state = State()
    for number in range(count):
        entry = registration(f"node{number % nodes}", "web", f"web{number}")
        state.write(catalog.register, entry, "dc1")
    return state


def registrations(count: int) -> Callable[[], object]:
    """Register nodes with one service instance each, then query the service's health once."""

    def work() -> State:
        state = registered(count, count)
        assert len(state.read(health.service, "web", [], {}, "").value) == count
        return state

    return work


def services_of_a_node(count: int) -> Callable[[], object]:
    """Register instances on one node, query the service's health, and deregister each instance."""

    def work() -> State:
        state = registered(count, 1)
        assert len(state.read(health.service, "web", [], {}, "").value) == count
        for number in range(count):
            state.write(catalog.deregister, "node0", f"web{number}", "")
        return state

    return work


def tags(count: int) -> Callable[[], object]:
    """List all services with their tags. Each instance has a unique tag."""
    state = registered(count, count)
    return lambda: state.read(catalog.services, {})


def acl_tokens(count: int) -> Callable[[], object]:
    """Create policies and one token per policy, and make one read request with each token."""
    settings = {
        "Enabled": True,
        "DefaultPolicy": "deny",
        "KeyListPolicy": False,
        "Datacenter": "dc1",
        "Secret": MANAGER,
        "CoverRecords": True,
    }

    def work() -> State:
        state = State()
        state.write(tokens.establish, settings, None)
        for number in range(count):
            state.token = MANAGER
            name = f"team-{number}"
            policy = {"ID": uuid(1, number), "Name": name, "Description": "", "Datacenters": None}
            rules = f'node_prefix "{name}" {{ policy = "read" }}'
            state.write(policies.put_policy, policy | {"Rules": rules}, True)
            token = {"AccessorID": uuid(2, number), "SecretID": uuid(3, number)}
            state.write(tokens.create, token | {"Policies": [{"Name": name}]}, 0)
            state.token = uuid(3, number)
            state.read(catalog.nodes, {}, "")
        return state

    return work


def prepared_queries(count: int) -> Callable[[], object]:
    """Create prepared queries, then look up each query by name and delete it."""

    def work() -> State:
        state = State()
        for number in range(count):
            state.write(queries.create, described_query(uuid(1, number), f"find-{number}"))
        for number in range(count):
            assert state.read(queries.explain, f"find-{number}").value is not None
            state.write(queries.delete, uuid(1, number))
        return state

    return work


def nodes_removed(count: int) -> Callable[[], object]:
    """Remove nodes one by one, each with an instance of one service."""
    state = registered(count, count)

    def work() -> None:
        for number in range(count):
            state.write(catalog.deregister, f"node{number}", "", "")

    return work


def services_of_an_agent(count: int) -> Callable[[], object]:
    """Register services with an agent, then update each service's check and remove the service."""

    async def live() -> Sync:
        link = cast("StateClient", Catalog())
        sync = Sync({"Node": "n"}, "dc1", link, str, str, 0.0, Random(1))
        await sync.compare()
        for number in range(count):
            service = {"ID": f"web{number}", "Service": "web", "Tags": [], "Port": 80}
            sync.local.add_service(service, [{"TTL": 1}])
            await sync.update()
        for number in range(count):
            sync.local.update_check(f"service:web{number}", "passing", "")
            await sync.update()
            sync.local.remove_service(f"web{number}")
            await sync.update()
        return sync

    return lambda: asyncio.run(live())


#: Row name -> the function that prepares the job, and n.
ROWS: dict[str, tuple[Callable[[int], Callable[[], object]], int]] = {
    "register n Consul nodes, each with a service": (registrations, 1000),
    "deregister n Consul nodes that each have a service": (nodes_removed, 1000),
    "register and deregister n services of one Consul node": (services_of_a_node, 200),
    "add and remove n local services of a Consul agent": (services_of_an_agent, 1000),
    "list Consul services that have n tags": (tags, 1000),
    "look up n Consul prepared queries by name": (prepared_queries, 1000),
    "create n Consul ACL policies and tokens": (acl_tokens, 200),
}
