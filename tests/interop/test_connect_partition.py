"""`shoal.connect` when its endpoint stays reachable, but is partitioned from the other members."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import shoal
from tests.interop.conftest import required
from tests.interop.servers import ETCD
from tests.interop.stores import NAMES, EtcdRig

pytestmark = pytest.mark.interop


def test_calls_watches_and_locks_fail_over_from_an_isolated_member(tmp_path):
    program = required(ETCD, "etcd", "etcd-server")

    async def connect_to(name, rig, stack):
        """Return a client of all members whose current endpoint is `name`."""
        store = rig.connect(timeout=30)
        store._backend._endpoints._next = NAMES.index(name)
        await stack.enter_async_context(store)
        assert await rig.endpoint(store) == name
        return store

    async def main():
        async with AsyncExitStack() as stack:
            rig = EtcdRig(tmp_path, program)
            stack.callback(rig.close)
            await rig.ready()
            victim = await rig.leader(None)
            other = next(name for name in NAMES if name != victim)
            caller, watcher, holder = [await connect_to(victim, rig, stack) for _ in range(3)]
            healthy = await connect_to(other, rig, stack)
            witness = shoal.connect(f"etcd://{rig.addresses[victim]}", timeout=3)
            await stack.enter_async_context(witness)
            watch = watcher.watch("key", after=(await caller.put("key", b"0")).mod_revision)
            await caller.put("key", b"1")
            assert (await anext(watch)).entry.value == b"1"

            async with holder.lock("lock", ttl=10):
                rig.isolate(victim)
                assert (await healthy.get("key")).value == b"1"  # waits for the new leader
                await healthy.put("key", b"2")

                assert (await caller.get("key")).value == b"2"
                await caller.put("key", b"3")
                assert [(await anext(watch)).entry.value for _ in range(2)] == [b"2", b"3"]
                while await rig.endpoint(holder) == victim:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
                assert not await healthy.lock("lock").acquire(timeout=0)
            async with healthy.lock("lock", timeout=3):  # released, well before it would expire
                pass
            watch.close()
            # The isolated member still responds to clients, which a stopped process would not.
            with pytest.raises(shoal.NoAnswer, match="etcdserver: no leader"):
                await witness.get("key")

    asyncio.run(asyncio.wait_for(main(), 90))
