"""The clients' use of the stream, with real servers."""

import asyncio
import itertools
import os
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import AsyncMock, patch

import aiohttp
import msgpack
import pytest
from aiohttp import web

import kvstore as kv
from raft.sessions.lineage import Clusters
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from shoal.drivers.http import HttpClient, serve_clients
from shoal.drivers.http.client import stream
from shoal.drivers.http.client.store_session import StoreSession
from shoal.drivers.http.client.streams import Streams
from shoal.drivers.http.server import availability, clients_port
from shoal.drivers.http.wire.frames import CLUSTER_HEADER
from tests.support.http_clients import (
    COUNT,
    HOST,
    QUICK,
    READ,
    Cluster,
    failure,
    on_loop,
    other_server,
    visits,
)
from tests.support.loops import on_both_loops
from tests.support.metrics import read
from tests.support.raft_drivers import Total
from tests.support.slow_link import Link
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

POLL = msgpack.packb(["quiet", "quiet0", 0, 60, None])
GREETING = msgpack.packb([[0, 200, msgpack.packb([[], True, True, "more"]), "more"]])


def gauge(driver, name):
    return read(driver.metrics())[f"shoal_raft_{name}"]


def streams(cluster, name="a"):
    return gauge(cluster.servers[name], "client_streams")


async def streaming(cluster, urls=None, **options):
    """Return a client that has a stream."""
    client = await cluster.client(urls, **options)
    for _ in range(2):
        await client.query(READ)
    return client


@asynccontextmanager
async def store_session(urls, on_move=int, clusters=None, **options):
    options = {"tls": None, "plaintext": "tls" not in options, "request_timeout": 10} | options
    client = StoreSession(clusters or Clusters(), on_move, urls=list(urls), **options)
    try:
        yield client
    finally:
        await client.aclose()


async def hang(*_):
    await asyncio.Event().wait()


async def put(driver, key, value):
    await driver.submit(kv.encode_command(kv.Put(key, value)))


@pytest.mark.smoke
@on_both_loops
def test_a_client_posts_once_and_then_streams_on_the_same_connection(run, tmp_path):
    async def main():
        async with Cluster(tmp_path) as cluster, Link(cluster.ports["a"]) as link:
            client = await cluster.client([cluster.url(await link.open())])
            await client.query(READ)
            assert streams(cluster) == 0
            await client.submit(COUNT)
            answers = await asyncio.gather(*(client.query(READ) for _ in range(500)))
            assert set(map(visits, answers)) == {1}
            assert (streams(cluster), link.opened) == (1, 1)
            await client.aclose()
            await until(lambda: streams(cluster) == 0, timeout=5)

    run(main())


@pytest.mark.parametrize("has_stream", [True, False])
@on_loop
async def test_large_results_that_exceed_the_sessions_memory_all_arrive(has_stream, monkeypatch):
    if not has_stream:
        monkeypatch.setattr("shoal.drivers.http.client.streams.SMALL", -1)
    async with Cluster() as cluster:
        client = await cluster.client(request_timeout=60, retry_timeout=30)
        await put(cluster.servers["a"], "image", image := bytes(300_000))
        await asyncio.gather(*(client.submit(COUNT) for _ in range(2000)))
        get = kv.encode_command(kv.Get("image"))

        async def is_right():
            return kv.decode_result(await client.submit(get)).entry.value == image

        assert all(await asyncio.gather(*(is_right() for _ in range(500))))
        assert streams(cluster) == has_stream


@pytest.mark.parametrize("method", ["query", "submit"])
@pytest.mark.parametrize("has_stream", [True, False])
@on_loop
async def test_a_request_starts_no_copy_while_its_response_arrives(method, has_stream, monkeypatch):
    if not has_stream:
        monkeypatch.setattr(Streams, "_await_stream", lambda *_: asyncio.sleep(0))
    async with Cluster() as cluster, Link(cluster.ports["a"], rate=400_000) as link:
        for key in "abc":
            await put(cluster.servers["a"], f"data/{key}", bytes(300_000))
        client = await streaming(cluster, [cluster.url(await link.open())], retry_timeout=1)
        data = await getattr(client, method)(kv.encode_command(kv.Range("data/")))
        await client.submit(COUNT)
        assert len(kv.decode_result(data).entries) == 3
        assert (link.carried < 920_000, link.opened) == (True, 1)


