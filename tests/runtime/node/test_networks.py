"""Connections between nodes when servers are unresponsive, change address or lose history."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest

import shoal
from kvstore import GetOk, encode_result
from raft.discovery.peers import Stage
from serfevents import Status
from shoal.base.net.addresses import format_address
from shoal.coordination.kv import KeyValueAPI
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.client.watch_failover import NO_HISTORY
from shoal.runtime.node.cluster.server_tag import ServerInfo, ServerTag
from shoal.runtime.node.server.peers import PeerConnection
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done
from tests.support.nodes import node, play, where
from tests.support.ports import free_address

pytestmark = pytest.mark.real_time


def test_a_link_follows_its_server_to_another_address() -> None:
    async def story() -> None:
        loop = asyncio.get_running_loop()
        with ExitStack() as stack:
            hosts = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in "12"]
            places = [host.getsockname() for host in hosts]
            link = PeerConnection(b"greeting ", lambda: places[0], lambda: None)
            for host, message in zip(hosts, (b"first", b"second"), strict=True):
                host.setblocking(False)
                link.check()
                await asyncio.sleep(0)
                link.send([message])

                connection, _ = await loop.sock_accept(host)
                stack.enter_context(connection)
                assert await loop.sock_recv(connection, 99) == b"greeting " + message
                places.pop(0)  # it moves; the old connection stays open, as with a silent host
            link.end()
            await asyncio.sleep(0)

    play(story)


@pytest.mark.slow
def test_a_socket_for_ipv6_serves_ipv4_as_well(tmp_path: Path) -> None:
    async def story() -> None:
        ports = [free_address()[1] for _ in "12"]
        first, second = ({"bind": f"[::]:{at}", "advertise": f"127.0.0.1:{at}"} for at in ports)
        async with (
            node("n1", tmp_path, **first, plaintext=True) as one,
            node("n2", None, **second, plaintext=True, join=[where(one)]) as two,
        ):
            events = two.events()
            await two.put("config", b"v1")
            await one.fire("deploy")
            async with asyncio.timeout(5):  # by packets; a full exchange comes after 15 s
                while not isinstance(await anext(events), shoal.UserEventReceived):
                    pass

    play(story)


@pytest.mark.slow
def test_an_unreachable_store_port_is_logged_with_its_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("shoal.runtime.node.server.peers.UNREACHED", 0.1)
    closed = free_address()

    async def story() -> None:
        async with (
            node("n1", tmp_path, expect=2, advertise_store_port=closed[1]) as one,
            node("n2", tmp_path, expect=2, join=[where(one)]) as two,
        ):
            while "can't be reached" not in caplog.text:
                with suppress(TimeoutError):
                    async with asyncio.timeout(0.1):
                        await two.get("config")

    play(story)
    assert (
        f"n2: gossip reaches n1, but its store can't be reached at {format_address(closed)}"
        in caplog.text
    )


@pytest.mark.slow
def test_a_call_leaves_a_server_that_fell_silent_within_three_seconds(tmp_path: Path) -> None:
    async def story() -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent:  # it accepts, and never answers
            async with node("n1", tmp_path) as one:
                await one.put("config", b"v1")
                (known,) = one.machine.servers.values()
                lost = ServerTag("n0.lost", silent.getsockname()[1], 3, Stage.MEMBER)
                leader = ServerInfo(lost, "n0", "127.0.0.1", Status.ALIVE)
                servers = {lost.id: leader, known.server.id: known}
                caller = Caller(StoreClient("web", lambda: servers, None, rng=Random(1), timeout=9))
                caller.asker.tracker.leader = lost.id
                async with asyncio.timeout(3):
                    await caller.put("config", b"v2")
                await caller.asker.close()

    play(story)


class Caller(KeyValueAPI):
    """A program that has the store's methods, and nothing else."""

    def __init__(self, asker: StoreClient) -> None:
        self.asker = asker
        self._backend = ShoalBackend("caller", lambda: asker)


class Forgetful:
    """Our own server, which has installed a snapshot and so lacks what was before."""

    def submit(self, kind: int, data: bytes, reply: Callable[[Answer], None]) -> int:
        """Report that; a read shows a late revision."""
        current = Done(encode_result(GetOk(None, None, 1000, 1000)))
        answer = NO_HISTORY if kind == RequestKind.WATCH else current
        asyncio.get_running_loop().call_soon(reply, answer)
        return 0


@pytest.mark.slow
@pytest.mark.parametrize("others_have_it", [True, False])
def test_a_watch_fails_over_to_a_server_that_has_the_history(
    tmp_path: Path, *, others_have_it: bool
) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:
            first = await one.put("config", b"v1")
            second = await one.put("config", b"v2")
            servers = one.machine.servers if others_have_it else {}
            own: Any = ("own", Forgetful())
            watcher = Caller(StoreClient("own", lambda: servers, own, rng=Random(1), timeout=5))
            changes = watcher.watch("config", after=first.mod_revision)
            if others_have_it:
                assert (await anext(changes)).revision == second.mod_revision
            else:
                with pytest.raises(shoal.WatchLost):
                    await anext(changes)
            await watcher.asker.close()

    play(story)
