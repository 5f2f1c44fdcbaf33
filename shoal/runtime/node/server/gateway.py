"""Relays store connections that arrive at the gossip port; see `shoal.runtime.node.wire.tunnel`.

A client behind a published or forwarded port cannot reach the addresses that the servers advertise.
The gateway connects only to the store ports of live Raft members, which authenticate the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from memberlist import Address, StreamRejected
from shoal.base import timeouts
from shoal.base.platforms import files_max
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.shared import CHUNK
from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.wire.connection import CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT
from shoal.runtime.node.wire.tunnel import ACCEPTED, PREFIX

#: Maximum number of tunnels. A further tunnel evicts the oldest, whose client reconnects.
TUNNELS_MAX: Final = 1000

_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - nothing is bound


class GatewayDriver(Driver[Any]):
    """A gossip driver that also serves tunnels."""

    def __init__(self, machine: Any, address: Address, on_event: Callable[[Any], None]) -> None:
        super().__init__(machine, address, self._filter)
        self._deliver = on_event
        self._own: tuple[str, Address] | None = None
        self._tunnels: dict[int, asyncio.StreamWriter] = {}

    def _filter(self, event: object) -> None:
        if not (type(event) is StreamRejected and event.stream in self._tunnels):
            self._deliver(event)

    def serve_tunnels(self, server: str, listener: Address) -> None:
        """Accept tunnels from now on, given the local server's ID and the address of its store."""
        host, port = listener
        self._own = server, (_LOOPBACK.get(host, host), port)

    def _find_store(self, server: str) -> Address | None:
        if self._own is None:
            return None
        if server == self._own[0]:  # the advertised address may be unreachable from here too
            return self._own[1]
        known: ServerInfo | None = self.machine.servers.get(server)
        # Any member can advertise a server, and another program may take a stopped server's port.
        if known and known.is_alive and server in self.machine.store.raft.configuration.members:
            return known.address
        return None

    async def _serve(
        self, stream: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        is_gossip = False
        try:
            first = await self._read(reader, writer)
            is_gossip = not first.startswith(PREFIX[:1]) or stream % 2 == 0  # even: outbound
            if not is_gossip:
                with suppress(OSError):
                    await self._tunnel(stream, first, reader, writer)
        finally:
            if not is_gossip:
                self._tunnels.pop(stream, None)
                del self._writers[stream]
                writer.transport.abort()
        if is_gossip:
            if first:
                self.received(stream, first)
            await super()._serve(stream, reader, writer)

    def _finish(self, stream: int) -> None:
        if stream not in self._tunnels:  # gossip has given up a tunnel's stream
            super()._finish(stream)

    async def _tunnel(
        self, stream: int, data: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        # Until the request is accepted, gossip's limits on its streams apply.
        address = self._find_store(await _read_request(data, reader))
        if address is not None:
            self._tunnels[stream] = writer
        self.call(self.machine.stream_closed, stream)
        if address is None:
            return
        if len(self._tunnels) > min(TUNNELS_MAX, files_max() // 8):
            self._tunnels.pop(next(iter(self._tunnels))).transport.abort()
        async with timeouts.timeout(CONNECT_TIMEOUT):
            from_store, to_store = await asyncio.open_connection(*address)
        writer.write(ACCEPTED)
        copies = [
            asyncio.create_task(_copy(reader, to_store)),
            asyncio.create_task(_copy(from_store, writer)),
        ]
        try:
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for copy in copies:
                copy.cancel()
            to_store.transport.abort()


async def _read_request(data: bytes, reader: asyncio.StreamReader) -> str:
    """Return the server ID in the request that begins with `data`; "" if the request is invalid."""
    head = len(PREFIX) + 1
    with suppress(OSError, EOFError):
        async with timeouts.timeout(HANDSHAKE_TIMEOUT):
            data += await reader.readexactly(max(0, head - len(data)))
            if data.startswith(PREFIX):
                data += await reader.readexactly(max(0, head + data[head - 1] - len(data)))
                return data[head:].decode(errors="replace")
    return ""


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(CHUNK):
            writer.write(data)
            await writer.drain()
