"""Distributes the gossip encryption key among servers that use peer TLS.

etcd has no flag for such a key, so the servers generate one. In a new cluster, the initial member
whose name sorts first generates the key, after all other members have reported that they have no
key. Every other server polls its peers until a peer returns the key. Key requests use mutual TLS on
the port of `--listen-peer-urls`. Each server saves the key in a file in its data directory.

The response to a key request is one byte that contains the key's length, followed by the key. The
length is 0 if the peer has no key yet.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from memberlist import Address
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.base.net.certificates import Certificates, FileCertificates
from shoal.base.net.listeners import Acceptor, streams
from shoal.base.net.tls import HELLO, TlsStream
from shoal.drivers.asyncio_driver import Driver
from shoal.errors import CannotStart, describe_os_error
from shoal.runtime.serf.files import FileError, read_keyring, write_keyring
from shoal.runtime.servers.common.node import FrontendNode
from shoal.runtime.servers.etcd.settings import Settings

LOGGER = logging.getLogger("shoal.etcd")

#: The name of the file in the data directory that stores the gossip key.
NAME: Final = "gossip.key"

#: `SIZE` is the size in bytes of a generated gossip key. `SIZES` lists the key sizes that a peer
#: may report: 0 means that the peer has no key, and an operator may have installed a shorter key.
SIZE: Final = 32
SIZES: Final = (0, 16, 24, 32)

#: The timeout of one request for the gossip key, and the pause before all peers are queried again,
#: in seconds.
TIMEOUT, PAUSE = 2.0, 0.2


def known_key(directory: Path) -> bytes | None:
    """Return the gossip key saved in `directory`, or None if no key has been saved.

    Raises:
        CannotStart: The file is damaged or unreadable.
    """
    if not (directory / NAME).exists():
        return None
    try:
        return read_keyring(directory / NAME)[0]
    except FileError as error:
        raise CannotStart(
            f"{error}; delete the file to fetch the key from the other servers"
        ) from error


async def agree_on_key(settings: Settings, own: socket.socket) -> bytes:
    """Fetch the cluster's gossip key from a peer, or generate it; save and return the key.

    Args:
        settings: The server's settings.
        own: This server's listening socket, on which other servers request the key.
    """
    assert settings.peer_tls is not None
    certificates = FileCertificates(settings.peer_tls)
    others = {
        name: [url.address for url in urls]
        for name, urls in settings.initial_cluster.items()
        if name != settings.name
    }
    makes = settings.is_new and settings.name == min(settings.initial_cluster)
    tls = certificates.contexts()[0]
    async with Acceptor(own, streams(_have_none), LOGGER.warning, batch=8, for_peers=True, tls=tls):
        asking = _Asking(settings.name, certificates)
        while True:
            answers = await asyncio.gather(*map(asking.ask, others.values()))
            key = next(filter(None, answers), None)
            if key is None and makes and None not in answers:
                key = os.urandom(SIZE)
            if key is not None:
                break
            await asyncio.sleep(PAUSE)
    settings.data_dir.mkdir(parents=True, exist_ok=True)
    write_keyring(settings.data_dir / NAME, [key])
    return key


async def _have_none(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:  # noqa: ARG001
    """Respond to a request for the gossip encryption key: this server has no key yet."""
    writer.write(b"\0")
    writer.close()


class _Asking:
    """Fetches the gossip encryption key from peers, and logs each distinct failure only once."""

    def __init__(self, name: str, certificates: FileCertificates) -> None:
        self._name = name
        self._certificates = certificates
        self._reported: set[str] = set()

    async def ask(self, addresses: Sequence[Address]) -> bytes | None:
        """Request the gossip encryption key from a peer, trying each of `addresses` in turn.

        Return the key, or b"" if the peer has no key yet. Return None if every address fails.
        """
        for address in addresses:
            try:
                async with timeouts.timeout(TIMEOUT):
                    return await self._ask(address)
            except (OSError, EOFError) as error:  # includes `TimeoutError` and `SSLError`
                where = format_address(address)
                text = f"waiting for the gossip key from {where}: {describe_os_error(error)}"
                if text not in self._reported:
                    self._reported.add(text)
                    LOGGER.info("%s: %s", self._name, text)
        return None

    async def _ask(self, address: Address) -> bytes:
        context = self._certificates.contexts()[1]
        reader, writer = await asyncio.open_connection(*address, ssl=context)
        try:
            (size,) = await reader.readexactly(1)
            if size not in SIZES:
                raise OSError("the peer's response is not a valid key")
            return await reader.readexactly(size)
        finally:
            writer.transport.abort()


class KeyDriver(Driver[Any]):
    """The gossip I/O driver, which also serves peers' requests for the gossip encryption key.

    A key request begins with a TLS handshake, which distinguishes it from gossip messages.

    Attributes:
        certificates: The certificates for mutual TLS. If None, key requests are not accepted.
    """

    certificates: Certificates | None = None

    def __init__(self, machine: Any, address: Address, on_event: Callable[[Any], None]) -> None:
        super().__init__(machine, address, on_event)
        self._sessions: dict[int, TlsStream | None] = {}  # None for gossip

    def received(self, stream: int, data: bytes) -> None:
        """Process bytes received on the connection `stream`.

        The connection carries either gossip, or a request over TLS for the gossip encryption key.
        """
        if stream not in self._sessions:
            certificates = self.certificates if data[0] == HELLO else None
            self._sessions[stream] = None if certificates is None else certificates.accepting()
        session = self._sessions[stream]
        if session is None:
            super().received(stream, data)
            return
        was_ready = session.is_ready
        try:
            session.receive(data)
        except ssl.SSLError as error:
            if not was_ready:
                LOGGER.info("rejected a request for the gossip key: %s", error)
            self._write(stream, session.take(), eof=False)
            self._finish(stream)
            return
        if session.is_ready and not was_ready:
            key = self.machine.keys[0]
            session.send(bytes((len(key),)) + key)
        self._write(stream, session.take(), eof=False)

    async def _serve(
        self, stream: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            await super()._serve(stream, reader, writer)
        finally:
            self._sessions.pop(stream, None)


class KeyedNode(FrontendNode):
    """A node that sends its gossip encryption key to peers that request the key over mutual TLS."""

    driver_class = KeyDriver

    def on_listening(self, driver: Driver[Any]) -> None:
        """Let the driver accept requests for the key."""
        assert isinstance(driver, KeyDriver)
        driver.certificates = self.core.settings.tls
