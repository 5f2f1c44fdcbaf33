"""What an agent of `shoal consul` needs to look after 1,000 services.

Each service has one check every 10 seconds, all of one kind: a request of HTTP, a connection, or a
TTL, which the service renews by a request of its own. What the checks reach is in this process.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator

from tests.benchmarks.http_load import Place, ask_all, request
from tests.benchmarks.processor_time import used
from tests.shoal.consul.processes import Solo, ask

KINDS = ("HTTP", "TCP", "TTL")
SERVICES = 1000
INTERVAL = 10.0


class Service(asyncio.Protocol):
    """Answers any request of HTTP: it is well."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Note whom to answer (asyncio calls this)."""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Answer (asyncio calls this)."""
        assert isinstance(self._transport, asyncio.Transport)
        self._transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")


def registrations(kind: str, port: int) -> Iterator[bytes]:
    """Yield the requests that register all services."""
    interval = f"{INTERVAL}s"
    check = {
        "HTTP": {"HTTP": f"http://127.0.0.1:{port}/health", "Interval": interval},
        "TCP": {"TCP": f"127.0.0.1:{port}", "Interval": interval},
        "TTL": {"TTL": f"{3 * INTERVAL}s", "Status": "passing"},
    }[kind]
    for number in range(SERVICES):
        service = {"Name": f"web{number}", "Port": 80, "Check": check}
        yield request("PUT", "/v1/agent/service/register", json.dumps(service).encode())


async def renew(place: Place) -> None:
    """Renew the TTL of every service within an interval, by one connection; never end."""
    loop = asyncio.get_running_loop()
    reader, writer = await asyncio.open_connection(*place)
    number, due = 0, loop.time()
    while True:
        writer.write(request("PUT", f"/v1/agent/check/pass/service:web{number % SERVICES}"))
        assert b" 200 " in await reader.readuntil(b"\r\n\r\n")
        number, due = number + 1, due + INTERVAL / SERVICES
        await asyncio.sleep(max(0.0, due - loop.time()))


async def share(kind: str, agent: Solo) -> float:
    """Return which part of a core an agent needs for its services."""
    loop = asyncio.get_running_loop()
    place, process = ("127.0.0.1", agent.ports["http"]), agent.process.pid
    server = await loop.create_server(Service, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    await ask_all([place], registrations(kind, port), 8)
    renewing = asyncio.create_task(renew(place)) if kind == "TTL" else None
    await asyncio.sleep(1.2 * INTERVAL)  # until each has run once
    before, began = used([process]), loop.time()
    await asyncio.sleep(INTERVAL)
    found = (used([process]) - before) / (loop.time() - began)
    passing = await asyncio.to_thread(ask, f"{agent.url}/v1/health/state/passing")
    assert len(passing) > SERVICES, "not all are well"
    if renewing is not None:
        renewing.cancel()
    server.close()
    return found


def look_after_services() -> None:
    """Print what an agent needs, for each kind of check."""
    print(f"{SERVICES:,} services, each with a check every {INTERVAL:.0f} s")
    for kind in KINDS:
        with Solo() as agent:
            print(f"  {kind:5}{asyncio.run(share(kind, agent)):7.1%} of a core", flush=True)
