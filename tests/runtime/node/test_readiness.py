"""A node says why it is not ready."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import shoal.metrics
import shoal.sync
from tests.support.nodes import node, play, where
from tests.support.waiting import until, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_servers_and_clients_are_ready_while_they_have_a_cluster(tmp_path):
    async def story():
        one = node("n1", tmp_path, expect=2)
        assert "start" in one.why_not_ready()
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(one)
            client = await stack.enter_async_context(node("client", join=[where(one)]))
            await until(lambda: "1 more of 2 servers" in one.why_not_ready())
            assert "waiting for a server" in client.why_not_ready()
            async with node("n2", tmp_path, expect=2, join=[where(one)]) as two:
                await until(lambda: not any(it.why_not_ready() for it in (one, two, client)))
            assert two.why_not_ready()
            await until(lambda: "waiting for a leader" in one.why_not_ready())

    play(story)


def test_a_blocking_node_serves_the_readiness_check(tmp_path):
    async def status_line(server):
        async with await shoal.metrics.serve(
            server.metrics, "127.0.0.1", 0, missing=server.why_not_ready
        ) as pages:
            reader, writer = await asyncio.open_connection(*pages.sockets[0].getsockname())
            writer.write(b"GET /ready HTTP/1.0\r\n\r\n")
            response = await reader.read()
            writer.close()
            return response.split()[1]

    server = shoal.sync.Node("n1", directory=tmp_path, bind="127.0.0.1:0")
    assert asyncio.run(status_line(server)) == b"503"
    with server:
        wait_until(lambda: not server.why_not_ready())
        assert asyncio.run(status_line(server)) == b"200"
    assert asyncio.run(status_line(server)) == b"503"
