"""The leader's work for a change of a member does not grow with the pool."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from memberlist.wire.codec import encode_alive
from shoal.consul.agent.gossip import CatalogKeeper
from shoal.consul.agent.node import ConsulNode
from shoal.consul.agent.state_client import NO_LEADER
from shoal.consul.errors import ConsulError
from shoal.consul.state import members
from shoal.consul.state.reader import Reader
from tests.support.large_pool import CONFIG, SIZE, Reads, failure, large_pool

pytestmark = pytest.mark.real_time


class Leader:
    """A `CatalogKeeper` whose writes are recorded, each as a function and a member's name."""

    def __init__(self, pool, node):
        self.pool, self.node, self.writes = pool, node, []
        self.keeper = CatalogKeeper(node, self, str, "dc1")
        self.keeper.forget()

    async def write(self, token, function, node, *_):
        await self.before_write()
        self.writes.append((function, node if isinstance(node, str) else node["Node"]))

    async def before_write(self):
        pass

    async def fail(self, name):
        await self.pool.tell(self.node.core.call, self.node.machine, failure(1, name))


@asynccontextmanager
async def leading(directory):
    node = ConsulNode("a", bind="127.0.0.1:0", profile=CONFIG, directory=directory, expect=3)
    async with large_pool(lambda name: {"dc": "dc1"}) as pool, node:
        await node.core.join(["{}:{}".format(*pool.seed)])
        yield Leader(pool, node)


def test_the_leader_reads_only_the_members_that_have_changed(monkeypatch, tmp_path):
    async def main():
        async with leading(tmp_path) as leader:
            reads, names = Reads(monkeypatch), leader.pool.names
            await leader.keeper.look()
            assert sorted(leader.writes) == [(members.alive, name) for name in sorted(names)]
            for name in names:
                await leader.fail(name)
                await leader.keeper.look()
            assert leader.writes[SIZE:] == [(members.failed, name) for name in names]
            assert reads.count < 5 * SIZE

    asyncio.run(main())


def test_a_failure_does_not_wait_while_the_pool_is_written_again(tmp_path):
    async def main():
        async with leading(tmp_path) as leader:
            last = [peer.name for peer in leader.node.core.known if peer.tags.get("dc")][-1]
            leader.before_write = lambda: leader.fail(last)
            await leader.keeper.look()
            assert leader.writes[1] == (members.failed, last)
            await leader.keeper.look()
            assert len(leader.writes) == SIZE

    asyncio.run(main())


def test_a_change_that_finds_no_leader_is_written_later(tmp_path):
    async def refuse():
        raise ConsulError(500, NO_LEADER)

    async def main():
        async with leading(tmp_path) as leader:
            await leader.keeper.look()
            await leader.fail("m7")
            leader.before_write = refuse
            await leader.keeper.look()
            del leader.before_write
            await leader.keeper.look()
            assert leader.writes[SIZE:] == [(members.failed, "m7")]

    asyncio.run(main())


def test_a_member_with_a_live_members_id_is_registered_once_that_has_failed(monkeypatch, tmp_path):
    async def main():
        async with leading(tmp_path) as leader:
            pool, node = leader.pool, leader.node
            await leader.keeper.look()
            twin = pool.record("twin", 1, {"dc": "dc1", "id": "of-m1"})
            await pool.tell(node.core.call, node.machine, encode_alive(twin))
            await leader.keeper.look()
            assert leader.writes[SIZE:] == []
            await leader.fail("m1")
            await leader.keeper.look()
            assert leader.writes[SIZE:] == [(members.failed, "m1"), (members.alive, "twin")]

    monkeypatch.setattr(Reader, "record", lambda *_: {"Node": "m1"})
    asyncio.run(main())
