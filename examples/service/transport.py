"""Carries Raft's messages over TCP and TLS: a 4-byte length, then the message.

Each server opens one connection to each peer, and only sends on it. Raft repeats lost messages, so
the transport drops them instead of waiting or buffering without limit.

This shows how to wire a transport of your own. `shoal.drivers.TcpTransport` is a complete one,
which also handles slow links, slow DNS, proxies, wrong addresses and strangers' connections.
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from ssl import CERT_REQUIRED, SSLContext
from typing import Any, Self

Address = tuple[str, int]
MESSAGE_MAX = 64 << 20  # the most that `raft.codec` decodes
BUFFER_MAX = 32 << 20
# Without these, TCP needs 15 minutes to notice a dead host, and an idle connection never does.
TCP_OPTIONS = {"TCP_USER_TIMEOUT": 3000, "TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1}
log = logging.getLogger("transport")


class Transport:
    """Sends to the peers in `addresses`, and passes their messages to `on_message`."""

    def __init__(
        self, address: Address, server_tls: SSLContext | None, tls: SSLContext | None
    ) -> None:
        if server_tls and server_tls.verify_mode != CERT_REQUIRED:  # Raft trusts every message.
            raise ValueError("server_tls must have verify_mode=ssl.CERT_REQUIRED")
        self.addresses: dict[str, Address] = {}
        self.on_message: Callable[[bytes], object] = lambda _: None
        self.connections: set[Connection] = set()
        self._address, self._server_tls, self._tls = address, server_tls, tls
        self._links: dict[Address, Connection] = {}
        self._errors: dict[Address | str, str] = {}

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        self._server = await self._loop.create_server(
            lambda: Connection(self), *self._address, ssl=self._server_tls
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for connection in [*self.connections, *self._links.values()]:
            connection.abort()

    def send(self, name: str, data: bytes) -> None:
        if not isinstance(address := self.addresses.get(name), tuple):
            self._warn(name, f"its address is {address!r}, not (host, port)")
        elif self._server.is_serving():
            link = self._links.get(address)
            if link is None or link.is_closed:
                link = self._links[address] = Connection(self)
                link.task = self._loop.create_task(self._connect(link, address))
            link.write(len(data).to_bytes(4) + data)

    async def _connect(self, link: "Connection", address: Address) -> None:
        try:
            async with asyncio.timeout(2):
                await self._loop.create_connection(lambda: link, *address, ssl=self._tls)
            self._errors.pop(address, None)
        except OSError as error:
            self._warn(address, repr(error))
            await asyncio.sleep(0.05)  # before the next attempt
            link.abort()

    def _warn(self, peer: Address | str, cause: str) -> None:
        if self._errors.get(peer) != cause:
            self._errors[peer] = cause
            log.warning("cannot connect to %s: %s", peer, cause)


class Connection(asyncio.Protocol):
    """One direction of a link."""

    def __init__(self, owner: Transport) -> None:
        self.task: asyncio.Task[None] | None = None
        self.is_closed = False
        self._owner = owner
        self._stream: asyncio.Transport | None = None
        self._unsent, self._received = bytearray(), bytearray()

    def connection_made(self, transport: Any) -> None:
        self._stream, tcp = transport, transport.get_extra_info("socket")
        self._owner.connections.add(self)
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name in TCP_OPTIONS.keys() & vars(socket).keys():
            tcp.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), TCP_OPTIONS[name])
        transport.write(bytes(self._unsent))
        self._unsent.clear()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        self.is_closed = True
        self._owner.connections.discard(self)

    def write(self, frame: bytes) -> None:
        if self._stream is None:  # Losing a vote here would cost an election timeout.
            if len(self._unsent) < BUFFER_MAX:
                self._unsent += frame
        elif not self._stream.is_closing() and self._stream.get_write_buffer_size() < BUFFER_MAX:
            self._stream.write(frame)

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= 4:
            end = 4 + int.from_bytes(received[:4])
            if end > MESSAGE_MAX:
                log.warning("closing a connection: %a is TLS or another protocol", received[:4])
                self.abort()
            if self.is_closed or len(received) < end:
                return
            self._owner.on_message(bytes(received[4:end]))
            del received[:end]

    def abort(self) -> None:
        self.is_closed = True
        if self._stream is not None:
            self._stream.abort()
        elif self.task is not None:
            self.task.cancel()
