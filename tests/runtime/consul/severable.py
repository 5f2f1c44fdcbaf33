"""Runs `shoal consul` with an agent that SIGUSR1 partitions and SIGUSR2 reconnects.

    python -m tests.runtime.consul.severable agent -http-port 8500 ...

HTTP remains reachable, so clients can still query the isolated server. All other traffic on the
event loop is silently dropped in both directions. Connections that lost data are broken when the
partition heals.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable
from typing import Any

from aiohttp.web import Server

from shoal.runtime.servers.consul.command.main import run


class Network:
    """The network between this process and its peers."""

    def __init__(self) -> None:
        self.is_cut = False
        self.broken: set[asyncio.Transport] = set()

    def cut(self, *_: object) -> None:
        """Start dropping all traffic."""
        self.is_cut = True

    def heal(self, *_: object) -> None:
        """Stop dropping traffic, and abort the connections that lost data."""
        self.is_cut = False
        while self.broken:
            self.broken.pop().abort()


NETWORK = Network()


class Lossy:
    """Base class of transport and protocol wrappers that drop data during a partition."""

    def __init__(self, inner: Any, transport: Any = None) -> None:
        self._inner = inner
        self._transport = transport or inner

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def _passes(self) -> bool:
        if NETWORK.is_cut and isinstance(self._transport, asyncio.Transport):
            NETWORK.broken.add(self._transport)
        return not NETWORK.is_cut


class LossyTransport(Lossy):
    """A transport wrapper that drops outgoing data."""

    def write(self, data: bytes) -> None:
        if self._passes():
            self._inner.write(data)

    def sendto(self, data: bytes, address: Any = None) -> None:
        if self._passes():
            self._inner.sendto(data, address)


class LossyProtocol(Lossy):
    """A protocol wrapper that drops incoming data."""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._inner.connection_made(LossyTransport(transport))

    def data_received(self, data: bytes) -> None:
        if self._passes():
            self._inner.data_received(data)

    def datagram_received(self, data: bytes, address: Any) -> None:
        if self._passes():
            self._inner.datagram_received(data, address)


class LossyLoop(asyncio.SelectorEventLoop):
    """An event loop that routes all traffic except HTTP through `Network`."""

    async def create_connection(self, protocol_factory: Any, *args: Any, **options: Any) -> Any:
        transport, protocol = await super().create_connection(
            lossy(protocol_factory), *args, **options
        )
        return LossyTransport(transport), protocol

    async def create_datagram_endpoint(
        self, protocol_factory: Any, *args: Any, **options: Any
    ) -> Any:
        transport, protocol = await super().create_datagram_endpoint(
            lossy(protocol_factory), *args, **options
        )
        return LossyTransport(transport), protocol

    async def connect_accepted_socket(
        self, protocol_factory: Any, *args: Any, **options: Any
    ) -> Any:
        if not isinstance(protocol_factory, Server):  # that is HTTP
            protocol_factory = lossy(protocol_factory)
        return await super().connect_accepted_socket(protocol_factory, *args, **options)


def lossy(factory: Callable[[], Any]) -> Callable[[], Any]:
    """Wrap a protocol factory so that its protocols use `Network`."""
    return lambda: LossyProtocol(factory())


class Policy(asyncio.DefaultEventLoopPolicy):
    """An event loop policy that makes `asyncio.run` use `LossyLoop`."""

    def new_event_loop(self) -> asyncio.AbstractEventLoop:
        return LossyLoop()


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, NETWORK.cut)
    signal.signal(signal.SIGUSR2, NETWORK.heal)
    asyncio.set_event_loop_policy(Policy())
    sys.exit(run(sys.argv[1:]))
