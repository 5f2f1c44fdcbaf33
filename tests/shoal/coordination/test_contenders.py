"""`DriverCoordinator.contenders` lists the holders and waiters of every recipe."""

from contextlib import AsyncExitStack
from hashlib import sha256

import pytest

from kvstore import KEEP, Put, Range
from tests.support.driver_recipes import hold, on_followers
from tests.support.recipes import started

pytestmark = pytest.mark.real_time


@on_followers()
async def test_each_name_has_its_holders_and_waiters(one, two):
    long = "x" * 201
    async with AsyncExitStack() as stack:
        for each in (
            one.lock("a/b é"),
            one.lock(long),
            two.lock("read", shared=True),
            two.semaphore("read", 2),
            two.election("#chief").lead(),
        ):
            await stack.enter_async_context(each)
        waiter = await started(hold(two, "a/b é"))
        found = await one.contenders()
        waiter.cancel()

    assert {
        name: [(it.kind, it.state, it.session.rpartition("-")[0]) for it in line]
        for name, line in found.items()
    } == {
        "a/b é": [("lock", "holder", one.name), ("lock", "waiting", two.name)],
        f"#{sha256(long.encode()).hexdigest()}": [("lock", "holder", one.name)],
        "read": [("shared lock", "holder", two.name), ("semaphore", "holder", two.name)],
        "#chief": [("election", "leader", two.name)],
    }


@on_followers()
async def test_a_released_lock_is_not_listed(one):
    async with one.lock("job"):
        assert list(await one.contenders()) == ["job"]

    assert await one.contenders() == {}


@on_followers()
async def test_a_permit_with_any_value_is_listed(one):
    async with one.semaphore("pool", 2):
        (ticket,), _ = await one.select(Range("\0shoal/semaphore/pool/"))
        await one.execute(Put(ticket.key, b"no number", flags=KEEP))

        assert [each.value for each in (await one.contenders())["pool"]] == [b"no number"]
