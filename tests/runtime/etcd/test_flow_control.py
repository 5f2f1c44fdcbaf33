"""HTTP/2 flow control limits the unread messages of a streaming call, and never stalls the call."""

from __future__ import annotations

import asyncio

import h2.connection
import pytest

import shoal.etcd
from shoal.runtime.servers.etcd.http2.connection import STREAM_WINDOW, Connection
from shoal.runtime.servers.etcd.http2.frames import PREFACE
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.web.calls import Calls, Exchange, Method, Telemetry
from tests.runtime.etcd.client import Client

pytestmark = pytest.mark.real_time

WINDOW = 10_050
REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "x")]


async def largest_backlog(sizes: list[int]) -> int:
    """Send messages of `sizes` bytes to a slow handler; return the peak number of unread bytes."""
    sent = consumed = peak = 0

    async def handler(call: Exchange) -> None:
        nonlocal consumed
        async for message in call.messages():
            consumed += 5 + len(message)
            await asyncio.sleep(0)

    written: list[bytes] = []
    calls = Calls({b"/a": Method("/a", stream=handler)}, "", Telemetry(), WINDOW // 2 - 5)
    server = calls.connection = Connection(
        calls, written.append, lambda: None, stream_window=WINDOW
    )
    client = h2.connection.H2Connection()
    client.initiate_connection()
    client.send_headers(1, REQUEST)
    server.receive(client.data_to_send().removeprefix(PREFACE))
    body = b"".join(size.to_bytes(5, "big") + bytes(size) for size in sizes)
    for _ in range(10 * len(sizes)):
        server.sender.flush()
        client.receive_data(b"".join(written))
        written.clear()
        if part := body[sent : sent + client.local_flow_control_window(1)]:
            client.send_data(1, part, end_stream=sent + len(part) == len(body))
            sent += len(part)
        server.receive(client.data_to_send())
        peak = max(peak, sent - consumed)
        await asyncio.sleep(0)
    assert consumed == len(body), "the stream stalled"
    return peak


@pytest.mark.parametrize("sizes", [[1000], [0, 7], [5020], [1, 5020, 5019, 300], [5015, 5020]])
def test_unread_messages_never_exceed_the_stream_window(sizes: list[int]) -> None:
    assert asyncio.run(largest_backlog(sizes * 100)) <= WINDOW


def test_grpcio_can_send_several_windows_of_large_messages_on_one_stream() -> None:
    key = b"k" * 1_400_000
    count = 4 * STREAM_WINDOW // len(key)
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key))

    with shoal.etcd.server() as etcd:
        client = Client(etcd)
        with client.channel:
            responses = client.stream("Watch/Watch", [request] * count)

            assert all(next(responses).created for _ in range(count))
