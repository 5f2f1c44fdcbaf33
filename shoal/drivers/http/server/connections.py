"""The connections of the clients' port: their TLS, and the queue for their handshakes.

asyncio's TLS would give each connection a buffer of 256 KiB, begin every handshake at once, and
not tell a client why its certificate is refused.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from heapq import nsmallest
from math import inf
from typing import Any, Final, cast

from aiohttp import web

from shoal.base.net.certificates import Pair
from shoal.base.net.tls import TlsStream
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.metrics.certificate_expiry import Visitors

#: Seconds for a handshake, and for which an upload or a download may make no progress.
STALL: Final = 10.0
#: The most unsent bytes in the kernel. Its default of megabytes would hide a download's progress.
_UNSENT_MAX: Final = 1 << 17
#: The most bytes that a client may send before its handshake has begun.
_HELLO_MAX: Final = 32_768
#: Handshakes get as many seconds as the loop's other work has just taken, within these limits.
_SLICE_MIN, _SLICE_MAX = 0.005, 0.05
#: Seconds. aiohttp's client reports an alert only if it has already written its request.
_ALERT_DELAY: Final = 0.2
#: While descriptors are short, so many connections are closed at a time, after these idle seconds.
_EVICTIONS, _IDLE_MIN = 32, 1.0


async def copy_file(_: web.Request, response: web.StreamResponse) -> None:
    """A handler of `on_response_prepare` that lets a `Connection` carry a file.

    `loop.sendfile` takes only asyncio's own transports. aiohttp avoids it for a response with a
    coding, and the coding `identity` changes neither the headers nor the body.
    """
    if isinstance(response, web.FileResponse) and not response.compression:
        response.enable_compression(web.ContentCoding.identity)


class Connections:
    """The open connections of one port. Calling it creates the protocol for a new one."""

    def __init__(
        self, http: Callable[[], asyncio.Protocol], certificates: Pair | None, log: ServerLog
    ) -> None:
        self.http, self.certificates, self.log = http, certificates, log
        self.open: set[Connection] = set()
        self.visitors = Visitors()
        self._queue: deque[Connection] = deque()
        self._has_queued = asyncio.Event()

    def __call__(self) -> Connection:
        return Connection(self)

    def enqueue(self, connection: Connection) -> None:
        self._queue.append(connection)
        self._has_queued.set()

    def make_room(self) -> None:
        """Close the connections that have been idle longest, so that waiting clients get a turn."""
        before = time.monotonic() - _IDLE_MIN
        idle = [each for each in self.open if each.idle_since < before]
        for each in nsmallest(_EVICTIONS, idle, key=lambda each: each.idle_since):
            each.close()

    async def shake_hands(self) -> None:
        """Begin the queued handshakes in order, and leave half of the loop's time to the rest."""
        while True:
            await self._has_queued.wait()
            waiting, paused_at = len(self._queue), time.monotonic()
            for _ in range(2):  # The loop reads the end of each connection whose client has left.
                await asyncio.sleep(0)
            now = time.monotonic()
            end = now + min(max(now - paused_at, _SLICE_MIN), _SLICE_MAX)
            for _ in range(waiting):
                self._queue.popleft().begin_handshake()
                if time.monotonic() >= end:
                    break
            if not self._queue:
                self._has_queued.clear()


