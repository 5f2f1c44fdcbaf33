"""The effects of a lock on the store and its holder."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from shoal import LockLost
from shoal.coordination.backends import lease as locks
from shoal.coordination.backends.lease import boot_time
from tests.support.nodes import node, play

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_a_waiter_writes_only_to_join_and_leave_the_queue(tmp_path: Path) -> None:
    waiters = 20

    async def story() -> None:
        async with node("n1", tmp_path) as one:
            store = one.machine.store
            assert store is not None

            async def use() -> None:
                async with one.lock("job"):
                    pass

            async with one.lock("job", ttl=60):
                before = store.raft.commit_index
                waiting = [asyncio.create_task(use()) for _ in range(waiters)]
                while store.raft.commit_index <= before + waiters:  # a session, and a key for each
                    await one.get("job")
                queued = store.raft.commit_index
                for _ in range(2 * waiters):
                    await one.get("job")
                assert store.raft.commit_index - queued < 5
            await asyncio.gather(*waiting)
            # Each waiter joins the queue and releases the lock.
            assert store.raft.commit_index - before < 3 * waiters

    play(story)


@pytest.mark.slow
def test_a_holder_suspended_past_its_ttl_sees_the_loss_immediately(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:

            async def work() -> None:
                async with one.lock("job", ttl=5) as lock:
                    assert lock.is_held
                    assert lock.fencing > 0
                    awake = boot_time
                    monkeypatch.setattr(locks, "boot_time", lambda: awake() + 6)
                    assert not lock.is_held
                    assert lock.fencing == 0
                    await asyncio.sleep(60)

            with pytest.raises(LockLost):
                await work()

    play(story)


@pytest.mark.parametrize("ttl", [0, -1, 0.0, float("nan"), float("inf"), 1e300])
def test_an_invalid_ttl_is_rejected_before_any_change(tmp_path: Path, ttl: float) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:
            with pytest.raises(ValueError, match="ttl must be"):
                await one.put("key", b"", ttl=ttl)
            with pytest.raises(ValueError, match="ttl must be"):
                one.lock("job", ttl=ttl)
            assert await one.keys() == []

    play(story)
