"""`HttpClient` with real servers."""

import asyncio
import importlib
import itertools
import sys
import time
from unittest.mock import patch

import aiohttp
import pytest
from aiohttp import web

import kvstore as kv
from raft.sessions import remote
from raft.statemachine import FailureCode
from shoal.base.net.certificates import Pair
from shoal.drivers import RequestError
from shoal.drivers.http import HttpClient
from shoal.drivers.http.client import pool
from tests.support.http_clients import COUNT, READ, Cluster, failure, on_loop, other_server, visits
from tests.support.loops import on_both_loops
from tests.support.ports import free_port
from tests.support.raft_drivers import Total
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture
def handshakes():
    with patch.object(Pair, "accepting", autospec=True, side_effect=Pair.accepting) as accepting:
        yield accepting


@pytest.mark.smoke
@on_both_loops
@pytest.mark.parametrize("has_tls", [True, False])
def test_commands_share_calls_and_each_runs_once(run, has_tls, tmp_path):
    async def main():
        async with Cluster(tmp_path if has_tls else None) as cluster:
            client, server = await cluster.client(list(cluster.urls.values())), cluster.servers["a"]
            with patch.object(server, "execute", wraps=server.execute) as execute:
                results = await asyncio.gather(*(client.submit(COUNT) for _ in range(200)))
            assert sorted(map(visits, results)) == list(range(1, 201))
            assert execute.call_count < 10
            assert visits(await client.query(READ)) == 200

    run(main())


@on_loop
async def test_queries_and_commands_share_one_handshake(tmp_path, handshakes):
    async with Cluster(tmp_path, "abc") as cluster:
        handshakes.reset_mock()
        clients = [await cluster.client() for _ in range(10)]
        for client in clients:
            await client.query(READ)
        await until(lambda: all(each._pool.patient_until < time.monotonic() for each in clients))
        for client in clients:
            await client.submit(COUNT)
            await client.query(READ)
        assert handshakes.call_count == 10


@pytest.mark.parametrize(("method", "data"), [("query", READ), ("submit", COUNT)])
@pytest.mark.parametrize("fault", ["stopped", "frozen", "cut off"])
@on_loop
async def test_a_request_continues_at_another_server(method, data, fault, tmp_path):
    async with Cluster(tmp_path, "abc") as cluster:
        await cluster.servers["b"].submit(COUNT)
        urls = {"a": cluster.urls["a"]}
        client = await cluster.client(urls, retry_timeout=0.3)
        await getattr(client, method)(READ)
        urls |= cluster.urls
        if fault == "stopped":
            await cluster.blocks["a"].aclose()
        elif fault == "frozen":
            setattr(cluster.servers["a"], "query" if method == "query" else "execute", hang)
        else:
            cluster.cut.add("a")
        assert visits(await getattr(client, method)(data)) == (1 if method == "query" else 2)


async def hang(*_):
    await asyncio.Event().wait()


@pytest.mark.parametrize("method", ["query", "submit"])
@pytest.mark.parametrize("is_lone", [True, False])
@on_loop
async def test_a_server_that_never_shakes_hands_is_left(method, is_lone, tmp_path):
    async def choose():
        return next(turns)

    turns = itertools.chain([None], itertools.repeat("a"))
    async with Cluster(tmp_path) as cluster:
        urls = [await cluster.relay(choose) for _ in range(1 if is_lone else 2)]
        client = await cluster.client(urls, retry_timeout=0.2)
        assert kv.decode_result(await getattr(client, method)(READ)).entry is None


@pytest.mark.parametrize("method", ["query", "submit"])
@on_loop
async def test_a_dead_server_behind_a_balancer_costs_one_retry_timeout(method):
    async with Cluster(names="abc") as cluster:
        target, dead = "a", cluster.servers["a"]
        url = await cluster.relay(lambda: asyncio.sleep(0, target))
        client = await cluster.client([url], retry_timeout=0.3, request_timeout=3)
        await client.submit(COUNT)
        await asyncio.gather(*(client.query(READ) for _ in range(16)))
        target, dead.query, dead.execute = "b", hang, hang
        assert visits(await getattr(client, method)(READ)) == 1


