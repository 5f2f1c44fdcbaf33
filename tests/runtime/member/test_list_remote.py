"""A request for the member list is retried if a busy member drops it."""

import asyncio
import os
from contextlib import suppress

import pytest

import memberlist
import shoal
import shoal.sync
from shoal.runtime.member import list_remote
from shoal.runtime.member.list_remote import list_remote_members
from tests.support.in_process import in_process

pytestmark = pytest.mark.real_time


def test_a_member_without_a_free_stream_is_asked_again():
    async def main():
        profile = memberlist.Config.lan(streams_max=1)
        async with shoal.Member("a", bind="127.0.0.1:0", profile=profile) as member:
            lists = await asyncio.gather(*(list_remote_members(member.address) for _ in range(4)))
        assert [[node.name for node in nodes] for nodes in lists] == [["a"]] * 4

    asyncio.run(main())


@pytest.mark.parametrize("is_reset", [False, True])
def test_a_dropped_request_is_retried_and_not_blamed_on_the_key(monkeypatch, is_reset):
    monkeypatch.setattr(list_remote, "PAUSES", (0, 0))
    connections = []

    async def drop(reader, writer):
        connections.append(writer)
        with suppress(OSError):
            if is_reset:
                writer.transport.pause_reading()
                await asyncio.sleep(0.01)
            else:
                await reader.read(1000)
        writer.close()

    async def main():
        async with await asyncio.start_server(drop, "127.0.0.1") as server:
            keys = memberlist.Keyring([os.urandom(16), os.urandom(16)])
            await list_remote_members(server.sockets[0].getsockname(), key=keys)

    with pytest.raises(shoal.Unreachable, match=r"the peer is overloaded, or is not a member$"):
        asyncio.run(main())
    assert len(connections) == 3


def test_a_new_client_asks_again_after_a_timeout(monkeypatch):
    exchange, errors = list_remote._exchange, [TimeoutError()]

    async def late(*arguments):
        if errors:
            raise errors.pop()
        return await exchange(*arguments)

    with in_process("shoal") as server:
        monkeypatch.setattr(list_remote, "_exchange", late)
        with shoal.sync.connect(f"shoal://{server.address}") as store:
            assert store.get("key") is None
    assert not errors