@on_loop
async def test_a_burst_of_large_reads_waits_at_the_client():
    async def query(data):
        counts.append(counts[-1] + 1)
        await asyncio.sleep(0.01)
        counts.append(counts[-1] - 1)
        return bytes(int(data))

    async with Cluster() as cluster:
        client = await streaming(cluster)  # One short answer has widened the window.
        cluster.servers["a"].query = query
        for size, count, least, most in (100_000, 100, 16, 17), (10, 5000, 64, 256):
            counts = [0]
            await asyncio.gather(*(client.query(b"%d" % size) for _ in range(count)))
            assert least <= max(counts) <= most


@on_loop
async def test_a_cancelled_query_ends_at_the_server_and_keeps_the_stream():
    async def query(data):
        running.add(data)
        try:
            await hang()
        finally:
            running.remove(data)

    running = set()
    async with Cluster() as cluster, Link(cluster.ports["a"]) as link:
        client = await streaming(cluster, [cluster.url(await link.open())])
        cluster.servers["a"].query = query
        tasks = [asyncio.create_task(client.query(b"%d" % n)) for n in range(50)]
        await until(lambda: len(running) >= 16)
        for task in reversed(tasks):
            task.cancel()
        await until(lambda: not running, timeout=5)
        assert visits(await client.submit(COUNT)) == 1
        assert link.opened == 1


@pytest.mark.parametrize("method", ["query", "submit"])
@pytest.mark.parametrize("has_streams", [True, False])
@on_loop
async def test_forgotten_connections_cost_one_timeout(method, has_streams):
    async with Cluster() as cluster, Link(cluster.ports["a"]) as nat:
        every, urls = {name: cluster.url(await nat.open()) for name in "abcde"}, {}
        client = await cluster.client(urls, retry_timeout=0.5)
        for name, url in every.items():
            urls.clear()
            urls[name] = url
            await client.submit(READ)
            if has_streams:
                await client.submit(READ)
        urls |= every
        await asyncio.sleep(0.6)
        nat.forget()
        with patch.object(client._streams, "start", wraps=client._streams.start) as start:
            await getattr(client, method)(READ)
        assert start.call_count == 2


@on_loop
async def test_a_poll_leaves_a_silent_connection_but_not_a_quiet_one(monkeypatch):
    monkeypatch.setattr(HttpClient.__init__, "__kwdefaults__", defaults(retry_timeout=0.3))
    async with (
        Cluster() as cluster,
        Link(cluster.ports["a"]) as link,
        store_session([cluster.url(await link.open())]) as client,
    ):
        poll = asyncio.create_task(client.changes(POLL, 60))
        await asyncio.sleep(1.5)
        assert (link.opened, gauge(cluster.servers["a"], "client_polls")) == (1, 1)
        link.forget()
        await put(cluster.servers["a"], "quiet", b"no more")
        assert b"no more" in await asyncio.wait_for(poll, 5)
        assert gauge(cluster.servers["a"], "client_polls") == 0
        await asyncio.sleep(0.7)  # Without a poll, it asks for no greetings.
        assert link.opened == 2


def defaults(**changes):
    return HttpClient.__init__.__kwdefaults__ | changes


@pytest.mark.parametrize("addresses", [1, 2])
@on_loop
async def test_a_stream_that_was_only_slow_is_used_again(addresses, tmp_path):
    async def query(data):
        await is_fast.wait()
        return data

    is_fast = asyncio.Event()
    async with Cluster(tmp_path) as cluster:
        urls = [await cluster.relay(lambda: next(turns))]
        turns = itertools.chain([asyncio.sleep(0, "a")], iter(hang, None))  # The queue is long.
        client = await streaming(cluster, urls, retry_timeout=0.2)
        urls += [await cluster.relay(hang) for _ in range(addresses - 1)]
        cluster.servers["a"].query = query
        first = asyncio.create_task(client.query(b"1"))
        await asyncio.sleep(0.5)
        second = asyncio.create_task(client.query(b"2"))
        await asyncio.sleep(0.05)
        is_fast.set()
        assert await asyncio.gather(first, second) == [b"1", b"2"]
        assert (await client.query(b"3"), streams(cluster)) == (b"3", 1)


@on_loop
async def test_a_long_idle_stream_is_replaced(monkeypatch):
    async with Cluster() as cluster, Link(cluster.ports["a"]) as link:
        client = await streaming(cluster, [cluster.url(await link.open())])
        monkeypatch.setattr(stream, "_IDLE", 0.2)
        await asyncio.sleep(0.3)
        await client.query(READ)
        assert link.opened == 2


