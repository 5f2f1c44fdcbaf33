"""Connects to a server directly, or else through a tunnel from one of the addresses in a URL."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from memberlist.node import Address
from shoal.base.net.sockets import tcp_socket
from shoal.runtime.net.race import STAGGER, AllFailed, addresses_of, race
from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.wire.connection import CONNECT_TIMEOUT
from shoal.runtime.node.wire.tunnel import ACCEPTED, encode_tunnel_request


class Gateways:
    """The routes from one client to the servers.

    Args:
        addresses: The addresses in the URL.
        verify: Raises `OSError` unless the address that a server advertises leads to that server.

    Attributes:
        latest: The address from the URL that responded most recently. It is tried first.
    """

    def __init__(
        self, addresses: Sequence[Address], verify: Callable[[ServerInfo], Awaitable[None]]
    ) -> None:
        self._verify = verify
        self.latest: Address | None = None
        self._addresses = addresses
        # A server that has been reached directly needs no tunnel, which would delay a failover.
        self._direct: set[Address] = set()

    async def dial(self, known: ServerInfo) -> socket.socket:
        """Return a socket that is connected to a server's store port.

        Raises:
            OSError: No route works. The error is that of the server's own address.
        """
        if known.address in self._direct:
            return await _connect(known.address)
        gateways = dict.fromkeys(filter(None, (self.latest, *self._addresses)))
        request = encode_tunnel_request(known.server.id)
        attempts = [partial(self._tunnel, gateway, request) for gateway in gateways]
        # If other servers need no tunnel, this one is probably busy, and tunnels add to its load.
        stagger = CONNECT_TIMEOUT / 2 if self._direct else STAGGER
        try:
            return await race([partial(self._reach, known), *attempts], OSError, _close, stagger)
        except AllFailed as failed:
            raise failed.errors[0] from None

    async def _reach(self, known: ServerInfo) -> socket.socket:
        await self._verify(known)
        connected = await _connect(known.address)
        self._direct.add(known.address)
        return connected

    async def _tunnel(self, gateway: Address, request: bytes) -> socket.socket:
        attempts = [partial(_connect, each, request) for each in await addresses_of(gateway)]
        return await race(attempts, OSError, _close)


async def _connect(address: Address, tunnel_request: bytes = b"") -> socket.socket:
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    connected = tcp_socket(family)
    try:
        connected.setblocking(False)
        await loop.sock_connect(connected, address)
        if tunnel_request:
            await loop.sock_sendall(connected, tunnel_request)
            if await loop.sock_recv(connected, 1) != ACCEPTED:
                raise ConnectionError("the member opened no tunnel")  # noqa: TRY301
    except BaseException:
        connected.close()
        raise
    return connected


def _close(connected: socket.socket) -> None:
    connected.close()
