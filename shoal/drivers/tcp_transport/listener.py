"""The side of a connection that accepts it, and receives messages."""

from __future__ import annotations

import asyncio
import errno
import socket
from typing import Final

from memberlist import Address
from shoal.base.net.addresses import format_address
from shoal.base.net.listeners import Acceptor
from shoal.base.net.sockets import UNAVAILABLE, tcp_listeners
from shoal.drivers.call_transport.framing import MARKER, MalformedBody, Reassembler
from shoal.drivers.resolver import Resolver
from shoal.drivers.shared import local_address
from shoal.drivers.tcp_transport.connection import SILENCE_MAX, Connection, Endpoint
from shoal.drivers.tcp_transport.frames import (
    BODY,
    PING,
    PONG,
    REFUSAL,
    Greeting,
    ProtocolError,
    frame,
)
from shoal.drivers.transports import Server

# The limits of the connections. Beyond each, the oldest is closed.
_HANDSHAKES_MAX: Final = 128
_PER_PEER_MAX: Final = 2  # After a crash, the previous connection may still seem open.
_UNKNOWN_MAX: Final = 16  # from all names that are not in `addresses`

#: The connections that may wait in the kernel. One turn of the loop accepts them all.
_BACKLOG: Final = 100
#: Debian and Ubuntu map the host's own name to this address.
_OWN_NAME: Final = "127.0.1.1"

#: The bytes that may wait for a peer that does not read its pongs.
_UNSENT_MAX: Final = 1 << 16
_PONG: Final = frame(PONG)


class Listener:
    """Accepts connections, and passes their messages to `server`.

    Attributes:
        address: The first bound address.
    """

    def __init__(self, endpoint: Endpoint, server: Server, reassembler: Reassembler) -> None:
        self.endpoint = endpoint
        self.server = server
        self.reassembler = reassembler
        self.address: Address | None = None
        self._acceptors: list[Acceptor] = []
        # Each connection is in the group whose limit applies to it, oldest first.
        self._groups: dict[object, list[Inbound]] = {}
        self._group_of: dict[Inbound, object] = {}

    async def open(self, address: Address, resolver: Resolver) -> None:
        """Listen on each address of the host that this machine has, or raise `OSError`."""
        found = await resolver.resolve(address) if address[0] else [address]
        advice = f"pass `listen=('0.0.0.0', {address[1]})`"
        try:
            listeners = tcp_listeners(
                each
                for host, port in found
                # This does not block: `host` is an IP address, or empty for both IP versions.
                for each in socket.getaddrinfo(
                    host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
                )
            )
        except OSError as error:
            if error.errno not in UNAVAILABLE:
                raise
            raise OSError(
                errno.EADDRNOTAVAIL,
                f"cannot listen on {format_address(address)}: {error.strerror}; if the peers reach"
                f" this server through NAT, {advice}",
            ) from None
        bound = [local_address(each) for each in listeners]
        self._acceptors = [  # first, in case the start is cancelled
            Acceptor(each, lambda: Inbound(self), self._warn, batch=_BACKLOG, for_peers=True)
            for each in listeners
        ]
        for acceptor in self._acceptors:
            await acceptor.start(_BACKLOG)
        self.address = bound[0]
        if address[0] != _OWN_NAME and all(host == _OWN_NAME for host, _ in bound):
            text = f"{address[0]!r} resolves to {_OWN_NAME}, which no other host reaches: {advice}"
            self.endpoint.warn(self.endpoint.name, Listener, text)

    def _warn(self, text: str) -> None:
        self.endpoint.warn(self.endpoint.name, Acceptor, text)

    def add(self, connection: Inbound, name: str | None) -> None:
        """Count a connection as a handshake or, after its greeting, as one of the peer `name`."""
        key: object
        if name is None:
            key, limit, what = None, _HANDSHAKES_MAX, "handshakes are incomplete"
        elif name in self.endpoint.addresses:
            key, limit, what = name, _PER_PEER_MAX, "connections use this name"
        else:
            key, limit, what = ..., _UNKNOWN_MAX, "connections use names that `addresses` lacks"
        self.remove(connection)
        self._group_of[connection] = key
        (group := self._groups.setdefault(key, [])).append(connection)
        if len(group) > limit:
            group[0].fail(f"more than {limit} {what}")

    def remove(self, connection: Inbound) -> None:
        if connection in self._group_of:
            key = self._group_of.pop(connection)
            self._groups[key].remove(connection)
            if not self._groups[key]:
                del self._groups[key]

    def tick(self) -> None:
        endpoint = self.endpoint
        self.reassembler.expire(endpoint.loop.time() - 4 * SILENCE_MAX * endpoint.election_timeout)
        for connection in list(self._group_of):
            connection.tick()

    async def close(self) -> None:
        acceptors, self._acceptors = self._acceptors, []
        for acceptor in acceptors:
            acceptor.close()
        for connection in list(self._group_of):
            connection.close()
        for acceptor in acceptors:
            await acceptor.wait_closed()  # These connections close themselves.

    @property
    def is_open(self) -> bool:
        return bool(self._acceptors)


