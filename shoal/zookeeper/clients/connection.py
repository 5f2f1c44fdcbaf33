"""One client's connection: its session, and its requests in order.

Requests that change something and came together go into the log together.

Source: ZooKeeper NIOServerCnxn.java, ZooKeeperServer.java (processConnectRequest, processPacket).
"""

from __future__ import annotations

import asyncio
import struct
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from kvstore.dialects.zookeeper.values import Code, WatchedEvent, ZookeeperError
from shoal.errors import ShoalError
from shoal.net.addresses import format_address
from shoal.zookeeper.clients.sessions import Sessions
from shoal.zookeeper.clients.traffic import Traffic, total
from shoal.zookeeper.settings import Settings
from shoal.zookeeper.state.access import digest_of
from shoal.zookeeper.state.reads import READS, Asker
from shoal.zookeeper.wire.jute import JuteError, Reader, pack_buffer, pack_int, pack_text
from shoal.zookeeper.wire.requests import CHANGES, NODE_READS, Op

#: Seconds that a client has to begin its session.
GREETING_TIME: Final = 10.0

#: Seconds that a client with a newer state than ours waits for us.
BEHIND: Final = 1.0

#: Bytes of requests that wait, beyond which a client isn't read.
WAITING_MAX: Final = 4 << 20

#: The most requests, and bytes of them, that go into the log together.
TOGETHER_MAX, TOGETHER_BYTES_MAX = 1000, 1 << 20

_HEAD: Final = struct.Struct(">ii")
_REPLY: Final = struct.Struct(">iqi")
_EVENT: Final = struct.Struct(">iqiii")
_CONNECTED: Final = 3


