"""A read on a follower waits briefly for a received write to the same path."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from shoal.runtime.servers.zookeeper.clients import freshness
from shoal.runtime.servers.zookeeper.clients.freshness import ENTRIES_MAX, SIZE_MAX, Freshness
from shoal.runtime.servers.zookeeper.wire.jute import pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import create, read, set_data
from tests.support.zookeeper.serving import serving

pytestmark = pytest.mark.real_time


def follower(*writes, applied=0):
    """Return a node whose log consists of the given requests."""
    log = [body for _, body in writes]
    raft = SimpleNamespace(
        applied_index=applied,
        last_index=len(log),
        entries=lambda first, last: SimpleNamespace(payloads=log[first - 1 : last]),
    )
    return SimpleNamespace(raft=raft, leads=False, until=lambda holds: asyncio.Event().wait())


def pending(reads, path):
    return reads.pending_write(b"head" + pack_text(path) + b"\0", 4)


@pytest.mark.parametrize(
    ("path", "index"),
    [("/old", 0), ("/a", 4), ("/b", 0), ("/queue", 3), ("/queue/n-0000000007", 3), ("/a7", 0)],
)
def test_a_read_waits_for_the_last_unapplied_write_to_its_path(path, index):
    writes = create("/old"), create("/a"), create("/queue/n-", flags=2), set_data("/a")
    assert pending(Freshness(follower(*writes, applied=1)), path) == index


def test_a_read_on_the_leader_does_not_wait():
    node = follower(create("/a"))
    node.leads = True
    assert pending(Freshness(node), "/a") == 0


@pytest.mark.parametrize(
    "later", [[set_data("/b")] * ENTRIES_MAX, [set_data("/b", bytes(SIZE_MAX))]], ids=len
)
def test_only_the_end_of_a_long_backlog_is_searched(later):
    reads = Freshness(follower(create("/a"), *later))
    assert (pending(reads, "/a"), pending(reads, "/b")) == (0, len(later) + 1)


def test_after_a_timeout_no_read_waits_until_the_entry_is_applied(monkeypatch):
    monkeypatch.setattr(freshness, "DELAY_MAX", 0)
    node = follower(create("/a"), create("/b"))
    reads = Freshness(node)

    asyncio.run(reads.wait_for(pending(reads, "/a"), 30_000))

    assert pending(reads, "/b") == 0
    node.raft.applied_index = 1
    assert pending(reads, "/b") == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("requests", "index"),
    [
        ([read(Op.EXISTS, "/a")], 1),
        ([set_data("/"), read(Op.EXISTS, "/a")], 1),
        ([read(Op.EXISTS, "/a"), read(Op.EXISTS, "/b"), read(Op.EXISTS, "/a")], 2),
    ],
    ids=["single read", "read after a write", "pipelined reads"],
)
def test_queued_reads_share_one_wait_for_their_pending_writes(tmp_path, requests, index):
    async def main():
        async with serving(tmp_path, 1) as (server, (client,), _):
            reads = server.sessions.freshness = Freshness(follower(create("/a"), create("/b")))
            reads.wait_for = AsyncMock()
            for count in (1, 2):
                client.send(*requests)
                xids = []
                while len(xids) < len(requests):
                    xids += [xid for xid, _, _ in await client.receive()]
                assert xids == list(range(1, len(requests) + 1))
                assert [call.args[0] for call in reads.wait_for.await_args_list] == [index] * count

    asyncio.run(main())
