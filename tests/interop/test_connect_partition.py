"""`shoal.connect` when its endpoint stays reachable, but is partitioned from the other members."""

import asyncio
from contextlib import AsyncExitStack, closing, suppress
from functools import partial

import pytest

import shoal
from shoal.net.addresses import format_address
from tests.interop.conftest import required
from tests.interop.servers import ETCD
from tests.interop.stores import NAMES, EtcdRig
from tests.shoal.ports import free_address

pytestmark = pytest.mark.interop


class Relays:
    """TCP relays between etcd's members, which can drop the peer traffic of one member."""

    def __init__(self):
        self.listen = {name: free_address() for name in NAMES}
        self.advertised = {name: free_address() for name in NAMES}
        self.isolated = None

    async def start(self, stack):
        for name, address in self.advertised.items():
            server = await asyncio.start_server(partial(self._serve, name), *address)
            stack.callback(server.close)

    async def _serve(self, target, reader, writer):
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            # Each Raft request names its sender in the header X-PeerURLs.
            head = await reader.readuntil(b"\r\n\r\n")
            members = {target}
            for name, address in self.advertised.items():
                if f"http://{format_address(address)}".encode() in head:
                    members.add(name)
            if self.isolated in members:
                return
            back, forth = await asyncio.open_connection(*self.listen[target])
            forth.write(head)
            await asyncio.gather(
                self._pipe(members, reader, forth), self._pipe(members, back, writer)
            )

    async def _pipe(self, members, reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if self.isolated not in members:
                    writer.write(data)


def test_calls_watches_and_locks_fail_over_from_an_isolated_member(tmp_path):
    program = [required(ETCD, "etcd", "etcd-server")]

    async def connect_to(name, rig, stack):
        """Return a client of all members whose current endpoint is `name`."""
        store = rig.connect(timeout=30)
        store._backend._endpoints._next = NAMES.index(name)
        await stack.enter_async_context(store)
        assert await rig.endpoint(store) == name
        return store

    async def main():
        async with AsyncExitStack() as stack:
            relays = Relays()
            await relays.start(stack)
            rig = EtcdRig(tmp_path, program, relays)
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
                relays.isolated = victim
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
