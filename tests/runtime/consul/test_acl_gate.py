"""A server never serves a request under weaker ACL settings than its own."""

import asyncio
import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import attrs
import pytest

from raft.sessions import ClientSession
from shoal.consul.testing import server
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Retry
from shoal.runtime.servers.consul.agent.serving import ServingAgent
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import keys, rights, servers, tokens
from shoal.runtime.servers.consul.state.acl_gate import NOT_IN_EFFECT, AclGate
from shoal.runtime.servers.consul.state.calls import Call, encode_call, name_of
from shoal.runtime.servers.consul.state.replica import CALL
from tests.runtime.consul.replica import State

pytestmark = pytest.mark.real_time

MASTER = "11111111-2222-3333-4444-555555555555"
DENY = {"acl_enabled": True, "acl_default_policy": "deny", "acl_tokens": {"master": MASTER}}
STRICT = {"Enabled": True, "DefaultPolicy": "deny", "KeyListPolicy": True}


def state_with(stored):
    state = State()
    if stored is not None:
        settings = STRICT | stored | {"Datacenter": "dc1", "Secret": "servers"}
        state.write(tokens.establish, settings, None)
    state.replica.gate = AclGate(True, True, True, has_caught_up=True)
    return state


def remote(state, function, token="", kind=RequestKind.STALE):
    data = CALL + encode_call(Call(name_of(function), (), token, 0.0))
    if kind is RequestKind.WRITE:
        data = ClientSession(1).command(data)[1]
    return state.replica.refuse(kind, data)


@pytest.mark.parametrize(
    "stored", [None, {"Enabled": False}, {"DefaultPolicy": "allow"}, {"KeyListPolicy": False}]
)
def test_weaker_stored_settings_admit_no_request(stored):
    state = state_with(stored)

    with pytest.raises(ConsulError, match="not in effect"):
        state.read(rights.resolve, "")
    assert isinstance(remote(state, keys.get), Retry)
    assert isinstance(remote(state, tokens.bootstrap, kind=RequestKind.WRITE), Retry)
    assert isinstance(state.replica.refuse(RequestKind.READ, CALL + b"\x01"), Retry)
    assert remote(state, servers.consensus) is None
    assert (remote(state, keys.get, "servers") is None) == (stored is not None)


def test_writes_wait_until_the_server_has_caught_up():
    state = state_with({})
    assert remote(state, tokens.bootstrap, kind=RequestKind.WRITE) is None

    state.replica.gate.has_caught_up = False

    assert isinstance(remote(state, tokens.bootstrap, kind=RequestKind.WRITE), Retry)
    assert remote(state, keys.get) is None


def ask(address, method, path, body=None, token=""):
    url = "http://{}:{}".format(*address) + path
    data = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(url, data, {"X-Consul-Token": token}, method=method)) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()


ANONYMOUS_REQUESTS = [
    ("GET", "/v1/kv/secret"),
    ("GET", "/v1/kv/secret?stale"),
    ("PUT", "/v1/kv/other", "x"),
    ("PUT", "/v1/acl/policy", {"Name": "mine"}),
    ("GET", "/v1/agent/self"),
    ("PUT", "/v1/agent/service/register", {"Name": "web"}),
]


@pytest.mark.slow
@pytest.mark.parametrize("before", [{}, DENY | {"acl_default_policy": "allow"}])
def test_tightened_acls_hold_from_the_first_request_after_a_restart(tmp_path, before):
    with server(data_dir=tmp_path, **before) as consul:
        ask((consul.host, consul.port), "PUT", "/v1/kv/secret", "x")
        settings = attrs.evolve(consul.agent.settings, **DENY, rpc_hold_timeout=30.0)

    async def restart():
        async with ServingAgent(settings) as agent:
            asked = (asyncio.to_thread(ask, agent.http_address, *r) for r in ANONYMOUS_REQUESTS)
            return [status for status, _ in await asyncio.gather(*asked)]

    assert asyncio.run(restart()) == [403] * len(ANONYMOUS_REQUESTS)


@pytest.mark.slow
def test_a_follower_with_acls_rejects_requests_while_the_leader_has_none(caplog):
    async def follow(settings):
        async with ServingAgent(settings) as agent, asyncio.timeout(60):
            while NOT_IN_EFFECT not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
            asked = (asyncio.to_thread(ask, agent.http_address, *r) for r in ANONYMOUS_REQUESTS)
            status = await asyncio.to_thread(ask, agent.http_address, "GET", "/v1/status/leader")
            return set(await asyncio.gather(*asked)), status[0]

    with server() as leader:
        seed = "{}:{}".format(*leader.agent.node.core.address)
        own = {"node_name": "strict", "bootstrap_expect": 0, "rpc_hold_timeout": 1.0}
        settings = attrs.evolve(leader.agent.settings, **DENY, **own, join=(seed,))

        assert asyncio.run(follow(settings)) == ({(500, NOT_IN_EFFECT)}, 200)


@pytest.mark.slow
@pytest.mark.parametrize(("policy", "anonymous"), [("deny", 500), ("allow", 200)])
def test_before_the_first_election_agent_endpoints_follow_the_default_policy(policy, anonymous):
    async def leaderless(settings):
        async with ServingAgent(settings) as agent:
            request = agent.http_address, "GET", "/v1/agent/services", None
            return [(await asyncio.to_thread(ask, *request, token))[0] for token in ("", MASTER)]

    with server() as template:
        own = DENY | {"acl_default_policy": policy, "bootstrap_expect": 3, "rpc_hold_timeout": 0.1}
        settings = attrs.evolve(template.agent.settings, **own)

    assert asyncio.run(leaderless(settings)) == [anonymous, 200]
