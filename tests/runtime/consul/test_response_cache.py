"""Cached responses equal uncached ones, are built once, and use bounded memory."""

import asyncio
import gzip
import json
from contextlib import closing
from http.client import HTTPConnection
from random import Random

import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul import cache
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import health, keys
from shoal.runtime.servers.consul.state.calls import READS, Call, encode_call
from shoal.runtime.servers.consul.state.reader import Found
from shoal.runtime.servers.consul.state.replica import CALL, read_answer, split_found
from shoal.runtime.servers.consul.web import server as http_server
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import LONG, write_json
from shoal.runtime.servers.consul.web.response_cache import ResponseCache
from tests.runtime.consul.replica import State
from tests.support.consul.registration import register

pytestmark = pytest.mark.real_time

PATHS = """
    health/service/web health/service/web?passing health/service/web?passing=0
    health/service/web?tag=a health/service/web?near=n0 health/service/web?near=n2
    health/service/web?filter=Service.Port==1 health/service/web?filter=Service.Port==2
    health/service/web?stale health/service/web?consistent health/checks/web health/node/n1
    health/state/critical catalog/nodes?near=n1 catalog/services catalog/service/web catalog/node/n0
    catalog/node-services/n0 coordinate/nodes coordinate/node/n1 internal/ui/nodes
    internal/ui/node/n1 internal/ui/services session/list kv/k0 kv/k0?raw kv/k?recurse kv/?keys
""".split()  # noqa: SIM905


@pytest.fixture(scope="module")
def send():
    """Return a function that sends a request to a server with ACLs."""
    settings = {"acl_default_policy": "deny", "acl_tokens": {"master": "root"}}
    with (
        server(acl_enabled=True, **settings) as consul,
        closing(HTTPConnection(consul.host, consul.port)) as client,
    ):

        def send(method, path, body=None, token="root"):
            data = None if body is None else json.dumps(body)
            headers = {"X-Consul-Token": token, "Accept-Encoding": "gzip"}
            client.request(method, f"/v1/{path}", data, headers)
            response = client.getresponse()
            data = response.read()
            data = gzip.decompress(data) if response.getheader("Content-Encoding") else data
            return response.status, response.getheader("X-Consul-Index"), data

        yield send


def random_write(rng, policy):
    node, key = f"n{rng.randrange(3)}", f"kv/k{rng.randrange(2)}"
    service = {"Service": "web", "Port": rng.randint(1, 2), "Tags": [rng.choice("ab")]}
    check = {"Name": "up", "ServiceID": "web", "Status": rng.choice(["passing", "critical"])}
    instance = {"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check}
    coordinate = {"Vec": [rng.random()] * 8, "Error": 1.0, "Adjustment": 0.0, "Height": 0.1}
    grants = [f'node "{node}"', 'service "web"', 'key_prefix "k"', 'node "n1"']
    rules = " ".join(f'{grant} {{ policy = "read" }}' for grant in rng.sample(grants, 3))
    return rng.choice(
        [
            *[("PUT", "catalog/register", instance)] * 3,
            *[("PUT", "coordinate/update", {"Node": node, "Coord": coordinate})] * 2,
            ("PUT", "catalog/deregister", {"Node": node}),
            ("PUT", key, rng.random()),
            ("DELETE", key),
            ("PUT", "session/create", {}),
            ("PUT", f"acl/policy/{policy}", {"Name": "some", "Rules": rules}),
        ]
    )


@pytest.mark.slow
def test_cached_responses_equal_uncached_responses(send, monkeypatch):
    seed = 1
    rng = Random(seed)
    policy = json.loads(send("PUT", "acl/policy", {"Name": "some"})[2])["ID"]
    token = json.loads(send("PUT", "acl/token", {"Policies": [{"ID": policy}]})[2])
    reads = [(path, secret) for path in PATHS for secret in ("root", token["SecretID"])]

    def compare(cached):
        with monkeypatch.context() as patched:
            patched.setattr(cache.VersionedCache, "get", lambda *_: None)
            patched.setattr(cache.VersionedCache, "put", lambda *_: None)
            return cached == send("GET", path, token=secret)

    for step in range(30):
        assert send(*random_write(rng, policy))[0] == 200
        for path, secret in reads:
            # The agent's own writes may fall between the two reads of one attempt, but not of two.
            attempts = (compare(send("GET", path, token=secret)) for _ in range(2))
            assert any(attempts), f"seed {seed}, step {step}: {path}"

    send("DELETE", f"acl/token/{token['AccessorID']}")
    assert {send("GET", path, token=token["SecretID"])[0] for path in PATHS} == {403}


@pytest.mark.slow
def test_an_unchanged_response_is_built_and_compressed_once(send, monkeypatch):
    for number in range(5):
        instance = {"Node": f"db{number}", "Address": "10.0.0.1", "Service": {"Service": "db"}}
        send("PUT", "catalog/register", instance)
    work, compress = [], gzip.compress
    monkeypatch.setitem(READS, "health.service", lambda *a: work.append(1) or health.service(*a))
    monkeypatch.setattr(http_server.gzip, "compress", lambda *a: work.append(1) or compress(*a))

    for number in range(20):
        send("PUT", "kv/unrelated", number)
        assert len(json.loads(send("GET", "health/service/db?passing")[2])) == 5

    assert 2 <= len(work) <= 4  # once more if the agent has updated its own coordinate


def test_reads_of_client_agents_are_cached_and_current():
    state = State()
    call = CALL + encode_call(Call("health.service", ("web", [], {}, ""), "", 0.0))
    versions = set()
    for port in (1, 2):
        register(state, "n1", Service={"Service": "web", "Port": port})
        for _ in range(2):
            state.write(keys.put, "k", b"%d" % state.index, 0, None, None, None)
            answer = state.replica.query(call).result
            found = state.read(health.service, "web", [], {}, "")
            assert read_answer(answer) == [found.value, found.index, [*found.watch], found.seen]
            version, seen = split_found(answer)
            assert seen == found.seen
            versions.add(version)

    assert len(versions) == 2
    with pytest.raises(ConsulError, match="internal error"):
        split_found(state.replica.query(CALL + b"garbage").result)


@pytest.mark.parametrize(("result_max", "builds"), [(1 << 20, 1), (100, 2)])
def test_concurrent_reads_share_a_long_list(result_max, builds, monkeypatch):
    monkeypatch.setattr(cache, "RESULT_MAX", result_max)
    responses, value, built = ResponseCache(pretty=False), [*range(5 * LONG)], []

    async def read(lookup):
        return Reply(lookup(1) or built.append(1) or Found(value, 1), version=1)

    async def get():
        body = (await responses.read(Request(method="GET", path="/"), "", read, None)).value
        return body.data or b"".join(body.pieces())

    async def main():
        return [*await asyncio.gather(get(), get(), get()), await get()]

    assert asyncio.run(main()) == [write_json(value)] * 4
    assert len(built) == builds  # a body over the limit is not kept


def test_the_cache_evicts_the_least_recently_used_results():
    results = cache.VersionedCache()
    for number in range(100):
        results.put(number, 1, "result", 1 << 20)
        assert results.get(0, 1) == "result"
        assert results.size <= cache.SIZE_MAX

    assert [results.get(1, 1), results.get(99, 1), results.get(99, 2)] == [None, "result", None]
