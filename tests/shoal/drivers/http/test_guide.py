"""The functions in the guide to remote clients."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

import kvstore as kv
from tests.manual import blocks
from tests.support.http_clients import COUNT, Cluster, on_loop, visits

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def function(name):
    [code] = [
        each for each in blocks("how-to/remote-clients.md", "python") if f"def {name}(" in each
    ]
    exec(code, names := {})
    return names[name]


@on_loop
async def test_pages_list_every_key():
    async with Cluster() as cluster:
        client, keys = await cluster.client(), [f"data/{number:02}" for number in range(60)]
        await asyncio.gather(*(client.submit(kv.encode_command(kv.Put(k, b""))) for k in keys))
        assert [entry.key async for entry in function("entries")(client, "data/")] == keys


@on_loop
async def test_threads_share_a_client(tmp_path):
    async with Cluster(tmp_path) as cluster:
        before = set(threading.enumerate())
        submit = function("connect")(cluster.urls, **cluster.security["client"])
        [thread] = set(threading.enumerate()) - before
        results = await asyncio.gather(*(asyncio.to_thread(submit, COUNT) for _ in range(4)))
        client, loop = (each.cell_contents for each in submit.__closure__)
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(client.aclose(), loop))
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
    assert sorted(map(visits, results)) == [1, 2, 3, 4]


@on_loop
async def test_another_channel_carries_a_command():
    async with Cluster(names="abc") as cluster:
        broker = SimpleNamespace(request=lambda to, data: cluster.servers[to[-1]].execute(data))
        assert visits(await function("submit_over")(broker, COUNT)) == 1
