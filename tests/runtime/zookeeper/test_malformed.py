"""A malformed request closes the sender's connection and does not affect the server."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from random import Random

import pytest
from kazoo.client import KazooClient

from shoal.runtime.servers.zookeeper.wire.jute import pack_buffer, pack_int, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op
from shoal.zookeeper import RunningServer
from tests.fuzz.zookeeper import requests
from tests.fuzz.zookeeper import server as open_reader
from tests.support.in_process import in_process

pytestmark = pytest.mark.real_time

GREETING = struct.pack(">iqiq", 0, 0, 10_000, 0) + pack_buffer(bytes(16)) + b"\0"


@pytest.fixture(scope="module")
def server() -> Iterator[RunningServer]:
    with in_process("zookeeper") as running:
        yield running


def connect(server: RunningServer) -> socket.socket:
    """Return a connection with a session."""
    raw = socket.create_connection(("127.0.0.1", server.port), 20)
    raw.settimeout(None)  # so that `recv` waits for all
    raw.sendall(pack_buffer(GREETING))
    received(raw)
    return raw


def received(raw: socket.socket) -> bytes:
    """Return the next packet."""
    size = int.from_bytes(raw.recv(4, socket.MSG_WAITALL), "big")
    return raw.recv(size, socket.MSG_WAITALL)


@pytest.mark.slow
def test_a_request_that_is_cut_anywhere_is_refused() -> None:
    feed = open_reader()
    for request in requests():
        for size in range(4, len(request)):
            feed(request[:size])
            feed(request[:size] + b"\xff" * 8 + request[size:])


@pytest.mark.slow
def test_random_bytes_end_only_their_connection(
    server: RunningServer, caplog: pytest.LogCaptureFixture
) -> None:
    rng = Random(5)
    for number in range(60):
        data = rng.randbytes(rng.randrange(1, 80))
        with (
            connect(server)
            if number % 2
            else socket.create_connection(("127.0.0.1", server.port), 20) as raw
        ):
            raw.sendall(pack_buffer(data) if number % 3 else data)
    with connect(server) as raw:
        raw.sendall(pack_buffer(pack_int(-4) + pack_int(Op.AUTH) + b"\0"))
        assert received(raw)[-4:] == struct.pack(">i", -115)

    client = KazooClient(str(server))
    client.start(20)
    assert client.command(b"ruok") == "imok"
    client.stop()
    client.close()
    assert all("closing the connection from" in line for line in caplog.messages)
    assert len(caplog.messages) < 10


def test_requests_are_paused_while_a_client_does_not_read_responses(server: RunningServer) -> None:
    client = KazooClient(str(server))
    client.start(20)
    client.create("/large", bytes(900_000))
    ask = pack_buffer(pack_int(1) + pack_int(Op.GET_DATA) + pack_text("/large") + b"\0")
    with connect(server) as raw:
        raw.sendall(100 * ask)
        lines = client.command(b"cons").splitlines()
        waiting = max(int(line.partition("queued=")[2].partition(",")[0]) for line in lines)
        sizes = [len(received(raw)) for _ in range(100)]
    client.stop()
    client.close()

    assert waiting > 50
    assert min(sizes) > 900_000
