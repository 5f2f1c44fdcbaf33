"""Every accepted write can be replicated, read and watched; oversized requests are rejected."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from attrs import evolve

import shoal
from kvstore import Configure, Put
from shoal.runtime.node.wire.framing import ENTRY_BYTES_MAX
from tests.support.nodes import CONSENSUS, node, play, where

pytestmark = pytest.mark.real_time


async def copied(leader: shoal.Node, follower: shoal.Node) -> None:
    """Wait until a server has all that another one has."""
    while True:
        one, two = leader.machine.store, follower.machine.store
        assert one is not None
        assert two is not None
        if one.raft.commit_index == two.raft.applied_index > 1:
            return
        await asyncio.sleep(0.02)


@pytest.mark.slow
def test_a_transaction_that_does_not_fit_is_refused_and_changes_nothing(tmp_path: Path) -> None:
    async def story() -> None:
        async with node("n1", tmp_path, consensus=None) as one:
            with pytest.raises(shoal.StoreRefused, match="at most"):
                await one.transact(*(Put(f"big/{at}", bytes(500_000)) for at in range(9)))
            assert await one.keys("big/") == []

            await one.transact(*(Put(f"big/{at}", bytes(500_000)) for at in range(8)))
            async with node("n2", tmp_path, join=[where(one)], consensus=None) as two:
                await copied(one, two)
                assert len(await two.list("big/", stale=True)) == 8

    play(story)


def test_an_oversized_request_is_not_sent() -> None:
    async def story() -> None:
        async with node("client", consensus=None) as client:
            with pytest.raises(shoal.StoreRefused):
                await client.put("key", bytes(ENTRY_BYTES_MAX))

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("compacted", [False, True], ids=["by entries", "by a snapshot"])
def test_values_may_be_as_large_as_the_node_allows(tmp_path: Path, *, compacted: bool) -> None:
    size = 9_000_000
    consensus = evolve(CONSENSUS, payload_size_max=10_000_000, trailing_entries=0)

    async def story() -> None:
        made = node("n1", tmp_path, consensus=consensus)
        made._core.compact_every = 1 if compacted else 1000
        async with made as one:
            machine = one.machine.store
            assert machine is not None
            config = machine.replica.store.config
            await one.execute(Configure(evolve(config, value_size_max=size)))
            large = await one.put("key", bytes(size))
            if compacted:
                await one.put("other", b"")
                await one.delete("other")
                while not machine.raft.snapshot:  # noqa: ASYNC110 - no event signals a snapshot
                    await asyncio.sleep(0.01)
            async with node("n2", tmp_path, join=[where(one)], consensus=consensus) as two:
                await copied(one, two)
                assert await two.get("key") == await two.get("key", stale=True) == large
                assert await two.list() == [large]
                async for event in two.watch("key"):
                    assert event.entry == large
                    break

    play(story)
