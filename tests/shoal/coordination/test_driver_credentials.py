"""The recipes need only the write permission on their names."""

import asyncio

import pytest

import kvstore as kv
from kvstore.acl.credentials import credential_for
from shoal import DriverCoordinator, LockLost, QuotaExceeded, StoreRefused
from tests.support.raft_drivers import alone, virtual

RULES = kv.parse_rules('key_prefix "billing/" { policy = "write" }')


async def team(server, name):
    await server.submit(kv.encode_command(kv.SetToken(kv.Token(name, name, rules=RULES))))
    return DriverCoordinator(server, actor=credential_for(name, name), limits=None)


@virtual
async def test_a_writer_takes_part_in_the_recipes_of_its_prefix_only(cluster):
    async with alone(kv.Replica()) as server, await team(server, "billing") as store:
        async with (
            store.lock("billing/a"),
            store.lock("billing/b", shared=True),
            store.semaphore("billing/c", 2),
            store.election("billing/d").lead(),
        ):
            await store.barrier("billing/e", 1).wait()
            await store.queue("billing/mail").put(b"1")
            await asyncio.sleep(60)  # The sessions are renewed.
            assert await store.queue("billing/mail").size() == 1

        with pytest.raises(StoreRefused, match="key write on 'search/a' is denied"):
            await store.lock("search/a").acquire()


@virtual
async def test_the_quota_of_a_prefix_is_named(cluster):
    async with alone(kv.Replica()) as server, await team(server, "billing") as store:
        await server.submit(kv.encode_command(kv.SetQuota("billing/", max_bytes=100)))

        with pytest.raises(QuotaExceeded, match="billing/"):
            await store.put("billing/a", bytes(200))


@virtual
async def test_a_writer_revokes_the_hold_of_another_token(cluster):
    async def hang(store):
        async with store.lock("billing/a"):
            held.set()
            await asyncio.Event().wait()

    held = asyncio.Event()
    async with (
        alone(kv.Replica()) as server,
        await team(server, "old") as old,
        await team(server, "new") as new,
    ):
        holder = asyncio.create_task(hang(old))
        await held.wait()

        assert (await new.lock("billing/a").revoke()).state == "holder"
        with pytest.raises(LockLost):
            await holder
        async with new.lock("billing/a", timeout=30) as hold:
            assert hold.is_held


@virtual
async def test_a_view_follows_a_change_of_its_actors_rules(cluster):
    async with alone(kv.Replica()) as server, await team(server, "billing") as store:
        for key in "billing/a", "search/a":
            await server.submit(kv.encode_command(kv.Put(key)))
        async with store.view("") as view:
            await asyncio.sleep(1)
            assert list(view) == ["billing/a"]
            rules = kv.parse_rules('key_prefix "search/" { policy = "write" }')
            token = kv.Token("billing", "billing", rules=rules)
            await server.submit(kv.encode_command(kv.SetToken(token)))
            await asyncio.sleep(5)

            assert (list(view), view.is_current) == (["search/a"], True)
