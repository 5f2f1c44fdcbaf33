"""A revoked holder gets the margin for its cleanup, and no more."""

import asyncio
import time

import pytest

import shoal
from tests.support.driver_recipes import on_followers
from tests.support.recipes import started

pytestmark = pytest.mark.real_time


@pytest.mark.parametrize(
    ("cleanup", "revokers_ttl", "expected"), [(0, 8, 0), (1, 8, 1), (9, 4, 1), (9, 600, 2)]
)
def test_the_next_holder_follows_the_cleanup_or_the_margin(cleanup, revokers_ttl, expected):
    @on_followers()
    async def test(one, two):
        async def holder():
            async with one.lock("job", ttl=8):
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(cleanup)

        now, first = asyncio.get_running_loop().time, await started(holder())
        began = now()
        revocation = asyncio.create_task(two.lock("job", ttl=revokers_ttl).revoke())
        async with two.lock("job"):
            assert now() - began == pytest.approx(expected, abs=0.2)

        assert (await revocation).value == one.name.encode()
        with pytest.raises(shoal.LockLost, match="revoked"):
            await first
        assert 'shoal_holds_lost_total{kind="lock"} 1\n' in one.metrics()

    test()


@on_followers()
async def test_a_holder_that_blocks_a_coordinators_loop_knows_within_its_ttl(one, two):
    await (lock := one.lock("job", ttl=8)).acquire()
    lock._last._monitor.cancel()  # The revoker shares the loop, so that cannot be blocked yet.
    await two.lock("job", ttl=1).revoke()
    assert lock.is_held

    time.sleep(8)  # noqa: ASYNC251

    assert not lock.is_held
