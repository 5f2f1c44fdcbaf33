"""The responses of the metrics endpoint when its functions fail or the program is not ready."""

import asyncio
from contextlib import closing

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
