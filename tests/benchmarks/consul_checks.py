"""Print the CPU use of a `shoal consul` agent that runs the health checks of 1,000 services.

Each service has one HTTP, TCP or TTL check with an interval of 10 seconds. The checked services run
in this process.
"""

from __future__ import annotations

import asyncio

import aiohttp

from tests.benchmarks.processor_time import used
from tests.runtime.consul.processes import Solo, ask

KINDS = ("HTTP", "TCP", "TTL")
SERVICES = 1000
INTERVAL = 10.0


class Service(asyncio.Protocol):
    """Responds to any HTTP request with status 200."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        assert isinstance(self._transport, asyncio.Transport)
        self._transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")


async def register(client, kind, port):
    """Register all services."""
    interval = f"{INTERVAL}s"
    check = {
        "HTTP": {"HTTP": f"http://127.0.0.1:{port}/health", "Interval": interval},
        "TCP": {"TCP": f"127.0.0.1:{port}", "Interval": interval},
        "TTL": {"TTL": f"{3 * INTERVAL}s", "Status": "passing"},
    }[kind]
    for number in range(SERVICES):
        service = {"Name": f"web{number}", "Port": 80, "Check": check}
        await client.put("/v1/agent/service/register", json=service)


async def renew(client):
    """Renew the TTL of every service once per interval, until cancelled."""
    loop = asyncio.get_running_loop()
    number, due = 0, loop.time()
    while True:
        await client.put(f"/v1/agent/check/pass/service:web{number % SERVICES}")
        number, due = number + 1, due + INTERVAL / SERVICES
        await asyncio.sleep(max(0.0, due - loop.time()))


async def share(kind: str, agent: Solo) -> float:
    """Return the fraction of a core that the agent uses."""
    loop = asyncio.get_running_loop()
    process = agent.process.pid
    client = aiohttp.ClientSession(agent.url, raise_for_status=True)
    server = await loop.create_server(Service, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    await register(client, kind, port)
    renewing = asyncio.create_task(renew(client)) if kind == "TTL" else None
    await asyncio.sleep(1.2 * INTERVAL)  # until every check has run once
    before, began = used([process]), loop.time()
    await asyncio.sleep(INTERVAL)
    found = (used([process]) - before) / (loop.time() - began)
    passing = await asyncio.to_thread(ask, f"{agent.url}/v1/health/state/passing")
    assert len(passing) > SERVICES, "some checks are not passing"
    if renewing is not None:
        renewing.cancel()
    server.close()
    await client.close()
    return found


def main() -> None:
    """Measure each kind of check."""
    print(f"{SERVICES:,} services, each with a check every {INTERVAL:.0f} s")
    for kind in KINDS:
        with Solo() as agent:
            print(f"  {kind:5}{asyncio.run(share(kind, agent)):7.1%} of a core", flush=True)


if __name__ == "__main__":
    main()