class Inbound(Connection):
    """A connection that a peer, or a stranger, has opened."""

    _ACCEPTS = True

    def __init__(self, listener: Listener) -> None:
        super().__init__(listener.endpoint)
        self._listener = listener
        self._address: Address = ("?", 0)  # A connection that was reset has none.
        self._name = ""
        self._may_greet = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._address = (transport.get_extra_info("peername") or self._address)[:2]
        self.is_closed = not self._listener.is_open
        self._listener.add(self, None)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        self.close()

    def _on_open(self) -> None:
        self._may_greet = True

    def _greet(self) -> None:
        self._may_greet = False
        self._write(Greeting(self._endpoint.name, "").encode())

    def _on_greeting(self, greeting: Greeting) -> None:
        self._name = greeting.sender
        if greeting.receiver != self._endpoint.name:
            raise ProtocolError("it expects another server here", repr(greeting.receiver))
        self._greet()
        self.is_ready = True
        self._listener.add(self, self._name)

    def _on_frames(self, frames: list[tuple[int, bytes]]) -> None:
        pings = 0
        for kind, data in frames:
            if kind == PING:
                pings += 1
            elif kind != BODY:
                raise ProtocolError("it sent an unexpected frame", f"kind {kind}")
            elif data[:1] != MARKER:
                self._deliver(data)
            else:
                self._unpack(data)
        if pings:
            if self._unsent() > _UNSENT_MAX:
                raise ProtocolError("it does not read the responses to its pings")
            self._write(_PONG * pings)

    def _unpack(self, body: bytes) -> None:
        now = self._endpoint.loop.time()
        try:
            for message in self._listener.reassembler.receive(body, now, self._name):
                self._deliver(message)
        except MalformedBody as error:
            raise ProtocolError("a body was rejected", str(error)) from None

    def _deliver(self, message: bytes) -> None:
        try:
            self._listener.server.receive(message)
        except Exception as error:  # noqa: BLE001 - logged
            text = f"dropped a message from {self._peer()}: `receive` raised {error!r}"
            self._endpoint.warn(self._name, type(error), text, error)

    def _refuse(self, error: ProtocolError) -> None:
        """Tell the peer why; before that is possible, tell it this server's version and name."""
        if self.is_ready:
            self._write(frame(REFUSAL, ": ".join(error.args).encode()))
        elif self._may_greet and (self._name or self._greeting):
            self._greet()
        super()._refuse(error)

    def _on_silence(self) -> None:
        if self._has_received:
            super()._on_silence()
        self.close()

    def _peer(self) -> str:
        address = format_address(self._address)
        return f"{self._name!r} at {address}" if self._name else address

    def _warn(self, cause: str, text: str) -> None:
        text = f"closed a connection from {self._peer()}: {text}"
        self._endpoint.warn(self._name or self._address[0], (Inbound, cause), text)

    def close(self) -> None:
        super().close()
        self._listener.remove(self)
