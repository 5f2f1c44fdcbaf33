"""A short `timeout` limits the wait for other holders, and outlasts an election."""

import asyncio
import pickle

import pytest

import shoal
from tests.support.driver_recipes import on_followers

pytestmark = pytest.mark.real_time


async def enter(manager):
    async with manager:
        return True


@on_followers()
async def test_a_free_lock_and_a_ready_job_are_granted_during_an_election(rig, one):
    now = asyncio.get_running_loop().time
    await one.queue("mail").put(b"")
    rig.cut(rig.leader)
    began = now()

    granted = await asyncio.gather(
        one.lock("job").acquire(timeout=0.1),
        enter(one.semaphore("gpu", 2, timeout=0.1)),
        enter(one.queue("mail").take(timeout=0.1)),
    )

    assert granted == [True] * 3
    assert now() - began > 1


@on_followers()
async def test_a_taken_lock_is_reported_after_the_callers_timeout(one, two):
    now = asyncio.get_running_loop().time
    async with one.lock("job"):
        began = now()
        with pytest.raises(shoal.LockTimeout) as caught:
            await enter(two.lock("job", timeout=0.5))

        assert now() - began < 0.6
        assert not isinstance(caught.value, shoal.NoAnswer)


def test_a_timeout_in_an_outage_says_that_the_store_has_not_answered(caplog):
    @on_followers()
    async def test(rig, one):
        now = asyncio.get_running_loop().time
        rig.cut(one.name)
        began = now()
        with pytest.raises(shoal.LockTimeout, match="unknown whether the lock 'job'") as caught:
            await enter(one.lock("job", timeout=2))

        assert 5 <= now() - began < 7
        assert isinstance(pickle.loads(pickle.dumps(caught.value)), shoal.NoAnswer)
        assert not await one.lock("job").acquire(timeout=2)
        rig.heal()

    test()

    assert caplog.text.count("has not answered a request for the lock 'job'") == 2
