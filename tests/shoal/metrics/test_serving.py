"""The responses of the metrics endpoint when its functions fail or the program is not ready."""

import asyncio
import select
import socket
from contextlib import ExitStack, closing

import pytest

from shoal.errors import NotRunning
from shoal.metrics import Recorder, render, serve

pytestmark = pytest.mark.real_time


async def get(path, text, **options):
    async with asyncio.timeout(30), await serve(text, "127.0.0.1", 0, **options) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        with closing(writer):
            writer.write(f"GET {path} HTTP/1.1\r\n\r\n".encode())
            head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    return int(head.split()[1]), body


@pytest.mark.parametrize(("kind", "status"), [(NotRunning, 503), (KeyError, 500), (OSError, 500)])
def test_an_exception_is_reported(kind, status, caplog):
    def fail():
        raise kind("the reason")

    found, body = asyncio.run(get("/metrics", fail))
    assert found == status
    assert "the reason" in (body if status == 503 else caplog.text)


@pytest.mark.parametrize(("reason", "response"), [("", (200, "ready\n")), ("no", (503, "no\n"))])
def test_readiness(reason, response):
    assert asyncio.run(get("/ready", str, missing=lambda: reason)) == response


def test_a_recorders_counters_start_at_zero():
    recorder = Recorder({"hits": "Hits.", "misses": "Misses."}, {})
    recorder.count("hits")
    _, body = asyncio.run(get("/metrics", lambda: render(recorder.families())))
    assert {"hits 1", "misses 0"} <= set(body.splitlines())


def test_a_burst_of_probes_is_answered_within_a_few_turns_of_a_busy_loop():
    async def main():
        async with await serve(str, "127.0.0.1", 0, missing=str) as server:
            with ExitStack() as stack:
                address = server.sockets[0].getsockname()
                probes = [stack.enter_context(socket.create_connection(address)) for _ in range(96)]
                for probe in probes:
                    probe.sendall(b"GET /ready HTTP/1.1\r\n\r\n")
                for _ in range(14):
                    await asyncio.sleep(0)
                ready, _, _ = select.select(probes, [], [], 0)
                return [probe.recv(12) for probe in ready]

    assert asyncio.run(main()) == [b"HTTP/1.1 200"] * 96
