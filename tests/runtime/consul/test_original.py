"""HashiCorp's Consul agents and Serf agents in one pool with Shoal's agents."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from uuid import uuid4

import msgpack
import pytest

import shoal
from shoal.consul.testing import Server, server
from tests.interop.agents import SERF, Agent, until
from tests.interop.conftest import killed_after, required
from tests.support.consul.upstream import Original, ask, without_consul

pytestmark = pytest.mark.interop


def statuses(url: str) -> dict[str, int]:
    """Return the members that an agent knows, 1 for those that are alive."""
    return {each["Name"]: each["Status"] for each in ask(f"{url}/v1/agent/members")}


Start = Callable[..., Original]


@pytest.fixture
def original(tmp_path: Path) -> Iterator[Start]:
    """Start an upstream Consul agent."""
    yield from killed_after(partial(Original, tmp_path))


@pytest.fixture
def ours() -> Iterator[Server]:
    with server(node_name="us") as started:
        yield started


def lan(consul: Server) -> tuple[str, int]:
    """Return where a server of ours gossips."""
    (member,) = ask(f"{consul.url}/v1/agent/members")
    return member["Addr"], member["Port"]


@without_consul
@pytest.mark.essential
def test_a_hashicorp_consul_agent_is_a_healthy_member_of_a_shoal_pool(
    ours: Server, original: Start
) -> None:
    them = original("-retry-interval=1s", "-retry-join={}:{}".format(*lan(ours)))

    both = {"us": 1, "them": 1}
    until(lambda: statuses(ours.url) == both)
    until(lambda: statuses(them.url) == both)
    until(lambda: health(ours.url, "them") == ["passing"])

    ask(f"{ours.url}/v1/event/fire/deploy", "PUT", b"now")
    until(lambda: [each["Name"] for each in ask(f"{them.url}/v1/event/list")] == ["deploy"])

    them.kill()
    until(lambda: health(ours.url, "them") == ["critical"])


@without_consul
def test_gossip_key_changes_reach_hashicorp_consul_agents(original: Start) -> None:
    old, new = (base64.b64encode(bytes([number] * 32)).decode() for number in (1, 2))
    with server(node_name="us", encrypt=old) as ours:
        them = original(f"-encrypt={old}", "-retry-join={}:{}".format(*lan(ours)))
        until(lambda: statuses(ours.url) == {"us": 1, "them": 1})
        keyring = f"{ours.url}/v1/operator/keyring"

        for method, key in (("POST", new), ("PUT", new), ("DELETE", old)):
            ask(keyring, method, json.dumps({"Key": key}).encode())

        assert [each["Keys"] for each in ask(keyring)] == [{new: 1}, {new: 2}]
        ask(f"{ours.url}/v1/event/fire/deploy", "PUT", b"now")
        until(lambda: ask(f"{them.url}/v1/event/list"))


def health(url: str, node: str) -> list[str]:
    """Return the states of a node's checks."""
    return [each["Status"] for each in ask(f"{url}/v1/health/node/{node}")]


def test_a_serf_agent_is_a_healthy_member_of_a_shoal_pool(ours: Server, tmp_path: Path) -> None:
    required(SERF, "serf", "serf")
    them = Agent("them", tmp_path)
    try:
        assert them.join(lan(ours))
        until(lambda: statuses(ours.url) == {"us": 1, "them": 1})
        until(lambda: them.status("us") == "alive")
    finally:
        them.kill()


@pytest.fixture
def pool(original: Start) -> Original:
    """Start an upstream Consul server that is the leader."""
    them = original("-server", "-bootstrap-expect=1", "-hcl=performance { raft_multiplier = 1 }")
    until(lambda: has_leader(them.url))
    return them


def member(pool: Original) -> shoal.Member:
    """Return a member that describes itself as Consul's agents do."""
    tags = {"role": "node", "dc": "dc1", "vsn": "2", "build": "1.10.0:", "id": str(uuid4())}
    return shoal.Member("us", bind="127.0.0.1:0", join=[f"127.0.0.1:{pool.lan}"], tags=tags)


@without_consul
def test_a_shoal_member_is_a_node_in_a_hashicorp_consul_pool(pool: Original) -> None:
    async def live() -> None:
        async with member(pool) as us:
            await asyncio.to_thread(until, lambda: health(pool.url, "us") == ["passing"])
            assert {each.name for each in us.members} == {"us", "them"}

            event = {"ID": str(uuid4()), "n": "deploy", "p": b"now", "v": 1}
            await us.fire("consul:event:deploy", msgpack.packb(event, use_bin_type=False))
            await asyncio.to_thread(until, lambda: ask(f"{pool.url}/v1/event/list?name=deploy"))

    asyncio.run(live())
    until(lambda: health(pool.url, "us") == [])  # it has left


@without_consul
def test_the_sessions_of_a_shoal_member_end_when_it_fails(pool: Original) -> None:
    async def live() -> None:
        us = member(pool)
        await us.start()
        await asyncio.to_thread(until, lambda: health(pool.url, "us") == ["passing"])
        ask(f"{pool.url}/v1/session/create", "PUT", b'{"Node": "us"}')
        assert len(ask(f"{pool.url}/v1/session/list")) == 1
        await us.close()  # without a word to the others

    asyncio.run(live())
    until(lambda: health(pool.url, "us") == ["critical"])
    assert ask(f"{pool.url}/v1/session/list") == []


def has_leader(url: str) -> bool:
    """Return whether a server leads already."""
    try:
        return bool(ask(f"{url}/v1/status/leader"))
    except OSError:
        return False