@on_loop
async def test_a_balancer_that_closes_each_connection_is_dialled_slowly():
    def close(_, writer):
        arrivals.append(writer.close())

    async def connect_and_wait(connector, *arguments, real=aiohttp.TCPConnector.connect):
        connection = await real(connector, *arguments)
        await until(lambda: not connection.transport or connection.transport.is_closing(), 0.001)
        return connection

    arrivals = []
    async with await asyncio.start_server(close, "127.0.0.1", 0) as balancer:
        url = f"http://127.0.0.1:{balancer.sockets[0].getsockname()[1]}"
        async with HttpClient([url], plaintext=True, request_timeout=2) as client:
            with patch.object(aiohttp.TCPConnector, "connect", connect_and_wait):
                assert "closed a new connection" in str(await failure(client.submit(COUNT)))
    assert len(arrivals) < 14


@on_loop
async def test_a_patient_client_leaves_a_server_that_is_no_longer_listed():
    async with Cluster(names="abc") as cluster:
        client = await cluster.client(urls := {"a": cluster.urls["a"]})
        await client.submit(COUNT)
        client._pool.patient_until = time.monotonic() + 60
        urls["b"] = cluster.urls["b"]
        assert list(client._pool) == ["a"]
        del urls["a"]
        assert visits(await client.submit(COUNT)) == 2


@on_loop
async def test_after_a_slow_handshake_a_slow_command_is_not_repeated(tmp_path):
    async def execute(data):
        return await asyncio.sleep(next(delays, 0), await real(data))

    delays = iter([0, 1.1])  # for the registration and the command
    async with Cluster(tmp_path) as cluster:
        real, cluster.servers["a"].execute = cluster.servers["a"].execute, execute
        url = await cluster.relay(lambda: asyncio.sleep(0.7, "a"))
        client = await cluster.client([url], retry_timeout=1)
        with patch.object(client._streams, "start", wraps=client._streams.start) as start:
            assert visits(await client.submit(COUNT)) == 1
        assert start.call_count == 2


@on_loop
async def test_a_client_keeps_its_place_in_a_slow_servers_queue(tmp_path, handshakes):
    async def choose():
        arrivals.append(time.monotonic())
        await asyncio.sleep(0.7 if len(arrivals) == 1 else 60)
        return "a"

    arrivals = []
    async with Cluster(tmp_path) as cluster:
        urls = [await cluster.relay(choose) for _ in range(2)]
        handshakes.reset_mock()
        client = await cluster.client(urls, retry_timeout=0.2)
        assert visits(await client.submit(COUNT)) == 1
        assert (len(arrivals), handshakes.call_count) == (2, 1)


@on_loop
async def test_after_a_slow_handshake_a_refusal_causes_no_other(tmp_path, handshakes):
    async def choose():
        return await asyncio.sleep(0.4, "a")

    async def query(data):
        if next(calls) < 3:
            raise RequestError("busy", FailureCode.BUSY)
        return data

    calls = itertools.count()
    async with Cluster(tmp_path) as cluster:
        cluster.servers["a"].query = query
        urls = [await cluster.relay(choose) for _ in range(3)]
        handshakes.reset_mock()
        assert await (await cluster.client(urls)).query(b"?") == b"?"
        assert handshakes.call_count == 1


@pytest.mark.parametrize("method", ["query", "submit"])
@on_loop
async def test_at_a_stopped_cluster_nothing_takes_effect(method, monkeypatch):
    monkeypatch.setattr(remote, "_BACKOFF", (0.6,))  # A call in the last instant would be unknown.
    monkeypatch.setattr(pool, "_MARGIN", 0.25)
    async with Cluster() as cluster:
        client = await cluster.client(request_timeout=1.5)
        await client.submit(COUNT)
        await cluster.blocks["a"].aclose()
        await asyncio.sleep(0.05)
        error = await failure(getattr(client, method)(COUNT))
        assert (error.code, error.indeterminate) == ("timeout", False)
        assert "Cannot connect" in str(error)
        await cluster.open("a")
        assert visits(await until(lambda: attempt(client))) == 1


async def attempt(client):
    [outcome] = await asyncio.gather(client.query(READ), return_exceptions=True)
    return isinstance(outcome, bytes) and outcome


@on_loop
async def test_a_query_may_take_longer_than_the_retry_timeout():
    async with Cluster() as cluster:
        cluster.servers["a"].query = lambda data: asyncio.sleep(0.3, data)
        assert await (await cluster.client(retry_timeout=0.1)).query(b"?") == b"?"


@on_loop
async def test_a_query_that_every_server_would_refuse_fails_at_once():
    async with Cluster(make=Total) as cluster:
        client = await cluster.client()
        for query, cause in (b"0", "ZeroDivisionError"), (b"1", "must return bytes, not int"):
            error = await failure(client.query(query))
            assert (error.code, error.indeterminate) == ("rejected", False)
            assert cause in str(error)


