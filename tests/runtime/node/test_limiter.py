"""The limits on a server's inbound connections, and which connections are evicted."""

from __future__ import annotations

import asyncio
from typing import cast

import pytest
from attrs import define

from shoal.runtime.node.server import limiter
from shoal.runtime.node.server.inbound import FRAME_TIME, InboundConnection
from shoal.runtime.node.server.limiter import PARTS_BYTES_MAX, ConnectionLimiter
from shoal.runtime.node.wire.messages import (
    Hello,
    RequestKind,
    encode_hello,
    encode_reply,
    encode_request,
)
from shoal.runtime.node.wire.responses import Done
from tests.support.races import PORT, Backend, explore

pytestmark = pytest.mark.real_time


@define(eq=False)
class Visitor:
    """A connection, as the connection limiter sees it."""

    number: int = 0
    is_idle: bool = True
    is_closed: bool = False

    def close(self) -> None:
        self.is_closed = True


def enter(room: ConnectionLimiter, visitor: Visitor, *, greets: bool = True) -> InboundConnection:
    served = cast("InboundConnection", visitor)
    room.entered(served)
    if greets:
        room.greeted(served)
    return served


def closed(visitors: list[Visitor]) -> list[int]:
    return [place for place, visitor in enumerate(visitors) if visitor.is_closed]


def test_a_burst_of_connections_that_handshake_in_time_is_accepted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limiter, "UNAUTHENTICATED_MAX", 2)

    async def story() -> None:
        room, visitors = ConnectionLimiter(lambda *_: None), [Visitor() for _ in range(6)]
        for visitor in visitors:
            enter(room, visitor, greets=False)
        assert not closed(visitors)  # their handshakes may still be unread

        room.greeted(cast("InboundConnection", visitors[0]))
        await asyncio.sleep(0.01)

        assert closed(visitors) == [1, 2, 3]

    asyncio.run(story())


def test_incomplete_frames_have_a_limit_together() -> None:
    async def story() -> None:
        room, visitors = ConnectionLimiter(lambda *_: None), [Visitor() for _ in range(5)]
        served = [enter(room, visitor) for visitor in visitors]
        for each in served[:4]:
            room.holds(each, PARTS_BYTES_MAX // 4)
        room.holds(served[0], PARTS_BYTES_MAX // 4)  # this one keeps sending

        room.holds(served[4], 1)

        assert closed(visitors) == [1]

    asyncio.run(story())


def test_idle_clients_are_evicted_when_file_descriptors_run_low(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limiter, "files_max", lambda: 1000)

    async def story() -> None:
        room, visitors = (
            ConnectionLimiter(lambda *_: None),
            [Visitor(is_idle=False), *(Visitor() for _ in range(4))],
        )
        for visitor in visitors:
            enter(room, visitor)

        enter(room, Visitor(number=499))
        assert not closed(visitors)
        enter(room, Visitor(number=500))
        assert closed(visitors) == [1, 2]

        for visitor in visitors:
            visitor.is_idle = False
        busy, last = Visitor(number=600, is_idle=False), Visitor(number=999)
        room = ConnectionLimiter(lambda *_: None)
        enter(room, busy)
        enter(room, last)
        assert (busy.is_closed, last.is_closed) == (False, True)

    asyncio.run(story())


def test_a_client_that_always_sends_is_not_too_slow() -> None:
    """Each piece ends one request and begins the next: none of them takes long."""

    async def story(_: Backend) -> None:
        reader, writer = await asyncio.open_connection("server", PORT)
        writer.write(encode_hello(Hello("client", "busy")))
        ping = encode_request(RequestKind.PING, 1)
        writer.write(ping[:5])
        for _second in range(int(FRAME_TIME) + 5):
            await asyncio.sleep(1.0)
            writer.write(ping[5:] + ping[:5])
            answer = encode_reply(1, Done(b""))
            assert await reader.readexactly(len(answer)) == answer
        writer.close()

    explore(story, runs=1)
