"""Requests, events and prepared queries are forwarded between two datacenters."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dns.message
import dns.query
import msgpack
import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.node.wire.responses import Answer, Refused
from tests.runtime.consul.recorded import RECORDS
from tests.support.consul.datacenters import ask

pytestmark = [pytest.mark.real_time, pytest.mark.slow]


@pytest.fixture
def pair(request: pytest.FixtureRequest) -> Iterator[tuple[Server, Server]]:
    """Start a server in `dc1` and one in `dc2`, which know each other."""
    options: dict[str, Any] = getattr(request, "param", {})
    with server(node_name="east1", node_meta={"rack": "r1"}, **options) as east:
        place = next(each for each in ask(east, "GET", "/v1/agent/members?wan=1"))
        wide = (f"127.0.0.1:{place['Port']}",)
        meta = {"rack": "r1"}
        with server(
            node_name="west1", datacenter="dc2", join_wan=wide, node_meta=meta, **options
        ) as west:
            yield east, west


def test_a_request_names_the_datacenter_that_is_to_answer(pair: tuple[Server, Server]) -> None:
    east, west = pair
    assert ask(east, "GET", "/v1/catalog/datacenters") == ["dc1", "dc2"]

    assert ask(east, "PUT", "/v1/kv/place?dc=dc2", "west") is True

    assert ask(west, "GET", "/v1/kv/place")[0]["Value"] == "Indlc3Qi"
    assert ask(east, "GET", "/v1/kv/place") == ""
    assert ask(east, "GET", "/v1/kv/place?dc=dc3") == "No path to datacenter"


@pytest.fixture
def client(pair: tuple[Server, Server]) -> Iterator[Server]:
    """Start an agent in `dc1` that is no server."""
    (member,) = ask(pair[0], "GET", "/v1/agent/members")
    with server(
        node_name="c1",
        server=False,
        bootstrap_expect=0,
        join=(f"127.0.0.1:{member['Port']}",),
    ) as started:
        yield started


def test_a_client_asks_other_datacenters_through_its_servers(
    pair: tuple[Server, Server], client: Server
) -> None:
    _, west = pair
    ask(west, "PUT", "/v1/agent/service/register", {"Name": "api", "Port": 80})

    assert ask(client, "GET", "/v1/catalog/datacenters") == ["dc1", "dc2"]
    assert ask(client, "PUT", "/v1/kv/place?dc=dc2&cas=0", "west") is True
    assert ask(west, "GET", "/v1/kv/place")[0]["Value"] == "Indlc3Qi"
    assert ask(client, "GET", "/v1/kv/place?dc=dc2")[0]["Value"] == "Indlc3Qi"
    assert ask(client, "GET", "/v1/status/leader?dc=dc2") == ask(west, "GET", "/v1/status/leader")
    assert ask(client, "GET", "/v1/kv/place?dc=dc3") == "No path to datacenter"
    places = ask(client, "GET", "/v1/coordinate/datacenters")
    assert [each["Datacenter"] for each in places] == ["dc1", "dc2"]

    query = {"Name": "api", "Service": {"Service": "api", "Failover": {"NearestN": 1}}}
    ask(client, "POST", "/v1/query", query)
    assert ask(client, "GET", "/v1/query/api/execute")["Datacenter"] == "dc2"

    host, port = client.agent.dns_address
    question = dns.message.make_query("api.service.dc2.consul.", "SRV")
    (answer,) = dns.query.udp(question, host, 60, port).answer
    assert answer[0].target.to_text() == "west1.node.dc2.consul."


@pytest.mark.parametrize(
    "asked",
    [
        None,
        [],
        ["known", 1],
        ["ask", "dc2", 5, b""],
        ["ask", "dc3", 1, b""],
        ["tell", 1],
        ["keys", "", "x", b"", True],
    ],
)
def test_a_server_does_not_relay_malformed_requests(
    pair: tuple[Server, Server], asked: object
) -> None:
    relay = pair[0].agent.node.relay
    assert relay is not None

    async def answer(data: bytes) -> Answer:
        return await relay(data)

    refusal = Refused("no path to the requested datacenter")
    assert asyncio.run(answer(msgpack.packb(asked))) == refusal
    assert asyncio.run(answer(b"\xc1")) == refusal


@pytest.mark.slow
def test_a_response_of_any_size_is_relayed(pair: tuple[Server, Server], client: Server) -> None:
    _, west = pair
    for number in range(12):  # more than a frame between agents has
        ask(west, "PUT", f"/v1/kv/large{number}", "x" * 500_000)

    found = ask(client, "GET", "/v1/kv/large?recurse&dc=dc2")

    assert found == ask(west, "GET", "/v1/kv/large?recurse")
    assert len(found) == 12


def test_a_blocking_query_waits_for_changes_in_another_datacenter(
    pair: tuple[Server, Server], client: Server
) -> None:
    _, west = pair
    ask(west, "PUT", "/v1/kv/place", "old")
    index = ask(west, "GET", "/v1/kv/place")[0]["ModifyIndex"]
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(ask, client, "GET", f"/v1/kv/place?dc=dc2&index={index}&wait=60s")
        ask(west, "PUT", "/v1/kv/place", "new")

        assert waiting.result(timeout=60)[0]["ModifyIndex"] > index


@pytest.mark.slow
def test_a_clients_event_is_received_in_another_datacenter(
    pair: tuple[Server, Server], client: Server
) -> None:
    _, west = pair

    ask(client, "PUT", "/v1/event/fire/deploy?dc=dc2", "now")

    deadline = time.monotonic() + 60
    while not (heard := ask(west, "GET", "/v1/event/list?name=deploy")):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    assert heard[0]["Payload"] == "Im5vdyI="


def test_a_prepared_query_that_finds_nothing_asks_the_next_datacenter(
    pair: tuple[Server, Server],
) -> None:
    east, west = pair
    ask(west, "PUT", "/v1/agent/service/register", {"Name": "api", "Port": 80})
    query = {"Name": "api", "Service": {"Service": "api", "Failover": {"NearestN": 1}}}
    ask(east, "POST", "/v1/query", query)

    found = ask(east, "GET", "/v1/query/api/execute")

    assert (found["Datacenter"], found["Failovers"], len(found["Nodes"])) == ("dc2", 1, 1)


@pytest.mark.parametrize("pair", [{"translate_wan_addrs": True}], indirect=True)
def test_a_query_that_fails_over_answers_with_addresses_that_can_be_reached(
    pair: tuple[Server, Server],
) -> None:
    east, west = pair
    node = {"Node": "old", "Address": "10.0.0.1", "TaggedAddresses": {"wan": "198.18.0.1"}}
    ask(west, "PUT", "/v1/catalog/register", node | {"Service": {"Service": "db", "Port": 5432}})
    query = {"Name": "db", "Service": {"Service": "db", "Failover": {"Datacenters": ["dc2"]}}}
    ask(east, "POST", "/v1/query", query)

    found = ask(east, "GET", "/v1/query/db/execute")["Nodes"]
    question = dns.message.make_query("db.query.consul", "SRV")
    host, port = east.agent.dns_address
    answer = dns.query.udp(question, host, port=port, timeout=10)

    assert [each["Node"]["Address"] for each in found] == ["198.18.0.1"]
    assert [str(record) for record in answer.answer[0]] == ["1 1 5432 old.node.dc2.consul."]
    assert [str(record) for record in answer.additional[0]] == ["198.18.0.1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pair", "environment"),
    [({}, "wan"), ({"translate_wan_addrs": True}, "translate")],
    indirect=["pair"],
    ids=["wan", "translate"],
)
def test_two_datacenters_answer_as_recorded(pair: tuple[Server, Server], environment: str) -> None:
    urls = ",".join(each.url for each in pair)
    command = [sys.executable, f"{RECORDS}/replay.py", urls, f"{RECORDS}/consul.json.gz"]

    done = subprocess.run(
        [*command, "--env", environment], capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout[-6000:] + done.stderr


@pytest.mark.slow
def test_a_second_datacenter_has_the_tokens_of_the_first() -> None:
    master = "11111111-2222-3333-4444-555555555555"
    tokens = {"master": master, "agent": master}
    control: dict[str, Any] = {"acl_enabled": True, "acl_default_policy": "deny"}

    def ask_as(consul: Server, token: str, method: str, path: str, value: Any = None) -> Any:
        return ask(consul, method, f"{path}{'&' if '?' in path else '?'}token={token}", value)

    def until(consul: Server, token: str, path: str, wanted: str) -> None:
        deadline = time.monotonic() + 60
        while wanted not in str(found := ask_as(consul, token, "GET", path)):
            assert time.monotonic() < deadline, found
            time.sleep(0.05)

    with server(node_name="east1", acl_tokens=tokens, **control) as east:
        (place,) = ask_as(east, master, "GET", "/v1/agent/members?wan=1")
        with server(
            node_name="west1",
            datacenter="dc2",
            primary_datacenter="dc1",
            join_wan=(f"127.0.0.1:{place['Port']}",),
            acl_tokens={"agent": master, "replication": master},
            **control,
        ) as west:
            refusal = "Permission denied: the first token is made in the primary datacenter, dc1"
            assert ask(west, "PUT", "/v1/acl/bootstrap") == refusal
            until(west, master, "/v1/acl/tokens", "Master Token")
            assert ask(east, "PUT", "/v1/acl/bootstrap?dc=dc2") == refusal

            # What is made there or here holds in both, and is gone in both.
            policy = {"Name": "reads", "Rules": 'key_prefix "" { policy = "read" }'}
            ask_as(west, master, "PUT", "/v1/acl/policy", policy)
            rights = {"Policies": [{"Name": "reads"}]}
            made = ask_as(west, master, "PUT", "/v1/acl/token", rights)
            ask_as(west, master, "PUT", "/v1/kv/place", "west")
            until(west, made["SecretID"], "/v1/kv/place", "Indlc3Qi")
            assert ask_as(east, made["SecretID"], "GET", "/v1/acl/token/self")["Policies"]
            path = f"/v1/acl/token/{made['AccessorID']}"
            assert ask_as(west, master, "DELETE", path) is True
            until(west, made["SecretID"], "/v1/kv/place", "ACL not found")

            # A policy for one datacenter allows nothing in the other.
            rules = 'event_prefix "" { policy = "write" } operator = "read"'
            policy = {"Name": "fires", "Rules": rules}
            ask_as(east, master, "PUT", "/v1/acl/policy", policy | {"Datacenters": ["dc2"]})
            rights = {"Policies": [{"Name": "fires"}]}
            fires = ask_as(east, master, "PUT", "/v1/acl/token", rights)["SecretID"]
            until(west, fires, "/v1/acl/token/self", "fires")
            for place in (east, west):
                assert ask_as(place, fires, "PUT", "/v1/event/fire/e?dc=dc2")["Name"] == "e"
                refusal = ask_as(place, fires, "PUT", "/v1/event/fire/e?dc=dc1")
                assert refusal == "Permission denied"
                raft = "/v1/operator/raft/configuration"
                (found,) = ask_as(place, fires, "GET", f"{raft}?dc=dc2")["Servers"]
                assert found["Node"] == "west1"
                assert ask_as(place, fires, "GET", f"{raft}?dc=dc1") == "Permission denied"

            # A local token stays where it is made.
            local = ask_as(west, master, "PUT", "/v1/acl/token", {"Local": True})
            assert ask_as(west, local["SecretID"], "GET", "/v1/acl/token/self")["Local"] is True
            assert ask_as(east, local["SecretID"], "GET", "/v1/acl/token/self") == "ACL not found"
            state = ask(west, "GET", "/v1/acl/replication")
            assert (state["Running"], state["SourceDatacenter"]) == (True, "dc1")


def test_the_autopilot_endpoints_use_the_requested_datacenter(
    pair: tuple[Server, Server], client: Server
) -> None:
    east, west = pair
    path = "/v1/operator/autopilot"
    assert ask(east, "PUT", f"{path}/configuration?dc=dc2", {"MaxTrailingLogs": 7}) is True
    assert ask(west, "GET", f"{path}/configuration")["MaxTrailingLogs"] == 7

    for agent in (east, client):
        assert ask(agent, "GET", f"{path}/configuration?dc=dc2")["MaxTrailingLogs"] == 7
        (health,) = ask(agent, "GET", f"{path}/health?dc=dc2")["Servers"]
        (state,) = ask(agent, "GET", f"{path}/state?dc=dc2")["Servers"].values()
        assert health["Name"] == state["Name"] == "west1"
        assert state["Meta"]["rack"] == "r1"
        assert ask(agent, "GET", f"{path}/health")["Servers"][0]["Name"] == "east1"