class Connection(asyncio.Protocol):
    """A connection of a client, or of somebody who asks by four letters.

    Args:
        sessions: The sessions of this server.
        settings: What clients may do.
        answer_word: Returns the answer to a four-letter command.

    Attributes:
        traffic: What was sent here.
    """

    def __init__(
        self, sessions: Sessions, settings: Settings, answer_word: Callable[[str], str]
    ) -> None:
        self._sessions = sessions
        self._settings = settings
        self._answer_word = answer_word
        self._transport: Any = None
        self._buffer = b""
        self._queue: deque[bytes] = deque()
        self._queued = 0
        self._work: asyncio.Task[None] | None = None
        self._session = 0
        self._is_leaving = False
        self._identities: list[tuple[str, str]] = []
        self._client: Asker | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._has_room = asyncio.Event()  # whether the client reads its answers
        self._has_room.set()
        self.traffic = Traffic()

    # --- the socket

    @property
    def place(self) -> str:
        """Where the client is."""
        host, port = self._transport.get_extra_info("peername")[:2]
        return format_address((host, port))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take the socket."""
        self._transport = transport
        host = self._transport.get_extra_info("peername")[0]
        self._identities.append(("ip", host))
        self._sessions.hosts[host] += 1
        certificate = self._transport.get_extra_info("peercert")
        if certificate:
            subject = ",".join(
                f"{key}={value}" for part in certificate["subject"] for key, value in part
            )
            self._identities.append(("x509", subject))
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(GREETING_TIME, self.close)
        if 0 < self._settings.per_host < self._sessions.hosts[host]:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """Forget the client; its session goes on for its time."""
        host, hosts = self._identities[0][1], self._sessions.hosts
        hosts[host] -= 1
        if not hosts[host]:
            del hosts[host]
        assert self._deadline is not None
        self._deadline.cancel()
        if self._work is not None:
            self._work.cancel()
        self.traffic.end()
        self._sessions.past = total((self._sessions.past, self.traffic))
        if self._sessions.clients.get(self._session) is self:
            del self._sessions.clients[self._session]
            self._sessions.copy.zookeeper.watches.forget(self._session)

    def pause_writing(self) -> None:
        """Let requests wait, as the client doesn't read its answers."""
        self._has_room.clear()

    def resume_writing(self) -> None:
        """Go on with requests."""
        self._has_room.set()

    def close(self) -> None:
        """Close the connection behind what was sent, such as the answer to the end of a session."""
        if self._transport is not None and not self._is_leaving:
            self._transport.close()

    def data_received(self, data: bytes) -> None:
        """Take bytes of the client."""
        self._buffer = data = self._buffer + data if self._buffer else data
        at = 0
        while len(data) - at >= 4:
            size = int.from_bytes(data[at : at + 4], "big", signed=True)
            if not self._session and not self._queue and data[at : at + 4].isalpha():
                self._transport.write(self._answer_word(data[at : at + 4].decode()).encode())
                self.close()
                return
            if not 0 <= size <= self._settings.packet:
                self.close()
                return
            if len(data) - at - 4 < size:
                break
            self._take(data[at + 4 : at + 4 + size])
            at += 4 + size
        self._buffer = data[at:]

    def _take(self, packet: bytes) -> None:
        """Answer a request at once if nothing has to be waited for."""
        self.traffic.ask()
        if self._session:
            self._sessions.heard(self._session)
        is_free = self._work is None and self._has_room.is_set()
        if is_free and self._client is not None and len(packet) >= _HEAD.size:
            xid, op = _HEAD.unpack_from(packet)
            if op in READS or op in {Op.PING, Op.AUTH}:
                self._answer_here(self._client, xid, op, packet)
                return
        self._queue.append(packet)
        self._queued += len(packet)
        if self._queued > WAITING_MAX:
            self._transport.pause_reading()
        if self._work is None:
            self._work = asyncio.create_task(self._work_off())

    # --- requests in order

    async def _work_off(self) -> None:
        """Answer what waits."""
        try:
            while self._queue and not self._transport.is_closing():
                await self._has_room.wait()
                if self._client is None:
                    await self._begin(self._next())
                elif not await self._answer_next(self._client):
                    self.close()
        except (ShoalError, TimeoutError, JuteError, struct.error):
            # The client tries again, at another server.
            self.close()
        finally:
            self._work = None

    def _next(self) -> bytes:
        packet = self._queue.popleft()
        self._queued -= len(packet)
        if self._queued <= WAITING_MAX:
            self._transport.resume_reading()
        return packet

    async def _answer_next(self, asker: Asker) -> bool:
        """Answer the next requests; return whether the connection goes on."""
        xid, op = _HEAD.unpack_from(self._queue[0])
        if op in CHANGES:
            await self._change()
            return True
        packet = self._next()
        if op == Op.CLOSE_SESSION:
            self._is_leaving = True
            await self._sessions.close(self._session)
            self._reply(xid, 0)
            self._is_leaving = False
            return False
        if op == Op.SYNC:
            await self._sessions.node.catch_up()
            self._reply(xid, 0, pack_text(Reader(packet, _HEAD.size).text()))
            return True
        self._answer_here(asker, xid, op, packet)
        return op in READS or op in {Op.PING, Op.AUTH}  # as the original, which ends with others

    async def _change(self) -> None:
        """Have the next requests that change something run, in order."""
        xids: list[int] = []
        packets: list[tuple[int, bytes]] = []
        size = 0
        while self._queue and len(packets) < TOGETHER_MAX and size < TOGETHER_BYTES_MAX:
            xid, op = _HEAD.unpack_from(self._queue[0])
            if op not in CHANGES:
                break
            packet = self._next()
            xids.append(xid)
            packets.append((op, packet[_HEAD.size :]))
            size += len(packet)
        answers = await self._sessions.change(self._session, self._identities, packets)
        self._sessions.tell()
        replies = [
            _framed(_REPLY.pack(xid, zxid, code) + answer)
            for xid, (code, zxid, answer) in zip(xids, answers, strict=True)
        ]
        for _ in replies:
            self.traffic.answer()
        self._transport.write(b"".join(replies))

    def _answer_here(self, asker: Asker, xid: int, op: int, packet: bytes) -> None:
        """Answer a request from our own copy."""
        if op == Op.PING:
            self._reply(xid, 0)
            return
        if op == Op.AUTH:
            self._authenticate(xid, Reader(packet, _HEAD.size))
            return
        code, answer = Code.OK, b""
        try:
            if op in READS:
                answer = READS[op](asker, Reader(packet, _HEAD.size))
            else:
                code = Code.UNIMPLEMENTED
        except ZookeeperError as error:
            is_no_path = error.code == Code.BAD_ARGUMENTS and op in NODE_READS
            code = Code.NO_NODE if is_no_path else error.code
        except JuteError:
            code = Code.MARSHALLING_ERROR
        self._reply(xid, code, answer)

    def _authenticate(self, xid: int, reader: Reader) -> None:
        try:
            _, scheme, credentials = reader.int(), reader.text(), reader.buffer() or b""
        except JuteError:
            scheme, credentials = "", b""
        if scheme == "digest":
            self._identities.append(("digest", digest_of(credentials)))
        elif scheme != "ip":
            self._reply(xid, Code.AUTH_FAILED)
            self.close()
            return
        self._reply(xid, 0)

    # --- the session

    async def _begin(self, packet: bytes) -> None:
        """Begin a session, or take one up again."""
        reader = Reader(packet)
        reader.int()
        seen, timeout, session = reader.long(), reader.int(), reader.long()
        password = reader.buffer() or b""
        is_modern = not reader.is_at_end  # clients since 3.4 say whether a read-only server will do
        sessions = self._sessions
        if not sessions.is_serving:
            self.close()
            return
        async with asyncio.timeout(BEHIND):
            await sessions.wait_for(seen)
        if session:
            given = await sessions.attach(session, password)
        else:
            session, given, password = await sessions.open(timeout)
        tail = b"\0" if is_modern else b""
        if not given:
            self._transport.write(
                _framed(struct.pack(">iiq", 0, 0, 0) + pack_buffer(bytes(16)) + tail)
            )
            self.close()
            return
        former = sessions.clients.get(session)
        self._session = session
        sessions.clients[session] = self
        if former is not None:
            sessions.copy.zookeeper.watches.forget(session)
            former.close()
        self._client = Asker(
            sessions.copy, sessions.copy.zookeeper.session(session), self._identities, self.notify
        )
        assert self._deadline is not None
        self._deadline.cancel()
        self.traffic.answer()
        self._transport.write(
            _framed(struct.pack(">iiq", 0, given, session) + pack_buffer(password) + tail)
        )

    # --- answers

    def notify(self, event: WatchedEvent) -> None:
        """Send an event."""
        head = _EVENT.pack(-1, -1, 0, event.type, _CONNECTED)
        self.traffic.sent += 1
        self._transport.write(_framed(head + pack_text(event.path)))

    def _reply(self, xid: int, code: int, answer: bytes = b"") -> None:
        self._sessions.tell()
        zxid = self._sessions.zxid
        self.traffic.answer()
        self._transport.write(_framed(_REPLY.pack(xid, zxid, code) + answer))


def _framed(data: bytes) -> bytes:
    return pack_int(len(data)) + data