class Connection(asyncio.Protocol, asyncio.Transport):
    """The protocol of a socket, and the transport of aiohttp's protocol.

    Attributes:
        opened_at: When it was accepted, by `time.monotonic`.
        idle_since: When its last request ended. It is infinite during a request or the handshake.
        go_away: While it is a stream: asks the client to finish its calls, and then to close it.
    """

    def __init__(self, owner: Connections) -> None:
        super().__init__()
        self.opened_at, self.idle_since = time.monotonic(), inf
        self.go_away: Callable[[], None] | None = None
        self._owner = owner
        self._http: asyncio.Protocol | None = None
        self._tls: TlsStream | None = None
        self._hello = b""
        self._expiry = inf  # of the client's certificate
        self._is_refused = False
        self._timer: asyncio.Handle | None = None
        self._head_timer: asyncio.Handle | None = None  # while a request's headers arrive

    def begin_request(self) -> None:
        self.idle_since = inf
        self._cancel_head_timer()

    def end_request(self) -> None:
        self.idle_since = time.monotonic()

    def end(self) -> None:
        """Close the connection if it is idle, or ask the client of a stream to leave."""
        if self.go_away is not None:
            self.go_away()
        elif self.idle_since < inf:
            self.close()

    def _cancel_head_timer(self) -> None:
        if self._head_timer is not None:
            self._head_timer.cancel()
            self._head_timer = None

    # --- the socket's protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast("asyncio.Transport", transport)
        self._owner.open.add(self)
        with suppress(OSError, AttributeError):  # Windows lacks the option.
            own = transport.get_extra_info("socket")
            own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_MAX)
        if self._owner.certificates is None:
            self._serve()
        else:
            self._after_stall(self.abort)

    def data_received(self, data: bytes) -> None:
        if self._tls is not None:
            data = self._decrypt(self._tls, data)
        if self._http is not None:
            if self.idle_since < inf and data and self._head_timer is None and not self.go_away:
                self._head_timer = asyncio.get_running_loop().call_later(STALL, self.abort)
            self._http.data_received(data)
        elif self._tls is None:
            if not self._hello:
                self._after_stall(None)
                self._owner.enqueue(self)
            self._hello += data
            if len(self._hello) > _HELLO_MAX:
                self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._owner.open.remove(self)
        self._owner.visitors.leave(self._expiry)
        self._after_stall(None)
        self._cancel_head_timer()
        http, self._http, self._tls, self._hello = self._http, None, None, b""
        if http is not None:
            http.connection_lost(exc)

    def eof_received(self) -> None:
        self.abort()  # A close would wait until the client has read everything.

    def pause_writing(self) -> None:
        assert self._http is not None  # A handshake does not fill the buffer.
        self._watch_download()
        self._http.pause_writing()

    def resume_writing(self) -> None:
        assert self._http is not None
        self._http.resume_writing()

    def begin_handshake(self) -> None:
        """Respond to the client's first bytes, unless it has left."""
        if self._owner.certificates is not None and not self.is_closing():
            self._tls = self._owner.certificates.accepting()
            self._tls.on_peer = self._on_peer
            self._after_stall(self.abort)
            hello, self._hello = self._hello, b""
            self.data_received(hello)

    def _decrypt(self, tls: TlsStream, data: bytes) -> bytes:
        if self._is_refused:
            return b""
        try:
            data = tls.receive(data)
        except ssl.SSLError as error:
            if tls.is_ready:
                self.abort()
            else:
                self._refuse(error, tls.take())
            return b""
        if reply := tls.take():
            self._write_raw(reply)
        if tls.is_ready and self._http is None:
            self._serve()
        return data

    def _refuse(self, error: ssl.SSLError, alert: bytes) -> None:
        """Send the alert, and let the client close: a reset could overtake the alert."""
        self._is_refused = True
        asyncio.get_running_loop().call_later(_ALERT_DELAY, self._write_raw, alert)
        cause = getattr(error, "verify_message", None) or error.reason
        host = (self.get_extra_info("peername") or "?")[0]
        text = f"the TLS handshake with a client at {host} has failed: {cause}"
        self._owner.log.recurring(cause, text, time.monotonic())

    def _on_peer(self, certificate: bytes) -> None:
        self._expiry = self._owner.visitors.enter(certificate)

    def _serve(self) -> None:
        self._after_stall(None)
        self.idle_since = time.monotonic()
        self._http = self._owner.http()
        self._http.connection_made(self)

    def _after_stall(self, callback: Callable[[], object] | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = callback and asyncio.get_running_loop().call_later(STALL, callback)

    def _watch_download(self, before: float = inf) -> None:
        """Abort if the unsent bytes do not shrink. A pause, or a close, begins a new watch."""
        if (size := self.get_write_buffer_size()) >= before:
            self.abort()
        elif size:
            self._after_stall(lambda: self._watch_download(size))

    # --- aiohttp's transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._tls is not None and not self.is_closing():
            self._tls.send(bytes(data))
            data = self._tls.take()
        self._write_raw(data)

    def _write_raw(self, data: bytes | bytearray | memoryview) -> None:
        if not self.is_closing():
            self._socket.write(data)

    def close(self) -> None:
        if not self.is_closing():
            self._watch_download()
            self._socket.close()

    def abort(self) -> None:
        self._socket.abort()

    def is_closing(self) -> bool:
        return self._socket.is_closing()

    def pause_reading(self) -> None:
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._socket.resume_reading()

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "sslcontext" and self._tls is not None:  # aiohttp then knows the scheme
            return self._tls.context
        return self._socket.get_extra_info(name, default)
