"""The work of a `Member` or a `Node` for a change does not grow with the pool."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from memberlist.wire.codec import encode_alive
from shoal.runtime.member.core import MemberCore
from shoal.runtime.member.ring import Ring
from shoal.runtime.node.cluster import machine
from shoal.runtime.node.cluster.server_tag import TAG, ServerTag, Stage
from shoal.runtime.node.core import NodeCore
from tests.support.large_pool import CONFIG, SIZE, Reads, failure, large_pool

pytestmark = pytest.mark.real_time


@asynccontextmanager
async def joined(kind, pool, **options):
    core = kind("a", bind="127.0.0.1:0", profile=CONFIG, **options)
    await core.start()
    try:
        await core.join(["{}:{}".format(*pool.seed)])
        yield core
    finally:
        await core.close()


def server_tags(name):
    return {TAG: ServerTag(f"{int(name[1:]):016x}", 1, 3, Stage.NEW, "", 0).encode()}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["member", "client", "server"])
def test_a_join_and_many_changes_read_the_member_list_a_few_times(kind, monkeypatch, tmp_path):
    async def main():
        make = MemberCore if kind == "member" else NodeCore
        options = {"directory": tmp_path, "expect": 3} if kind == "server" else {}
        async with large_pool() as pool, joined(make, pool, **options) as core:
            await pool.churn(core.call, core.machine)

    reads = Reads(monkeypatch)
    asyncio.run(main())

    assert reads.count < 10 * SIZE


def test_a_join_lists_the_servers_once(monkeypatch):
    async def main():
        async with large_pool(server_tags) as pool, joined(NodeCore, pool) as core:
            assert len(core.machine.servers) == SIZE

    monkeypatch.setattr(machine, "list_servers", listing := Mock(wraps=machine.list_servers))
    asyncio.run(main())

    assert listing.call_count < 10


def test_a_seed_is_silent_while_its_server_is_down_and_nobody_has_its_address(monkeypatch):
    async def main():
        async with large_pool() as pool, joined(NodeCore, pool) as core:
            node = core.machine
            pool.address = pool.seed
            for packet in (
                encode_alive(pool.record("s1", 1, server_tags("s1"))),
                failure(1, "s1"),
            ):
                await pool.tell(core.call, node, packet)
            assert [known.name for known in node.servers.values()] == ["s1"]
            reads = Reads(monkeypatch)

            assert node.silent_seeds == set()
            await pool.tell(core.call, node, failure(1, "seed"))
            assert node.silent_seeds == {pool.seed}
            await pool.tell(core.call, node, encode_alive(pool.record("successor")))
            assert node.silent_seeds == set()
            assert reads.count < SIZE

    asyncio.run(main())


def test_a_ring_reads_the_members_only_after_a_change():
    class Peer:
        def __init__(self, name):
            self.name = name

        @property
        def tags(self):
            reads.append(self)
            return {"role": "cache"}

    reads, members = [], (Peer("a"), Peer("b"))
    ring = Ring(lambda: members, {"role": "cache"})
    assert {ring.owner(f"{key}") for key in range(50)} == set(members)
    assert len(reads) == 2

    members = (Peer("a"), members[1])
    assert {ring.owner(f"{key}") for key in range(50)} == set(members)