@pytest.mark.parametrize("method", ["query", "submit"])
@pytest.mark.parametrize(
    ("response", "cause"),
    [
        ({"status": 502, "text": "no backend"}, "HTTP status 502: no backend"),
        ({"status": 307, "headers": {"Location": "/elsewhere"}}, "HTTP status 307"),
        ({"body": bytes(3000)}, "larger than 2024 bytes"),
        (None, "Server disconnected"),
    ],
)
@on_loop
async def test_a_bad_response_is_named(method, response, cause, monkeypatch):
    async def handle(request):
        paths.add(request.path)
        if response is None:
            request.transport.close()
        return web.Response(**response or {})

    paths = set()
    monkeypatch.setattr(pool, "RESPONSE_MAX", 2024)
    async with (
        other_server(handle) as url,
        HttpClient([f"{url}/store/"], plaintext=True, request_timeout=0.5) as client,
    ):
        assert cause in str(await failure(getattr(client, method)(READ)))
    assert paths == {"/store/query" if method == "query" else "/store/execute"}


@on_loop
async def test_a_proxys_limit_is_named():
    async def handle(_):
        return web.Response(status=413, text="too much for the proxy")

    async with (
        other_server(handle) as url,
        HttpClient([url], plaintext=True, request_timeout=2) as client,
    ):
        assert "too much for the proxy" in str(await failure(client.submit(COUNT)))


@on_loop
async def test_the_urls_may_change_but_never_to_plaintext(tmp_path):
    async with Cluster(tmp_path) as cluster:
        urls = {}
        client = await cluster.client(urls, request_timeout=0.3)
        assert "`urls` is empty" in str(await failure(client.query(READ)))
        urls["a"] = cluster.urls["a"].replace("https", "http")
        assert "must have the form https://" in str(await failure(client.query(READ)))
        client = await cluster.client(urls := {"a": cluster.urls["a"]})
        await client.query(READ)
        urls["b"], urls["a"] = urls["a"], "nowhere"
        assert visits(await client.submit(COUNT)) == 1


@on_loop
async def test_closing_fails_the_requests_and_leaves_no_task(tmp_path):
    async with Cluster(tmp_path) as cluster:
        silent = await cluster.client([await cluster.relay(lambda: asyncio.sleep(0))])
        busy = await cluster.client()
        cluster.servers["a"].query = cluster.servers["a"].execute = hang
        for client in silent, busy:
            before = asyncio.all_tasks()
            requests = [asyncio.create_task(each(READ)) for each in (client.query, client.submit)]
            await asyncio.sleep(0.1)
            await client.aclose()
            assert [(await failure(each)).code for each in requests] == ["cancelled"] * 2
            assert (await failure(client.query(READ))).code == "cancelled"
            await until(lambda: asyncio.all_tasks() <= before, timeout=5)  # noqa: B023


@pytest.mark.parametrize(
    ("urls", "options", "kind", "message"),
    [
        (["http://a:1"], {}, ValueError, "exactly one of"),
        (["http://a:1"], {"plaintext": True, "tls": ("a", "b", "c")}, ValueError, "exactly one of"),
        (["http://a:1"], {"plaintext": "false"}, TypeError, "plaintext"),
        (["https://a:1"], {"tls": ("a", "b", "c")}, ValueError, "can't use a, b, c"),
        (["https://a:1"], {"plaintext": True}, ValueError, "the form http://"),
        ({"a": "a:1"}, {"plaintext": True}, ValueError, "the form http://"),
        ("http://a:1", {"plaintext": True}, TypeError, "list or a dict"),
        (["http://a:1"], {"plaintext": True, "retry_timeout": 0}, ValueError, "positive"),
    ],
)
def test_misuse_is_refused(urls, options, kind, message):
    with pytest.raises(kind, match=message):
        HttpClient(urls, **options)


@on_loop
async def test_a_query_must_be_bytes():
    async with HttpClient([f"http://127.0.0.1:{free_port()}"], plaintext=True) as client:
        with pytest.raises(TypeError, match="query"):
            await client.query(kv.Get("visits"))


def test_without_aiohttp_the_import_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "aiohttp", None)
    monkeypatch.delitem(sys.modules, "shoal.drivers.http")
    with pytest.raises(ModuleNotFoundError, match="the extra http"):
        importlib.import_module("shoal.drivers.http")
