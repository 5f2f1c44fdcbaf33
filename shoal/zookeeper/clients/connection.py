"""One client's connection: its handshake, and its requests in order.

Write requests that arrive together become one entry of the log.

Source: ZooKeeper NIOServerCnxn.java, ZooKeeperServer.java (processConnectRequest, processPacket).
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from kvstore.dialects.zookeeper.values import Code, WatchedEvent, ZookeeperError
from shoal.errors import ShoalError
from shoal.net.addresses import format_address
from shoal.zookeeper.clients.audit import audit
from shoal.zookeeper.clients.authentication import Authentication
from shoal.zookeeper.clients.sessions import Grant, Sessions
from shoal.zookeeper.clients.traffic import Traffic, total
from shoal.zookeeper.settings import Settings
from shoal.zookeeper.state.access import Identities
from shoal.zookeeper.state.reads import READS, Asker
from shoal.zookeeper.wire.jute import JuteError, Reader, pack_buffer, pack_int, pack_text
from shoal.zookeeper.wire.requests import CHANGES, NODE_READS, Op

#: Seconds in which a client has to complete its handshake.
HANDSHAKE_TIMEOUT: Final = 10.0

#: The minimum timeout in seconds for committing a handshake in an ensemble. The timeout is half of
#: the requested session timeout if that is longer, which leaves the client time to try another
#: server.
COMMIT_TIMEOUT_MIN: Final = 2.0

#: Seconds to wait for this server to catch up with a client that has seen a later zxid.
CATCH_UP_TIMEOUT: Final = 1.0

#: Bytes of queued requests above which the server stops reading from the client.
QUEUED_SIZE_MAX: Final = 4 << 20

#: The maximum number of write requests in a batch, and the total size in bytes at which no further
#: request is added to the batch.
BATCH_MAX, BATCH_SIZE_MAX = 1000, 1 << 20

_HEAD: Final = struct.Struct(">ii")
_REPLY: Final = struct.Struct(">iqi")
_EVENT: Final = struct.Struct(">iqiii")
_CONNECTED: Final = 3
_AUTH_REQUIRED: Final = -124
_LOCAL: Final = frozenset({*READS, Op.PING, Op.AUTH})


class Connection(asyncio.Protocol):
    """The connection of a client, or of a four-letter command.

    Args:
        sessions: The sessions of this server.
        settings: The server's settings.
        answer_word: Returns the response to a four-letter command.

    Attributes:
        place: The client's address.
        traffic: The connection's traffic.
    """

    def __init__(
        self, sessions: Sessions, settings: Settings, answer_word: Callable[[str], str]
    ) -> None:
        self._sessions = sessions
        self._settings = settings
        self._answer_word = answer_word
        self._transport: Any = None
        self._buffer = bytearray()
        self._needed = 0  # the size of the incomplete packet in the buffer
        self._queue: deque[bytes] = deque()
        self._queued_size = 0
        self._work: asyncio.Task[None] | None = None
        self._grant = Grant(0, 0, 0)
        self._is_leaving = False
        self._client: Asker | None = None
        self._has_room = asyncio.Event()  # whether the client reads its responses
        self._has_room.set()
        self.place = ""
        self.traffic = Traffic()

    @property
    def identities(self) -> Identities:
        """The client's identities."""
        return self._authentication.identities

    @property
    def timeout(self) -> int:
        """The timeout of the client's session, in milliseconds."""
        return self._grant.timeout

    # --- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept the socket, unless a connection limit is reached."""
        self._transport = transport
        sessions, settings, info = self._sessions, self._settings, transport.get_extra_info
        host, port = (info("peername") or ("::", 0))[:2]  # None if the client has already gone
        self._host = host = host.removeprefix("::ffff:")
        self._port = info("sockname")[1]
        self.place = format_address((host, port))
        sessions.hosts[host] += 1
        sessions.ports[self._port] += 1
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_TIMEOUT, self.close)
        self._authentication = Authentication(settings.security, host, info("ssl_object"))
        if settings.keepalive:
            info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if 0 < settings.per_host < sessions.hosts[host]:
            self._reject(
                "too many connections from this host", f"maxClientCnxns={settings.per_host}"
            )
        elif 0 < settings.per_port < sessions.ports[self._port]:
            self._reject("too many connections", f"maxCnxns={settings.per_port}")

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """Unregister the connection; its session remains open until the session timeout."""
        sessions, session = self._sessions, self._grant.session
        sessions.ports[self._port] -= 1
        sessions.hosts[self._host] -= 1
        if not sessions.hosts[self._host]:
            del sessions.hosts[self._host]
        self._deadline.cancel()
        if self._work is not None:
            self._work.cancel()
        sessions.queued -= len(self._queue)
        self._queue.clear()
        self.traffic.end()
        sessions.past = total((sessions.past, self.traffic))
        if sessions.clients.get(session) is self:
            del sessions.clients[session]
            sessions.copy.zookeeper.watches.forget(session)

    def pause_writing(self) -> None:
        """Stop processing requests, because the client is not reading its responses."""
        self._has_room.clear()

    def resume_writing(self) -> None:
        """Resume processing requests."""
        self._has_room.set()

    def close(self) -> None:
        """Close the connection after flushing its output.

        The call does nothing while a `closeSession` request is in progress, so that the client
        still receives the response.
        """
        if not self._is_leaving:
            self._transport.close()

    def _reject(self, kind: str, detail: str) -> None:
        self._sessions.log_rejection(self, kind, detail)
        self.close()

    def data_received(self, data: bytes) -> None:
        """Handle bytes from the client."""
        if self._buffer:
            self._buffer += data
            if len(self._buffer) < self._needed:
                return
            data, self._buffer = bytes(self._buffer), bytearray()
        at, size, size_max = 0, 0, self._sessions.request_size_max
        while len(data) - at >= 4 and not self._transport.is_closing():
            size = int.from_bytes(data[at : at + 4], "big", signed=True)
            if self._client is None and self._work is None and data[at : at + 4].isalpha():
                self._transport.write(self._answer_word(data[at : at + 4].decode()).encode())
                self.close()
                return
            if not 0 <= size <= size_max:
                self._reject("invalid request size", f"{size} bytes; jute.maxbuffer={size_max}")
                return
            if len(data) - at - 4 < size:
                break
            self._take(data[at + 4 : at + 4 + size])
            at, size = at + 4 + size, 0
        if at < len(data) and not self._transport.is_closing():
            self._buffer, self._needed = bytearray(data[at:]), 4 + size

    def _take(self, packet: bytes) -> None:
        """Handle one request.

        A request that the local replica can serve gets an immediate response if no earlier request
        is in progress and the socket is writable. Every other request is queued.
        """
        self.traffic.ask()
        client = self._client
        if client is not None:
            self._sessions.heard(self._grant.session)
            self.traffic.last_request = packet[: _HEAD.size]
            is_free = self._work is None and self._has_room.is_set()
            if is_free and len(packet) >= _HEAD.size and self._authentication.is_sufficient:
                xid, op = _HEAD.unpack_from(packet)
                if op in _LOCAL:
                    self._answer_locally(client, xid, op, packet)
                    return
        self._queue.append(packet)
        self._queued_size += len(packet)
        self._sessions.queued += 1
        if self._is_throttled:
            self._transport.pause_reading()
        if self._work is None:
            self._work = asyncio.create_task(self._work_off())

    @property
    def _is_throttled(self) -> bool:
        is_over_limit = 0 < self._settings.outstanding_max < self._sessions.queued
        return self._queued_size > QUEUED_SIZE_MAX or (is_over_limit and bool(self._queue))

    # --- requests in order

    async def _work_off(self) -> None:
        try:
            while self._queue and not self._transport.is_closing():
                await self._has_room.wait()
                if self._client is None:
                    await self._handshake(self._next())
                elif not await self._answer_next(self._client):
                    self.close()
        except (ShoalError, TimeoutError) as error:
            self._is_leaving = False
            self._reject("the ensemble did not respond", str(error) or "timeout")
        except (JuteError, struct.error) as error:
            self._reject("malformed request", str(error))
        finally:
            self._work = None

    def _next(self) -> bytes:
        packet = self._queue.popleft()
        self._queued_size -= len(packet)
        self._sessions.queued -= 1
        if not self._is_throttled:
            self._transport.resume_reading()
        return packet

    async def _answer_next(self, asker: Asker) -> bool:
        """Respond to the next queued request, or to the next batch of write requests.

        Return False if the connection must be closed.
        """
        xid, op = _HEAD.unpack_from(self._queue[0])
        self._sessions.heard(self._grant.session)  # a throttled client cannot ping
        if op != Op.AUTH and not self._authentication.is_sufficient:
            self._reply(xid, _AUTH_REQUIRED)
            self._reject("the client has not authenticated", "enforce.auth.enabled=true")
            return False
        if op in CHANGES:
            return await self._write()
        packet = self._next()
        if op == Op.CLOSE_SESSION:
            self._is_leaving = True
            await self._sessions.close(self._grant)
            self._reply(xid, 0)
            self._is_leaving = False
            return False
        if op == Op.SYNC:
            await self._sessions.node.catch_up()
            self._reply(xid, 0, pack_text(Reader(packet, _HEAD.size).text()))
            return True
        self._answer_locally(asker, xid, op, packet)
        if op not in _LOCAL:  # ZooKeeper closes the connection, too
            self._reject("unsupported request", "SASL" if op == Op.SASL else f"type {op}")
        return True

    async def _write(self) -> bool:
        """Run the next write requests in order; return whether the connection stays open."""
        xids: list[int] = []
        packets: list[tuple[int, bytes]] = []
        size = 0
        while self._queue and len(packets) < BATCH_MAX and size < BATCH_SIZE_MAX:
            xid, op = _HEAD.unpack_from(self._queue[0])
            if op not in CHANGES:
                break
            packet = self._next()
            xids.append(xid)
            packets.append((op, packet[_HEAD.size :]))
            size += len(packet)
        results = await self._sessions.write(self._grant, self.identities, packets)
        self._sessions.send_events()
        if self._settings.security.audits:
            for request, (code, _, response) in zip(packets, results, strict=True):
                audit(self._grant.session, self.identities, request, code, response)
        replies = [
            _framed(_REPLY.pack(xid, zxid, code) + response)
            for xid, (code, zxid, response) in zip(xids, results, strict=True)
        ]
        for _, zxid, _ in results:
            self.traffic.answer(zxid)
        self._transport.write(b"".join(replies))
        return results[-1][0] != Code.SESSION_MOVED

    def _answer_locally(self, asker: Asker, xid: int, op: int, packet: bytes) -> None:
        """Respond to a request from the local replica."""
        if op == Op.PING:
            self._reply(xid, 0)
            return
        if op == Op.AUTH:
            self._authenticate(xid, Reader(packet, _HEAD.size))
            return
        code, response = Code.OK, b""
        try:
            if op in READS:
                response = READS[op](asker, Reader(packet, _HEAD.size))
            else:
                code = Code.UNIMPLEMENTED
        except ZookeeperError as error:
            is_no_path = error.code == Code.BAD_ARGUMENTS and op in NODE_READS
            code = Code.NO_NODE if is_no_path else error.code
        except JuteError:
            code = Code.MARSHALLING_ERROR
        self._reply(xid, code, response)

    def _authenticate(self, xid: int, reader: Reader) -> None:
        try:
            _, scheme, credentials = reader.int(), reader.text(), reader.buffer() or b""
        except JuteError:
            scheme, credentials = "", b""
        if self._authentication.authenticate(scheme, credentials):
            self._reply(xid, 0)
        else:
            self._reply(xid, Code.AUTH_FAILED)
            self._reject("authentication failed", f"scheme {scheme[:40]}")

    # --- the session

    async def _handshake(self, packet: bytes) -> None:
        """Begin a session, or resume one."""
        reader = Reader(packet)
        reader.int()
        seen, timeout, session = reader.long(), reader.int(), reader.long()
        password = reader.buffer() or b""
        tail = b"" if reader.is_at_end else b"\0"  # since 3.4: whether the server is read-only
        sessions = self._sessions
        if not sessions.accepts_handshakes:
            self._reject("the server has no leader", "the client should try another server")
            return
        limit = max(COMMIT_TIMEOUT_MIN, timeout / 2000) if self._settings.members else None
        sessions.handshakes.add(self)
        try:
            if not await self._has_caught_up(seen):
                return
            async with asyncio.timeout(limit):
                if session:
                    grant = await sessions.attach(session, password)
                else:
                    grant, password = await sessions.open(timeout)
            await sessions.wait_for_upgrade()
        finally:
            sessions.handshakes.discard(self)
        if grant is None or grant.session not in sessions.copy.passwords:
            self._transport.write(_framed(bytes(16) + pack_buffer(bytes(16)) + tail))
            self.close()
        elif sessions.copy.has_moved(grant.session, grant.connected_at):
            self.close()
        else:
            self._begin(grant)
            head = struct.pack(">iiq", 0, grant.timeout, grant.session)
            self._transport.write(_framed(head + pack_buffer(password) + tail))

    async def _has_caught_up(self, zxid: int) -> bool:
        try:
            async with asyncio.timeout(CATCH_UP_TIMEOUT):
                await self._sessions.wait_for(zxid)
        except TimeoutError:
            detail = f"it has seen {zxid:#x}, and this server is at {self._sessions.zxid:#x}"
            self._reject("the client has seen a later zxid", detail)
            return False
        return True

    def _begin(self, grant: Grant) -> None:
        sessions, copy = self._sessions, self._sessions.copy
        former = sessions.clients.get(grant.session)
        self._grant = grant
        sessions.clients[grant.session] = self
        if former is not None:
            copy.zookeeper.watches.forget(grant.session)
            former.close()
        session = copy.zookeeper.session(grant.session)
        self._client = Asker(copy, session, self.identities, self.notify)
        sessions.heard(grant.session)
        self._deadline.cancel()
        self.traffic.answer(grant.connected_at)

    # --- responses

    def notify(self, event: WatchedEvent) -> None:
        """Send a watch event to the client."""
        head = _EVENT.pack(-1, -1, 0, event.type, _CONNECTED)
        self.traffic.sent += 1
        self._transport.write(_framed(head + pack_text(event.path)))

    def _reply(self, xid: int, code: int, response: bytes = b"") -> None:
        self._sessions.send_events()
        zxid = self._sessions.zxid
        self.traffic.answer(zxid)
        self._transport.write(_framed(_REPLY.pack(xid, zxid, code) + response))


def _framed(data: bytes) -> bytes:
    return pack_int(len(data)) + data
