"""Outbound connections to the other servers, for Raft messages.

An entry is never split, and can occupy a slow connection for longer than an election timeout. A
server that was sent a large message therefore gets its heartbeats on a second connection.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from typing import Final

from memberlist import Address, NodeState
from raft.messages import Heartbeat, HeartbeatResponse, Message
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.base.net.tls import TlsStream
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.server.tls_policy import TlsPolicy
from shoal.runtime.node.wire.connection import (
    BACKLOG_MAX,
    CONNECT_TIMEOUT,
    EARLY_MAX,
    HANDSHAKE_TIMEOUT,
    RECONNECT,
    FramedConnection,
)
from shoal.runtime.node.wire.framing import FrameParser, WireError
from shoal.runtime.node.wire.messages import Hello, encode_hello

#: Seconds for which a server's store port must be unreachable before a warning is logged. This time
#: is long enough for gossip to suspect a crashed server. No warning is logged for a suspected
#: server.
UNREACHED: Final = 5.0

#: A message of this many bytes counts as large.
LARGE: Final = 16 << 10


class PeerConnection(FramedConnection):
    """An outbound Raft connection to one server. Messages that can't be sent are dropped.

    Args:
        greeting: The encoded handshake frame.
        find: A function that returns the server's address, or None if the address is unknown.
        on_lost: Called when the connection breaks or is closed. Not called once `end` has closed
            the connection permanently.
        encrypt: Returns the TLS stream for the next connection, or None for plaintext.
        on_failed: Called when the server could not be reached. The arguments are the server's
            address, the number of seconds for which the server has been unreachable, and the
            reason.

    Attributes:
        dropped: The number of frames that could not be sent.
    """

    def __init__(
        self,
        greeting: bytes,
        find: Callable[[], Address | None],
        on_lost: Callable[[], None],
        encrypt: Callable[[], TlsStream | None] = lambda: None,
        on_failed: Callable[[Address, float, str], None] = lambda *_: None,
    ) -> None:
        super().__init__()
        self._greeting = greeting
        self._find = find
        self._on_lost = on_lost
        self._encrypt = encrypt
        self._on_failed = on_failed
        self._failing_since: float | None = None
        self._loop = asyncio.get_running_loop()
        self._attempt: asyncio.Task[None] | None = None
        self._address: Address | None = None
        self._next_at = 0.0
        # A future that completes when the current attempt succeeds or its connection is lost.
        self._begun: asyncio.Future[None] = self._loop.create_future()
        # Frames queued while connecting, such as the first vote request.
        self._early: list[bytes] = []
        self.dropped = 0

    @property
    def is_ready(self) -> bool:
        """Whether `send` writes to an established connection."""
        return self.transport is not None and self._attempt is None

    def send(self, frames: list[bytes]) -> None:
        """Send frames in a single write, connecting first if needed."""
        transport = self.transport
        if transport is None or self._attempt is not None:
            self.connect()
            if self._attempt is not None and len(self._early) + len(frames) <= EARLY_MAX:
                self._early += frames
            else:
                self.dropped += len(frames)
        elif transport.get_write_buffer_size() > BACKLOG_MAX:
            self.dropped += len(frames)
        else:
            self.write(b"".join(frames) if len(frames) > 1 else frames[0])

    def check(self) -> None:
        """Close the connection if the peer's address has changed; the next `send` reconnects."""
        if self._find() not in (None, self._address):
            self.renew()

    def renew(self) -> None:
        """Close the connection; the next `send` reconnects without waiting `RECONNECT` seconds."""
        self._give_up()
        self._next_at = 0.0
        self.close()

    def end(self) -> None:
        """Close the connection permanently."""
        self._on_lost = lambda: None
        self._find = lambda: None
        self._give_up()
        self.close()

    def _give_up(self) -> None:
        """Cancel the current connection attempt, and drop the frames that were queued for it.

        The cleanup cannot be left to the attempt's task, because a task that is cancelled before it
        starts runs no `finally` block.
        """
        attempt, self._attempt = self._attempt, None
        if attempt is not None:
            attempt.cancel()
            self._drop_early()

    def _drop_early(self) -> None:
        self.dropped += len(self._early)
        self._early.clear()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the TLS handshake, or call `ready` if TLS is not used (called by asyncio)."""
        super().connection_made(transport)
        self.begin()

    def ready(self) -> None:
        """Send the handshake frame and the queued frames."""
        self.write(b"".join((self._greeting, *self._early)))
        self._early.clear()
        self._attempt = self._failing_since = None
        if not self._begun.done():
            self._begun.set_result(None)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's API
        """Clear the transport, and call the `on_lost` callback (asyncio calls this method)."""
        self.transport = None
        if not self._begun.done():
            self._begun.set_result(None)
        self._on_lost()

    def received(self, body: bytes) -> None:  # noqa: ARG002 - any frame is an error
        """Raise `WireError`, because the peer must not send frames on this send-only connection."""
        raise WireError("a server sent a frame on a send-only connection")

    def pause_writing(self) -> None:
        """Do nothing; `send` handles a full write buffer itself, by dropping messages."""

    def connect(self) -> None:
        """Start to connect, unless an attempt is running or was too recent."""
        address = self._find()
        if self._attempt is None and address is not None and self._loop.time() >= self._next_at:
            self._next_at = self._loop.time() + RECONNECT
            self._attempt = self._loop.create_task(self._open(address))

    async def _open(self, address: Address) -> None:
        self._parser = FrameParser()
        self._address = address
        self._begun = self._loop.create_future()
        if self._failing_since is None:
            self._failing_since = self._loop.time()
        since = self._failing_since
        try:
            self.session = self._encrypt()
            async with timeouts.timeout(CONNECT_TIMEOUT):
                await self._loop.create_connection(lambda: self, *address)
            async with timeouts.timeout(HANDSHAKE_TIMEOUT):  # it may wait behind many clients
                await self._begun
        except OSError as error:
            self.close()  # the next message tries again
            reason = os.strerror(error.errno) if error.errno else str(error) or "no answer"
            self._on_failed(address, self._loop.time() - since, reason)
        finally:
            if self._attempt is asyncio.current_task():  # otherwise a newer attempt has started
                self._attempt = None
                self._drop_early()


class PeerConnections:
    """The outbound Raft connections from this server to all other servers.

    Args:
        machine: The node's state machine, which tracks the servers.
        security: Decides which connections are encrypted.
        logger: The logger for warnings about unreachable servers.
        on_lost: Called with the ID of a server whose connection broke or was reset.
    """

    def __init__(
        self,
        machine: NodeMachine,
        security: TlsPolicy,
        logger: logging.Logger,
        on_lost: Callable[[str], None],
    ) -> None:
        self._machine = machine
        self._security = security
        self._logger = logger
        self._on_lost = on_lost
        self._links: dict[str, PeerConnection] = {}
        self._heartbeat_links: dict[str, PeerConnection] = {}
        self.outgoing: dict[PeerConnection, list[bytes]] = {}  # until `flush`
        self._alive: set[str] = set()  # the servers that gossip considers alive
        self._unreached: set[Address] = set()  # the addresses already logged

    @property
    def links(self) -> list[tuple[str, PeerConnection]]:
        """Every connection, with the ID of its server."""
        return [*self._links.items(), *self._heartbeat_links.items()]

    def queue(self, message: Message, data: bytes) -> None:
        """Queue `data`, the frame of `message`, until `flush`."""
        server = message.to
        link = self._links.get(server)
        if link is None:
            link = self._links[server] = self._make(server)
        if server in self._heartbeat_links:
            if type(message) is Heartbeat or type(message) is HeartbeatResponse:
                if (second := self._heartbeat_links[server]).is_ready:
                    link = second
                else:
                    second.connect()
        elif len(data) >= LARGE:
            self._heartbeat_links[server] = second = self._make(server)
            second.connect()
        self.outgoing.setdefault(link, []).append(data)

    def flush(self) -> None:
        """Send the queued messages; connect first if needed."""
        for link, frames in self.outgoing.items():
            link.send(frames)
        self.outgoing.clear()

    def end(self) -> None:
        """Close all connections permanently."""
        for _, link in self.links:
            link.end()

    def servers_changed(self) -> None:
        """Close the connection to each server that has a new address or has just become alive.

        The next message to such a server reconnects without delay.
        """
        servers = self._machine.servers
        alive = {id_ for id_, known in servers.items() if known.is_alive}
        found, self._alive = alive - self._alive, alive
        for id_, link in self.links:
            if id_ in found:
                link.renew()
            else:
                link.check()

    def _make(self, server: str) -> PeerConnection:
        assert self._machine.store is not None
        greeting = Hello("server", self._machine.store.raft.id, self._machine.cluster)
        return PeerConnection(
            encode_hello(greeting),
            lambda: self._find(server),
            lambda: self._on_lost(server),
            self._security.connecting,
            lambda *failure: self._tell_unreached(server, *failure),
        )

    def _find(self, server: str) -> Address | None:
        known = self._machine.servers.get(server)
        return None if known is None else known.address

    def _tell_unreached(self, server: str, at: Address, seconds: float, reason: str) -> None:
        """Warn once that a server is alive in gossip, but that its Raft TCP port is unreachable."""
        known = self._machine.servers.get(server)
        member = None if known is None else self._machine.membership.member(known.name)
        if known is None or member is None or member.state is not NodeState.ALIVE:
            return  # the server is down, or suspected to be
        if seconds < UNREACHED or at in self._unreached:
            return
        self._unreached.add(at)
        text = (
            "%s: gossip reaches %s, but its store can't be reached at %s: %s. "
            "If that server is running, open the port in the firewall or advertise a reachable port"
        )
        self._logger.warning(text, self._machine.name, known.name, format_address(at), reason)
