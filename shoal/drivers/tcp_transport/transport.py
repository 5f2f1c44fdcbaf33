"""`TcpTransport`: the arguments, the start and end, and the choice of a link."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from ssl import SSLContext

from memberlist import Address, Keyring
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.base.net.certificates import Files
from shoal.drivers.call_transport.framing import Reassembler
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.resolver import Resolver
from shoal.drivers.tcp_transport.connection import Endpoint
from shoal.drivers.tcp_transport.link import Link
from shoal.drivers.tcp_transport.listener import Listener
from shoal.drivers.tcp_transport.security import Security
from shoal.drivers.transports import (
    ALREADY_RUNNING,
    NOT_RUNNING,
    Server,
    config_of,
    finish,
    reassembly_bytes_max,
)


class TcpTransport:
    """Carries the messages of a `RaftDriver` or `GroupsDriver` over TCP, with mutual TLS.

    It connects to a peer at the first message, and again after a failure or five silent election
    timeouts. It splits large messages, and sends heartbeats first. Each peer has a queue of 32 MiB.
    Failures are logged to `shoal.raft`, once a minute for each peer and cause. A `RaftDriver` that
    knows a leader stays connected to every voter, so a blocked link shows before an election.

    Raft trusts every message, so exactly one of `keyring`, `tls` and `plaintext` is required.

    Examples:
        >>> import asyncio, os, kvstore as kv
        >>> from memberlist import Keyring
        >>> from raft.statemachine import MemoryStorage
        >>> from shoal.drivers import RaftDriver
        >>> key = os.urandom(32)  # the same on every server
        >>> transport = TcpTransport({"a": ("127.0.0.1", 0)}, keyring=Keyring([key]))
        >>> async def main():
        ...     log = MemoryStorage()
        ...     server = RaftDriver(kv.Replica(), "a", log, send=transport.send, initial=["a"])
        ...     async with transport.run(server), server:
        ...         await server.ready()
        ...         return server.leader
        >>> asyncio.run(main())
        'a'

    Args:
        addresses: Each server's `(host, port)`, by name. You may update the mapping in place. A
            host name is resolved for each connection.
        keyring: The cluster's keys, from which each server derives its certificates for TLS 1.3.
            Gossip may use the same keyring. Removing a key closes the connections that trusted it.
        tls: Three PEM files: a CA's certificate, this server's certificate, and its private key.
            The CA may be an intermediate one, and the certificate must allow both `serverAuth` and
            `clientAuth`. New connections use replaced files. Alternatively, an `ssl.SSLContext`
            with `PROTOCOL_TLS` and `CERT_REQUIRED`. **Every certificate of the CA is trusted,
            whatever its name, so give the cluster a CA of its own.**
        plaintext: Use no TLS. Anyone who reaches the port can then read and replace the data.
        listen: The address to bind, such as `("0.0.0.0", 7000)`; by default the server's own entry
            in `addresses`.

    Raises:
        ValueError: An address is not `(host, port)`, or the security arguments are unusable.
    """

    def __init__(
        self,
        addresses: Mapping[str, Address],
        *,
        keyring: Keyring | None = None,
        tls: Files | SSLContext | None = None,
        plaintext: bool = False,
        listen: Address | None = None,
    ) -> None:
        if not isinstance(addresses, Mapping):
            kind = type(addresses).__name__
            raise TypeError(f"addresses must be a dict from names to (host, port), not {kind}")
        for name, address in addresses.items():
            if not isinstance(name, str):
                raise TypeError(f"a name in `addresses` must be a string, not {name!r}")
            _check_address(address, f"the address of {name!r}")
        self._addresses = addresses
        self._listen = None if listen is None else _check_address(listen, "listen")
        self._security = Security(keyring, tls, plaintext=plaintext)
        self._resolver = Resolver()
        self._links: dict[str, Link] = {}
        self._listener: Listener | None = None

    def __repr__(self) -> str:
        listener, state = self._listener, "not running"
        if listener is not None and listener.address is not None:
            peers = sorted(name for name, link in self._links.copy().items() if link.is_ready)
            address = format_address(listener.address)
            state = f"{listener.endpoint.name!r} on {address}, connected to {peers}"
        return f"<TcpTransport with {self._security.mode}: {state}>"

    @asynccontextmanager
    async def run(self, server: Server) -> AsyncIterator[None]:
        """Carry the messages of `server`: `async with transport.run(server), server`.

        Leaving the block stops the server if it still runs, and sends its last messages for up to
        an election timeout.

        Raises:
            OSError: The address can't be bound.
            ValueError: `addresses` lacks the server's name, and `listen` was not given.
        """
        config = config_of(server)
        if self._listener is not None:
            raise RuntimeError(ALREADY_RUNNING)
        address = self._listen or self._own_address(server.name)
        endpoint = Endpoint(server.name, self._addresses, self._security, config.election_timeout)
        reassembler = Reassembler(reassembly_bytes_max(config))
        listener = self._listener = Listener(endpoint, server, reassembler)
        self._tick(listener)
        try:
            await listener.open(address, self._resolver)
            try:
                with server._expiries.include(self._security.expiries):  # noqa: SLF001
                    yield
            finally:
                with timeouts.shield_from_anyio():
                    await finish(server, self._flush)
        finally:
            with timeouts.shield_from_anyio():
                await self._close(listener)

    def send(self, name: str, data: bytes) -> None:
        """Send or queue a message for a server. Pass this method to the driver as `send`."""
        link, address = self._links.get(name), self._addresses.get(name)
        if link is None or link.is_closed or link.address != address:
            link = self._replace_link(name, address)
        if link is not None:
            link.send(data)

    def _own_address(self, name: str) -> Address:
        if (address := self._addresses.get(name)) is None:
            raise ValueError(f"`addresses` lacks this server, {name!r}: add it, or pass `listen`")
        return _check_address(address, f"the address of {name!r}")

    def _replace_link(self, name: str, address: Address | None) -> Link | None:
        if self._listener is None:
            raise RuntimeError(NOT_RUNNING)
        endpoint = self._listener.endpoint
        if (previous := self._links.pop(name, None)) is not None:
            previous.close()
            if previous.address != address:
                previous = None
        if address is None:
            endpoint.warn(name, KeyError, f"cannot send to {name!r}: it is not in `addresses`")
            return None
        _check_address(address, f"the address of {name!r}")
        link = self._links[name] = Link(endpoint, name, address, self._resolver, previous)
        return link

    def _tick(self, listener: Listener) -> None:
        endpoint = listener.endpoint
        self._timer = endpoint.loop.call_later(endpoint.election_timeout, self._tick, listener)
        listener.tick()
        for name, link in list(self._links.items()):
            if link.address != self._addresses.get(name):
                self._links.pop(name).close()
            elif not link.is_closed:
                link.tick()
        # Followers exchange no messages, so only an election would show that their link fails.
        if isinstance(server := listener.server, RaftDriver) and server.leader is not None:
            for name in server.status().voters:
                if name != server.name and (name not in self._links or self._links[name].is_closed):
                    try:
                        self._replace_link(name, self._addresses.get(name))
                    except ValueError as error:  # The mapping has changed since the constructor.
                        endpoint.warn(name, ValueError, f"cannot send to {name!r}: {error}")

    def _flush(self) -> bool:
        return sum(link.flush() for link in self._links.values()) > 0

    async def _close(self, listener: Listener) -> None:
        self._listener = None
        self._timer.cancel()
        links, self._links = self._links.values(), {}
        for link in links:
            link.close()
        await listener.close()
        await asyncio.gather(*(link.task for link in links), return_exceptions=True)
        await asyncio.sleep(0)  # The event loop closes the sockets in its next turn.


def _check_address(address: object, what: str) -> Address:
    match address:
        case [str(host), int(port)] if 0 <= port < 65536 and _is_host(host):
            return host, port
    raise ValueError(f"{what} must be (host, port), such as ('10.0.0.1', 7000), not {address!r}")


def _is_host(host: str) -> bool:
    """Reject a URL, a host with a port, and an IPv6 address in brackets."""
    return host.count(":") != 1 and not any(each in host for each in "/[ \0")
