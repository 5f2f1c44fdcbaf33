"""Counts the work of a write on three real servers, and checks writes that a follower forwards."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from kvstore.codec.codec import encode_command
from kvstore.commands import Create
from raft import Config, Role, TransferRefused
from shoal.runtime.node.client.pending import PendingRequest, plain
from shoal.runtime.node.core import NodeCore
from shoal.runtime.node.server.log_writer import InlineLogWriter, LogWriter
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Refused

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

#: Each execution creates another key, so the keys count the executions.
CREATE = encode_command(Create("item/", b"", sequence="revision"))


class AlwaysInline(InlineLogWriter):
    """Writes on the event loop, however slow the test machine's disk is."""

    def _synced(self, seconds):
        LogWriter._synced(self, seconds)


@asynccontextmanager
async def cluster(folder):
    """Yield the leader, and a follower that has an open session and connection."""
    nodes = []
    try:
        async with asyncio.timeout(60):
            for name in "abc":
                node = NodeCore(
                    name,
                    directory=folder / name,
                    expect=3,
                    bind="127.0.0.1:0",
                    join=[f"127.0.0.1:{each.address[1]}" for each in nodes],
                    profile="local",
                    consensus=Config(election_timeout=2.0),
                )
                node.platform.log_writer = AlwaysInline
                nodes.append(node)
                await node.start()
            for node in nodes:
                await node.put("ready", b"")
            nodes.sort(key=lambda node: node.machine.store.raft.role is not Role.LEADER)
            yield nodes[0], nodes[1]
    finally:
        for node in nodes:
            await node.close()


def executions(node):
    return node.machine.store.replica.store.count("item/")


async def needs_no_task(leader, follower):
    before = executions(leader)
    writes = [follower.server.local_client.write(CREATE, plain) for _ in range(32)]
    assert all(isinstance(write, PendingRequest) for write in writes)
    assert len({await write for write in writes}) == 32
    assert executions(leader) == before + 32


async def survives_a_lost_response(leader, follower):
    before = executions(leader)
    connection = follower._client._connections._channels[leader.machine.store.raft.id]
    connection.received = lambda _: connection.close()
    await follower.server.local_client.write(CREATE, plain)
    assert not connection.is_open
    assert executions(leader) == before + 1


async def survives_an_expired_session(leader, follower):
    before = executions(leader)
    follower._client._sessions.open[0].id = 1 << 40
    await follower.server.local_client.write(CREATE, plain)
    assert executions(leader) == before + 1


async def frees_the_serial_when_abandoned(follower):
    for abandon in (lambda write: write.cancel(), lambda write: write.fail("timeout")):
        write = follower.server.local_client.write(CREATE, plain)
        assert len(follower._client._sessions.open[0].outstanding) == 1
        abandon(write)
        assert not follower._client._sessions.open[0].outstanding


async def is_acknowledged_in_the_flush_that_writes(leader, follower):
    server, unacknowledged = follower.server.service, []
    flush = server._flush

    def checked_flush():
        flush()
        unacknowledged.extend(server._store.raft._queue)

    server._flush = checked_flush
    await leader.put("key", b"value")
    await follower.get("key")
    assert not unacknowledged


def test_follower_forwards_and_acknowledges_writes_without_extra_work(tmp_path):
    async def scenario():
        async with cluster(tmp_path) as (leader, follower):
            await needs_no_task(leader, follower)
            await survives_a_lost_response(leader, follower)
            await survives_an_expired_session(leader, follower)
            await is_acknowledged_in_the_flush_that_writes(leader, follower)
            await frees_the_serial_when_abandoned(follower)

    asyncio.run(scenario())


async def transfer(leader, successor):
    while leader.machine.store.raft.leader != successor.machine.store.raft.id:
        if leader.machine.store.raft.role is Role.LEADER:
            now = asyncio.get_running_loop().time()
            with suppress(TransferRefused):
                leader.machine.store.transfer(successor.machine.store.raft.id, now)
            leader.server.service.schedule_flush()
        await asyncio.sleep(0.1)


def test_a_cancelled_write_does_not_follow_the_next_write_across_leader_changes(tmp_path):
    async def scenario():
        async with cluster(tmp_path) as (first, second), asyncio.timeout(60):
            await transfer(first, second)
            for _ in range(3):  # opens the sessions that a leader uses
                await second.server.local_client.write(CREATE, plain)
            await transfer(second, first)
            await second.server.local_client.write(CREATE, plain)

            submit, delayed = first.server.service.submit, asyncio.Queue()

            def delay(kind, data, reply, source):
                if kind == RequestKind.WRITE and CREATE in data:
                    delayed.put_nowait(data)
                    return 0
                return submit(kind, data, reply, source)

            first.server.service.submit = delay
            cancelled = second.server.local_client.write(CREATE, plain)
            request = await delayed.get()
            cancelled.cancel()
            first.server.service.submit = submit
            await transfer(first, second)
            await second.server.local_client.write(CREATE, plain)
            await transfer(second, first)

            response = asyncio.get_running_loop().create_future()
            submit(RequestKind.WRITE, request, response.set_result)
            assert await response == Refused("the serial is out of order")
            assert executions(first) == 5

    asyncio.run(scenario())
