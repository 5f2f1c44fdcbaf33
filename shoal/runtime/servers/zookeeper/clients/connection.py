"""Handles one client connection: performs the handshake, then processes requests in order.

Read and write requests normally need no asyncio task. A read request gets a task only if it must
wait for a pending write (see the `freshness` module). Consecutive write requests may be replicated
together, and any later request waits until the local replica has applied them. Responses and watch
events are buffered, so that one system call can send several of them. If a response makes the
buffer larger than `OUTPUT_SIZE_MAX` bytes, the buffer is sent immediately.

Source: ZooKeeper NIOServerCnxn.java, ZooKeeperServer.java (processConnectRequest, processPacket).
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from time import perf_counter
from typing import Any, Final

from kvstore.dialects.zookeeper.values import Code, WatchedEvent, ZookeeperError
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.errors import ShoalError
from shoal.runtime.net.turns import loop_turns
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.zookeeper.clients.audit import audit
from shoal.runtime.servers.zookeeper.clients.authentication import Authentication
from shoal.runtime.servers.zookeeper.clients.sessions import LOGGER, Sessions
from shoal.runtime.servers.zookeeper.clients.traffic import Traffic, total
from shoal.runtime.servers.zookeeper.clients.writes import (
    BATCH_MAX,
    BATCH_SIZE_MAX,
    Grant,
    Outcome,
    Write,
)
from shoal.runtime.servers.zookeeper.settings import Settings
from shoal.runtime.servers.zookeeper.state.access import Identities
from shoal.runtime.servers.zookeeper.state.reads import READS, Asker
from shoal.runtime.servers.zookeeper.wire.jute import JuteError, Reader, pack_buffer, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import CHANGES, NODE_READS, Op

#: Seconds in which a client has to complete its handshake.
HANDSHAKE_TIMEOUT: Final = 10.0

#: The minimum timeout in seconds for committing a handshake in an ensemble. If half of the
#: requested session timeout is longer, that value is used instead; the other half leaves the client
#: time to try another server.
COMMIT_TIMEOUT_MIN: Final = 2.0

#: Seconds to wait for this server to catch up with a client that has seen a later zxid.
CATCH_UP_TIMEOUT: Final = 1.0

#: Bytes of queued requests above which the server stops reading from the client.
QUEUED_SIZE_MAX: Final = 4 << 20

#: Bytes of buffered output above which the output is sent before the next request is processed.
OUTPUT_SIZE_MAX: Final = 64 << 10

_SIZE: Final = struct.Struct(">i")
_HEAD: Final = struct.Struct(">ii")
# These headers begin with the packet's size, which does not count that field.
_REPLY: Final = struct.Struct(">iiqi")
_EVENT: Final = struct.Struct(">iiqiii")
_REPLY_SIZE: Final = _REPLY.size - _SIZE.size
_EVENT_SIZE: Final = _EVENT.size - _SIZE.size
_SESSION_MOVED: Final = Code.SESSION_MOVED.value
_CONNECTED: Final = 3
_PING_XID: Final = -2
_PING: Final = _HEAD.pack(_PING_XID, Op.PING)
_AUTH_REQUIRED: Final = -124
_LOCAL: Final = frozenset({*READS, Op.PING, Op.AUTH})


class Connection(asyncio.Protocol):
    """A TCP connection that carries a client's session, or a single four-letter command.

    Args:
        sessions: The sessions of this server.
        settings: The server's settings.
        answer_word: Returns the response to a four-letter command.

    Attributes:
        place: The client's address.
        traffic: The connection's packet counts and latencies.
    """

    def __init__(
        self, sessions: Sessions, settings: Settings, answer_word: Callable[[str], str]
    ) -> None:
        self._sessions = sessions
        self._settings = settings
        self._answer_word = answer_word
        self._turns = loop_turns()
        self._awaits_turn = False
        self._transport: Any = None
        self._buffer = bytearray()
        self._needed = 0  # the size of the incomplete packet in the buffer
        self._queue: deque[bytes] = deque()
        self._queued_size = 0
        self._fresh_count = 0  # the requests at the front of the queue that need no further delay
        self._is_paused = False  # whether reading from the socket is paused
        self._output = bytearray()
        # The operation that the queued requests are waiting for.
        self._work: asyncio.Task[None] | Write | None = None
        self._xids: list[int] = []  # the IDs of the requests in the pending write
        self._grant = Grant(0, 0, 0)
        self._is_leaving = False
        self._client: Asker | None = None
        self._has_room = True  # whether the client reads its responses
        self.place = ""
        self.traffic = Traffic()

    @property
    def identities(self) -> Identities:
        """The `(scheme, ID)` pairs that identify the client in ACL checks."""
        return self._authentication.identities

    @property
    def timeout(self) -> int:
        """The timeout of the client's session, in milliseconds."""
        return self._grant.timeout

    # --- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the new connection; close it if `maxClientCnxns` or `maxCnxns` is exceeded."""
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
        """Unregister the connection, without closing its session."""
        sessions, session = self._sessions, self._grant.session
        sessions.ports[self._port] -= 1
        sessions.hosts[self._host] -= 1
        if not sessions.hosts[self._host]:
            del sessions.hosts[self._host]
        self._deadline.cancel()
        work, self._work = self._work, None
        if isinstance(work, Write):
            sessions.writes.cancel(work)
        elif work is not None:
            work.cancel()
        sessions.queued -= len(self._queue)
        self._queue.clear()
        self.traffic.end()
        sessions.past = total((sessions.past, self.traffic))
        if sessions.clients.get(session) is self:
            del sessions.clients[session]
            sessions.copy.zookeeper.watches.forget(session)

    def pause_writing(self) -> None:
        """Stop processing requests, because the client is not reading its responses."""
        self._has_room = False

    def resume_writing(self) -> None:
        """Resume processing requests."""
        self._has_room = True
        self._process_soon()

    def close(self) -> None:
        """Close the connection after flushing its output.

        The call does nothing while a `closeSession` request is in progress, so that the client
        still receives the response.
        """
        if not self._is_leaving:
            self._flush()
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
            (size,) = _SIZE.unpack_from(data, at)
            if not 0 <= size <= size_max:
                self._handle_invalid_size(data[at : at + 4], size)
                return
            if len(data) - at - 4 < size:
                break
            self._take(data[at + 4 : at + 4 + size])
            at, size = at + 4 + size, 0
        if at < len(data) and not self._transport.is_closing():
            self._buffer, self._needed = bytearray(data[at:]), 4 + size
        if self._queue:
            self._process()
        else:
            self._flush()

    def _handle_invalid_size(self, field: bytes, size: int) -> None:
        """Close the connection after receiving a packet size that is out of range.

        If the connection's first four bytes are a four-letter command, respond to the command
        first.
        """
        if self._client is None and self._work is None and not self._queue and field.isalpha():
            self._output += self._answer_word(field.decode()).encode()
            self.close()
        else:
            size_max = self._sessions.request_size_max
            self._reject("invalid request size", f"{size} bytes; jute.maxbuffer={size_max}")

    def _take(self, packet: bytes) -> None:
        """Handle one request.

        Only reads, pings and authentication requests can get an immediate response; all other
        requests are queued. Even a read, ping or authentication request is queued in any of these
        cases:

        - An earlier request is queued or in progress.
        - The socket is not writable.
        - The client has not completed a required authentication.
        - A read must wait for a pending write, a large deletion or its turn.
        """
        self.traffic.ask()
        client = self._client
        if client is not None:
            self._sessions.heard(self._grant.session)
            self.traffic.last_request = packet[: _HEAD.size]
            is_free = self._work is None and self._has_room and not self._queue
            is_free = is_free and self._turns.is_open and self._sessions.copy.read_gate.is_open
            if is_free and len(packet) >= _HEAD.size and self._authentication.is_sufficient:
                xid, op = _HEAD.unpack_from(packet)
                if op in _LOCAL and not (
                    op in NODE_READS and self._sessions.freshness.pending_write(packet, _HEAD.size)
                ):
                    self._answer_locally(client, xid, op, packet)
                    return
        self._queue.append(packet)
        self._queued_size += len(packet)
        self._sessions.queued += 1

    def answer_ping(self) -> None:
        """Respond to a queued ping before earlier requests, which a large deletion delays."""
        if self._has_room and _PING in self._queue:
            self._queue.remove(_PING)
            self._queued_size -= len(_PING)
            self._sessions.queued -= 1
            self._fresh_count = max(0, self._fresh_count - 1)
            zxid = self.traffic.last_zxid  # The client may not have the deletion's events yet.
            self.traffic.answer(zxid)
            self._output += _REPLY.pack(_REPLY_SIZE, _PING_XID, zxid, 0)
            self._flush()

    # --- requests in order

    def _process(self) -> None:
        """Process queued requests until a request has to wait, then send the responses."""
        transport = self._transport
        try:
            while self._queue and self._work is None and self._has_room and not self._awaits_turn:
                if transport.is_closing():
                    return
                if self._client is None:
                    self._start(self._handshake(self._next()))
                else:
                    self._answer_next(self._client)
        except struct.error as error:
            self._reject("malformed request", str(error))
        self._flush()
        is_throttled = bool(self._queue) and (
            self._queued_size > QUEUED_SIZE_MAX
            or 0 < self._settings.outstanding_max < self._sessions.queued
        )
        if is_throttled != self._is_paused and not transport.is_closing():
            self._is_paused = is_throttled
            if is_throttled:
                transport.pause_reading()
            else:
                transport.resume_reading()

    def _take_turn(self) -> None:
        self._awaits_turn = False
        self._process()

    def _process_soon(self) -> None:
        if self._queue:
            asyncio.get_running_loop().call_soon(self._process)

    def _next(self) -> bytes:
        packet = self._queue.popleft()
        self._queued_size -= len(packet)
        self._sessions.queued -= 1
        if self._fresh_count:
            self._fresh_count -= 1
        return packet

    def _answer_next(self, asker: Asker) -> None:
        """Handle the next queued request.

        For a write, `sync` or `closeSession`, only start the operation; the response is sent later.
        """
        xid, op = _HEAD.unpack_from(self._queue[0])
        self._sessions.heard(self._grant.session)  # a throttled client cannot ping
        if not self._authentication.is_sufficient and op != Op.AUTH:
            self._next()
            self._reply(xid, _AUTH_REQUIRED)
            self._reject("the client has not authenticated", "enforce.auth.enabled=true")
        elif op in CHANGES:
            self._write()
        elif op in _LOCAL:
            if not self._sessions.copy.read_gate.is_open:
                self._start(until_readable(self._sessions.copy))
            elif not self._turns.is_open:
                self._awaits_turn = True
                self._turns.run(self, self._take_turn)
            elif not (op in NODE_READS and self._delay_read()):
                self._answer_locally(asker, xid, op, self._next())
        elif op == Op.CLOSE_SESSION:
            self._next()
            self._start(self._close_session(xid))
        elif op == Op.SYNC:
            self._start(self._sync(xid, self._next()))
        else:  # ZooKeeper closes the connection, too
            self._next()
            self._reply(xid, Code.UNIMPLEMENTED)
            self._reject("unsupported request", "SASL" if op == Op.SASL else f"opcode {op}")

    def _delay_read(self) -> bool:
        """Delay the next queued read if a write to its znode is pending; return True if delayed.

        The delay lets the local replica apply the pending write. All reads that are queued at this
        moment share that one delay, and are not delayed again. If each pipelined read had its own
        delay, each read of a frequently written znode would wait for another round of replication.
        """
        freshness = self._sessions.freshness
        if self._fresh_count or not (index := freshness.pending_write(self._queue[0], _HEAD.size)):
            return False
        self._fresh_count = len(self._queue)
        if self._fresh_count > 1:
            index = freshness.last_index
        self._start(freshness.wait_for(index, self._grant.timeout))
        return True

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in a task; later requests wait until the task has finished."""
        self._work = task = asyncio.create_task(work)
        task.add_done_callback(self._task_done)

    def _task_done(self, task: asyncio.Task[None]) -> None:
        self._work = None
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self._fail(error)
        self._process()

    def _fail(self, error: BaseException) -> None:
        """Close the connection, because handling a request raised `error` instead of responding."""
        self._is_leaving = False
        if isinstance(error, (ShoalError, TimeoutError)):
            self._reject("the ensemble did not respond", str(error) or "timeout")
        elif isinstance(error, JuteError):
            self._reject("malformed request", str(error))
        else:
            LOGGER.error("a request from %s raised an exception", self.place, exc_info=error)
            self.close()

    async def _close_session(self, xid: int) -> None:
        self._is_leaving = True
        await self._sessions.close(self._grant)
        self._reply(xid, 0)
        self._is_leaving = False
        self.close()

    async def _sync(self, xid: int, packet: bytes) -> None:
        await self._sessions.node.catch_up()
        self._reply(xid, 0, pack_text(Reader(packet, _HEAD.size).text()))

    def _write(self) -> None:
        """Submit the consecutive write requests at the front of the request queue as one batch."""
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
        authentication = self._authentication
        size += authentication.size
        self._xids = xids
        self._work = Write(self._grant, authentication.identities, packets, size, self._written)
        self._sessions.writes.submit(self._work)

    def _written(self, write: Write, outcome: Outcome) -> None:
        """Send the responses for a batch of write requests, or disconnect if the batch failed."""
        if self._settings.security.audits:
            self._audit(write, outcome)
        if write is not self._work:  # the connection was lost
            return
        self._work = None
        if isinstance(outcome, BaseException):
            self._fail(outcome)
            return
        for xid, (code, zxid, response) in zip(self._xids, outcome, strict=True):
            self._respond(xid, zxid, code, response)
        if outcome[-1][0] == _SESSION_MOVED:
            self.close()
        self._flush()
        self._process_soon()

    def _audit(self, write: Write, outcome: Outcome) -> None:
        if isinstance(outcome, BaseException):
            for request in write.packets:
                audit(self._grant.session, self.identities, request, None, b"")
        else:
            for request, (code, _, response) in zip(write.packets, outcome, strict=True):
                audit(self._grant.session, self.identities, request, code, response)

    def _answer_locally(self, asker: Asker, xid: int, op: int, packet: bytes) -> None:
        """Respond to a read, a ping or an authentication request."""
        code, response = 0, b""
        if (read := READS.get(op)) is not None:
            began = perf_counter()
            try:
                response = read(asker, Reader(packet, _HEAD.size))
            except ZookeeperError as error:
                is_no_path = error.code == Code.BAD_ARGUMENTS and op in NODE_READS
                code = Code.NO_NODE if is_no_path else error.code
            except JuteError:
                code = Code.MARSHALLING_ERROR
            self._turns.charge(perf_counter() - began)
        elif op == Op.AUTH:
            self._authenticate(xid, Reader(packet, _HEAD.size))
            return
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
        """Handle the client's connect request, which opens a new session or resumes a session."""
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
            async with timeouts.timeout(limit):
                if session:
                    grant = await sessions.attach(session, password)
                else:
                    grant, password = await sessions.open(timeout)
            await sessions.wait_for_upgrade()
            await until_readable(sessions.copy)
        finally:
            sessions.handshakes.discard(self)
        if grant is None or grant.session not in sessions.copy.passwords:
            self._output += pack_buffer(bytes(16) + pack_buffer(bytes(16)) + tail)
            self.close()
        elif sessions.copy.has_moved(grant.session, grant.connected_at):
            self.close()
        else:
            self._begin(grant)
            head = struct.pack(">iiq", 0, grant.timeout, grant.session)
            self._output += pack_buffer(head + pack_buffer(password) + tail)

    async def _has_caught_up(self, zxid: int) -> bool:
        try:
            async with timeouts.timeout(CATCH_UP_TIMEOUT):
                await self._sessions.wait_for(zxid)
        except TimeoutError:
            detail = f"client's zxid {zxid:#x}, server's zxid {self._sessions.zxid:#x}"
            self._reject("this server is behind the client", detail)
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
        self._client = Asker(copy, session, self.identities, self._add_event)
        sessions.heard(grant.session)
        self._deadline.cancel()
        self.traffic.answer(grant.connected_at)

    # --- responses

    def notify(self, events: Iterable[WatchedEvent]) -> None:
        """Send watch events to the client."""
        for event in events:
            self._add_event(event)
        self._flush()

    def _add_event(self, event: WatchedEvent) -> None:
        path = pack_text(event.path)
        self.traffic.sent += 1
        self._output += _EVENT.pack(_EVENT_SIZE + len(path), -1, -1, 0, event.type, _CONNECTED)
        self._output += path

    def _reply(self, xid: int, code: int, response: bytes = b"") -> None:
        """Buffer a response whose header carries the last zxid applied by the local replica."""
        self._respond(xid, self._sessions.zxid, code, response)

    def _respond(self, xid: int, zxid: int, code: int, response: bytes) -> None:
        """Append the session's pending watch events and then a response to the output buffer."""
        for event in self._sessions.take_events(self._grant.session, self):
            self._add_event(event)
        self.traffic.answer(zxid)
        self._output += _REPLY.pack(_REPLY_SIZE + len(response), xid, zxid, code)
        self._output += response
        if len(self._output) > OUTPUT_SIZE_MAX:
            self._flush()

    def _flush(self) -> None:
        """Send the buffered output."""
        if self._output:
            output, self._output = self._output, bytearray()
            if not self._transport.is_closing():
                self._transport.write(output)
