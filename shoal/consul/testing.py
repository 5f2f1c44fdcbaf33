"""Runs an in-process Consul-compatible server for tests, without a binary or container.

    with shoal.consul.testing.server() as consul:
        client = py_consul.Consul(port=consul.port)

The cluster is a single server on free loopback ports, and the data is discarded when the server
stops. When the `with` block begins, the server is already the leader, and its node is healthy in
the catalog.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Final

from attrs import frozen

from shoal.consul.agent.agent import Agent
from shoal.consul.agent.serving import ServingAgent
from shoal.consul.agent.settings import Settings
from shoal.net.addresses import format_address

#: Seconds to wait until the server is ready.
PATIENCE: Final = 30.0

_DEFAULTS: Final[dict[str, Any]] = {
    "node_name": "test",
    "server": True,
    "dev_mode": True,
    "bootstrap_expect": 1,
    "bind_addr": "127.0.0.1",
    "raft_multiplier": 1,
    "http_port": 0,
    "dns_port": 0,
    "server_port": 0,
    "serf_lan_port": 0,
    "serf_wan_port": 0,
}


@frozen
class Server:
    """A running server.

    Attributes:
        host: The host of the HTTP API.
        port: The port of the HTTP API.
        agent: The `Agent` object. The agent runs in another thread, so use the HTTP API instead of
            calling the agent's methods.
    """

    host: str
    port: int
    agent: Agent

    @property
    def url(self) -> str:
        """The URL of the HTTP interface, such as `http://127.0.0.1:8500`."""
        return f"http://{format_address((self.host, self.port))}"


@contextmanager
def server(**settings: Any) -> Iterator[Server]:
    """Run a server for the duration of a `with` block.

    Args:
        settings: Overrides of the default settings, by their attribute names in `Settings`. For
            example: `acl_enabled=True, acl_tokens={"master": "..."}`.

    Raises:
        TypeError: A setting is unknown.
        TimeoutError: The server is not ready within 30 seconds (`PATIENCE`).
    """
    with running(Settings(**(_DEFAULTS | settings))) as started:
        yield started


@contextmanager
def running(settings: Settings) -> Iterator[Server]:
    """Run an agent in a thread for the duration of a `with` block.

    Args:
        settings: The agent's settings.

    Raises:
        TimeoutError: The agent is not ready within 30 seconds (`PATIENCE`).
    """
    started: Future[Server] = Future()
    ending: Future[tuple[asyncio.AbstractEventLoop, asyncio.Event]] = Future()

    async def live() -> None:
        over = asyncio.Event()
        ending.set_result((asyncio.get_running_loop(), over))
        async with ServingAgent(settings) as agent:
            async with asyncio.timeout(PATIENCE):
                await agent.settled.wait()
            started.set_result(Server(*agent.http_address, agent))
            await over.wait()

    def run() -> None:
        try:
            asyncio.run(live())
        except BaseException as error:  # noqa: BLE001 - raised where the agent was started
            if not started.done():
                started.set_exception(error)

    thread = threading.Thread(target=run, name="consul", daemon=True)
    thread.start()
    try:
        yield started.result()
    finally:
        loop, over = ending.result()
        if not loop.is_closed():
            loop.call_soon_threadsafe(over.set)
        thread.join()