@on_loop
async def test_a_busy_client_uses_its_renewed_certificate(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.drivers.http.client.streams._FILES_AGAIN", 0)
    async with Cluster(tmp_path) as cluster, Link(cluster.ports["a"]) as link:
        client = await streaming(cluster, [cluster.url(await link.open())])
        cluster.issue("client", days=2)
        assert visits(await client.submit(COUNT)) == 1
        assert link.opened == 2


@on_loop
async def test_a_refused_certificate_is_named_for_a_stream(tmp_path):
    async with Cluster(tmp_path) as cluster:
        tls = cluster.issue("client", days=-0.5)
        async with store_session(cluster.urls.values(), request_timeout=2, **tls) as client:
            assert "CERTIFICATE_EXPIRED" in str(await failure(client.query(READ)))


@on_loop
async def test_a_stop_answers_the_calls_in_flight_and_waits_for_no_poll(monkeypatch):
    monkeypatch.setattr(clients_port, "_GRACE", 20)
    async with Cluster() as cluster, store_session(cluster.urls.values()) as client:
        cluster.servers["a"].query = lambda data: asyncio.sleep(0.3, data)
        poll = asyncio.create_task(client.changes(POLL, 60))
        queries = [asyncio.create_task(client.query(b"?")) for _ in range(17)]
        await until(lambda: gauge(cluster.servers["a"], "client_polls"))
        await asyncio.wait_for(cluster.blocks["a"].aclose(), 10)
        assert await asyncio.gather(*queries[:16]) == [b"?"] * 16
        await client.aclose()
        assert {(await failure(each)).code for each in (poll, queries[16])} == {"cancelled"}


@on_loop
async def test_a_cut_off_server_ends_its_streams_and_refuses_polls(monkeypatch):
    monkeypatch.setattr(availability, "_OUTAGE", 0.2)
    async with Cluster(names="abc") as cluster, Link(cluster.ports["a"]) as link:
        client = await streaming(cluster, [cluster.url(await link.open())], request_timeout=2)
        await client.submit(COUNT)
        cluster.cut.add("a")
        await until(lambda: cluster.servers["a"].leader is None)
        await asyncio.sleep(0.3)
        async with store_session([cluster.urls["a"]], request_timeout=1.5) as watcher:
            assert "HTTP status 503" in str(await failure(watcher.changes(POLL, 0)))
        error = await failure(client.submit(COUNT))
        assert error.code == "timeout"
        assert link.opened > 2


@asynccontextmanager
async def restored(old):
    backup = await old.backup()
    new = RaftDriver(
        kv.Replica(),
        "b",
        MemoryStorage(),
        send=print,
        initial=["b"],
        config=QUICK,
        backup=lambda: backup,
    )
    async with new, serve_clients(new, HOST, 0, plaintext=True) as port:
        await new.ready()
        yield new, port


@pytest.mark.parametrize("has_stream", [True, False])
@pytest.mark.parametrize("first", ["query", "submit"])
@pytest.mark.parametrize("then", ["query", "submit"])
@on_loop
async def test_a_client_never_returns_to_a_replaced_cluster(first, then, has_stream, monkeypatch):
    if not has_stream:
        monkeypatch.setattr("shoal.drivers.http.client.streams.SMALL", -1)
    async with Cluster() as old, restored(old.servers["a"]) as (_, port):
        client = await old.client(urls := {"one": old.urls["a"]}, request_timeout=1)
        await client.submit(COUNT)
        urls["one"] = old.url(port)
        await getattr(client, first)(READ)
        urls["one"] = old.urls["a"]
        assert "restore" in str(await failure(getattr(client, then)(COUNT)))
        assert visits(await old.servers["a"].query(READ)) == 1


@on_loop
async def test_a_replaced_cluster_is_dialled_slowly_and_named():
    async with Cluster() as old, restored(old.servers["a"]) as (_, port), Link(port) as link:
        url = old.url(await link.open())
        async with store_session([url], request_timeout=2) as client:
            await client.query(READ)
            link.target = old.ports["a"]
            client._streams._latest[url].retire("it has stopped")
            errors = await asyncio.gather(*(failure(client.query(READ)) for _ in range(20)))
        assert all("a restore has replaced" in str(each) for each in errors)
        assert link.opened < 10


@on_loop
async def test_a_move_is_reported_once_and_ends_the_polls_at_the_old_cluster():
    def on_move():
        moves.append(1)
        client.streams.leave_other_clusters()

    moves, clusters = [], Clusters()
    async with AsyncExitStack() as stack:
        old = await stack.enter_async_context(Cluster())
        new, port = await stack.enter_async_context(restored(old.servers["a"]))
        link = await stack.enter_async_context(Link(old.ports["a"]))
        url = old.url(await link.open())
        client = await stack.enter_async_context(store_session([url], on_move, clusters))
        other = await stack.enter_async_context(store_session([url], on_move, clusters))
        await client.query(READ)
        poll = asyncio.create_task(client.changes(POLL, 60))
        await until(lambda: gauge(old.servers["a"], "client_polls"))
        assert (clusters.moves, client.streams.is_swept) == (0, False)
        link.target = port
        await other.submit(COUNT)
        assert (clusters.moves, moves) == (1, [1])
        await put(new, "quiet", b"new")
        answer = await asyncio.wait_for(poll, 5)
        assert answer is None or b"new" in answer
        assert visits(await client.query(READ, stale=True)) == 1
        assert (clusters.moves, client.current) == (1, url)


@on_loop
async def test_a_store_client_refuses_another_application_before_it_sends():
    async with (
        Cluster(make=Total) as cluster,
        store_session(cluster.urls.values(), request_timeout=1) as client,
    ):
        for data in READ, READ, bytes(100_000):
            assert "not a `kvstore.Replica`" in str(await failure(client.query(data)))
        assert "not a `kvstore.Replica`" in str(await failure(client.submit(COUNT)))


def proxy(cluster, on_get):
    """Return a handler that passes only POSTs."""

    async def handle(request):
        if request.method == "GET":
            return await on_get(request)
        url = cluster.urls["a"] + request.path
        async with aiohttp.request("POST", url, data=await request.read()) as response:
            headers = {CLUSTER_HEADER: response.headers[CLUSTER_HEADER]}
            return web.Response(body=await response.read(), headers=headers)

    return handle


def websocket(*messages):
    """Return a handler that sends the first message, and then one after each that it receives."""

    async def handle(request):
        await (socket := web.WebSocketResponse()).prepare(request)
        for message in messages:
            await (socket.send_str if isinstance(message, str) else socket.send_bytes)(message)
            await socket.receive()
        return socket

    return handle


def responding(status, **headers):
    return lambda _: asyncio.sleep(0, web.Response(status=status, headers=headers))


@pytest.mark.parametrize(
    ("on_get", "cause"),
    [
        (responding(405), "a proxy must pass WebSockets"),
        (responding(502), "ConnectionRefusedError: HTTP status 502"),
        (responding(307, Location="/elsewhere"), "a redirect"),
        (responding(307, Location="/execute"), "a redirect"),
        (responding(307, Location="ftp://127.0.0.1/"), "a redirect"),
        (websocket("hello"), "no greeting"),
        (websocket(msgpack.packb([[0, 200, b"\xc1"]])), "no greeting"),
        (websocket(), "no greeting"),
    ],
)
@on_loop
async def test_without_a_stream_a_client_posts_and_a_store_client_names_the_cause(on_get, cause):
    async def count(request):
        paths.append(request.path)
        return await on_get(request)

    paths = []
    async with Cluster() as cluster, other_server(proxy(cluster, count)) as url:
        client = await streaming(cluster, [url])
        tries = len(paths)
        assert visits(await client.submit(COUNT)) == 1
        assert len(paths) == tries > 0
        async with store_session([url], request_timeout=0.5) as other:
            assert cause in str(await failure(other.query(READ)))
        assert set(paths) == {"/execute"}


@pytest.mark.parametrize("is_upgraded", [True, False])
@on_loop
async def test_a_handshake_that_hangs_leads_back_to_posts(is_upgraded, monkeypatch):
    async def on_get(request):
        if is_upgraded:
            await web.WebSocketResponse().prepare(request)
        await hang()

    monkeypatch.setattr("shoal.drivers.http.client.streams.PAUSE_MAX", 0)
    async with Cluster() as cluster, other_server(proxy(cluster, on_get)) as url:
        client = await streaming(cluster, [url], retry_timeout=0.2)
        for _ in range(3):
            await client.submit(COUNT)
        async with store_session([url], request_timeout=0.3) as other:
            assert "ConnectTimeout: no response while connecting" in str(
                await failure(other.query(READ))
            )


@on_loop
async def test_a_busy_loop_keeps_a_connection_whose_handshake_it_has_delayed(monkeypatch):
    async def on_get(request):
        await (socket := web.WebSocketResponse()).prepare(request)
        await socket.send_bytes(GREETING)
        first.put_nowait((await socket.receive()).type)
        return socket

    async def compute():
        while True:
            time.sleep(0.02)  # noqa: ASYNC251
            await asyncio.sleep(0)

    first = asyncio.Queue()
    monkeypatch.setattr("shoal.drivers.http.client.streams.PAUSE_MAX", 0)
    async with other_server(on_get) as url, store_session([url], retry_timeout=0.05) as client:
        tasks = [asyncio.create_task(it) for it in (compute(), client.query(READ))]
        try:
            assert await asyncio.wait_for(first.get(), 5) == aiohttp.WSMsgType.BINARY
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


@pytest.mark.parametrize(
    "frames",
    [
        7,
        [[1, 200]],
        [[1, "200", b""]],
        [[[], 200, b""]],
        [[1, 200, "text"]],
        [[1, 206, bytes(600)], [1, 206, bytes(600)], [1, 200, b""]],
        [[0, 404, b""], [9, 200, b""], [0, 503, b"\xff"]],
    ],
)
@on_loop
async def test_a_malformed_response_ends_only_its_stream(frames, monkeypatch):
    async def handle(request):
        return await websocket(GREETING, msgpack.packb(next(responses)))(request)

    monkeypatch.setattr(stream, "RESPONSE_MAX", 1000)
    responses = iter([frames, [[1, 206, b"ri"], [1, 200, b"ght"]]])
    async with other_server(handle) as url, store_session([url]) as client:
        assert await client.query(READ) == b"right"


@on_loop
async def test_a_stream_that_ends_with_its_greeting_gets_no_call():
    async def handle(request):
        return await websocket(*next(scripts))(request)

    leaving = msgpack.packb([*msgpack.unpackb(GREETING), [0, 503, b"stopping"]])
    scripts = iter([[leaving], [GREETING, msgpack.packb([[1, 200, b"right"]])]])
    async with other_server(handle) as url, store_session([url]) as client:
        assert await client.query(READ) == b"right"


@pytest.mark.parametrize("header", ["zz", "c1", "07"])
@on_loop
async def test_a_malformed_lineage_counts_as_none(header):
    async with (
        other_server(responding(200, **{CLUSTER_HEADER: header})) as url,
        HttpClient([url], plaintext=True) as client,
    ):
        assert await client.query(READ) == b""


@on_loop
async def test_the_streams_of_servers_that_are_no_longer_listed_end():
    async with Cluster(names="abc") as cluster:
        client = await streaming(cluster, urls := {"one": cluster.urls["a"]})
        urls["one"] = cluster.urls["b"]
        await client.query(READ)
        urls["one"] = cluster.urls["c"]
        await client.submit(COUNT)
        await until(lambda: streams(cluster, "c") and not streams(cluster, "b"), timeout=5)

        assert [streams(cluster, each) for each in "abc"] == [0, 0, 1]


@pytest.mark.skipif(sys.version_info < (3, 12), reason="needs eager tasks")
@on_loop
async def test_eager_tasks_work():
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    async with Cluster() as cluster, store_session(cluster.urls.values()) as client:
        cluster.servers["a"].query = AsyncMock(return_value=b"at once")
        assert visits(await client.submit(COUNT)) == 1
        assert [await client.query(READ) for _ in range(3)] == [b"at once"] * 3


@on_loop
async def test_a_stream_whose_task_is_cancelled_is_replaced():
    async with Cluster() as cluster, store_session(cluster.urls.values()) as client:
        await client.query(READ)
        [reader] = client._streams._readers
        reader.cancel()
        await until(lambda: not streams(cluster), timeout=5)
        assert visits(await client.submit(COUNT)) == 1


@on_loop
async def test_a_forked_child_cannot_use_the_client_and_leaves_the_parents_stream_alone():
    async with Cluster() as cluster, store_session(cluster.urls.values()) as client:
        await client.submit(COUNT)
        inherited = client.changes(POLL, 60)
        inherited.send(None)
        await until(lambda: gauge(cluster.servers["a"], "client_polls"))
        with patch.object(os, "getpid", return_value=0):
            for request in client.submit, client.query:
                with pytest.raises(RuntimeError, match="another event loop or process"):
                    await request(COUNT)
            inherited.close()  # as the garbage collector does
        assert visits(await client.query(READ)) == 1
        assert gauge(cluster.servers["a"], "client_polls") == 1
