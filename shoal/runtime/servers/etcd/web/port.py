"""One port for gRPC and HTTP/1.1: the first bytes of a connection select the protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, cast

from aiohttp import web

from kvstore.dialects.etcd.requests import GRPC_OVERHEAD
from shoal.base import timeouts
from shoal.runtime.servers.etcd.http2.connection import STREAM_WINDOW, Connection
from shoal.runtime.servers.etcd.http2.frames import PAYLOAD_MAX, PREFACE, Error
from shoal.runtime.servers.etcd.settings import Settings
from shoal.runtime.servers.etcd.web.calls import Calls, Method, Telemetry
from shoal.runtime.servers.etcd.web.keepalive import KeepaliveMonitor

#: The grace period in seconds for connections to close when the server stops.
FAREWELL: Final = 0.2

#: The length in seconds of a period that begins with a client's ping. If the client pings again
#: during that period, the server delays the acknowledgement until the period ends. gRPC's Go client
#: pings after every response to estimate the bandwidth, unless a ping is outstanding. Each of those
#: pings costs both sides a read and a write.
PING_INTERVAL: Final = 0.02


class Port:
    """An asyncio protocol factory that tracks the client connections of one or more listeners.

    Args:
        methods: The gRPC methods by path.
        http: Serves the HTTP/1.1 connections.
        telemetry: The metrics that count calls and bytes.
        answer_soon: A function that takes a connection and schedules a later call of the
            connection's `write_frames` method. Deferring the call lets several responses share one
            socket write.
        settings: The server's settings, which specify the limits and keepalive of gRPC connections.
    """

    def __init__(
        self,
        methods: Mapping[bytes, Method],
        http: web.Server,
        telemetry: Telemetry,
        answer_soon: Callable[[PortConnection], None],
        settings: Settings,
    ) -> None:
        self.settings = settings
        self.answer_soon = answer_soon
        self.telemetry = telemetry
        self.methods = methods
        self.http = http
        self.connections: set[PortConnection] = set()

    def __call__(self) -> PortConnection:
        """Return a protocol for a new connection."""
        return PortConnection(self)

    async def close(self) -> None:
        """Close all client connections, and abort those still open after a short grace period.

        The grace period is `FAREWELL` seconds.
        """
        for connection in tuple(self.connections):
            connection.end()
        with suppress(TimeoutError):
            async with timeouts.timeout(FAREWELL):
                while self.connections:  # noqa: ASYNC110 - over within a turn of the event loop
                    await asyncio.sleep(0)
        for connection in tuple(self.connections):
            connection.abort()
        await self.http.shutdown(FAREWELL)


class PortConnection(asyncio.Protocol):
    """One client connection, which is served as gRPC or handed over to the HTTP/1.1 server."""

    def __init__(self, port: Port) -> None:
        self._port = port
        self._transport: asyncio.Transport | None = None
        self._first = b""
        self._http2: Connection | None = None
        self._is_receiving = self._will_flush = False
        self._ping_timer: asyncio.TimerHandle | None = None
        self._keepalive = KeepaliveMonitor(port.settings.keepalive, self._ping, self.abort)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the new connection, and start its keepalive monitoring."""
        self._transport = cast("asyncio.Transport", transport)
        self._port.connections.add(self)
        self._keepalive.start()

    def data_received(self, data: bytes) -> None:
        """Process received bytes."""
        connection = self._http2
        self._keepalive.received()
        if connection is None:
            self._first += data
            if self._first.startswith(PREFACE):
                connection, data = self._begin(), self._first[len(PREFACE) :]
                self._port.telemetry.received += len(PREFACE)
            elif not PREFACE.startswith(self._first):
                self._hand_over()
                return
            else:
                return
        self._port.telemetry.received += len(data)
        self._is_receiving = True
        connection.receive(data)
        if connection.pings:
            self._pinged(connection)
        self._is_receiving = False
        if connection.is_over:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """Stop the connection's timers, and cancel all of its gRPC calls."""
        if self._ping_timer is not None:
            self._ping_timer.cancel()
        self._keepalive.stop()
        self._port.connections.discard(self)
        if self._http2 is not None:
            for stream in tuple(self._http2.sender.streams.values()):
                self._http2.sender.forget(stream)
                if stream.call.task is not None:
                    stream.call.task.cancel()

    def pause_writing(self) -> None:
        """Record that the socket's buffer is full."""
        if self._http2 is not None:
            self._http2.set_room(has_room=False)

    def resume_writing(self) -> None:
        """Resume sending."""
        if self._http2 is not None:
            self._http2.set_room(has_room=True)

    def end(self) -> None:
        """Close the connection, so that the client fails over to another server.

        On an HTTP/2 connection, send GOAWAY first.
        """
        if self._http2 is not None:
            self._http2.end(Error.NO_ERROR, "the server is stopping")
            self._http2.sender.flush()
        self.close()

    def abort(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    def close(self) -> None:
        """Close the connection once the transport's write buffer is empty."""
        if self._transport is not None:
            self._transport.close()

    def _begin(self) -> Connection:
        assert self._transport is not None
        name = _common_name(self._transport.get_extra_info("peercert"))
        settings = self._port.settings
        message_max = settings.max_request_bytes + GRPC_OVERHEAD
        calls = Calls(self._port.methods, name, self._port.telemetry, message_max)
        self._http2 = calls.connection = Connection(
            calls,
            self._write,
            self._wake,
            streams_max=settings.max_concurrent_streams,
            stream_window=max(STREAM_WINDOW, 2 * (message_max + PAYLOAD_MAX)),
        )
        return self._http2

    def _pinged(self, connection: Connection) -> None:
        if self._keepalive.is_flooding(connection):
            connection.end(Error.ENHANCE_YOUR_CALM, "too_many_pings")
            connection.sender.flush()
        elif self._ping_timer is None:
            connection.defers_ping = True
            loop = asyncio.get_running_loop()
            self._ping_timer = loop.call_later(PING_INTERVAL, self._acknowledge_ping, connection)

    def _acknowledge_ping(self, connection: Connection) -> None:
        self._ping_timer = None
        connection.acknowledge_ping()

    def _ping(self) -> None:
        if self._http2 is not None:
            self._http2.ping()

    def _write(self, data: bytes) -> None:
        assert self._transport is not None
        self._port.telemetry.sent += len(data)
        self._transport.write(data)

    def _hand_over(self) -> None:
        """Hand the connection over to the HTTP/1.1 server."""
        assert self._transport is not None
        self._port.connections.discard(self)
        self._keepalive.stop()  # aiohttp closes idle connections, and enables TCP keepalive
        protocol = self._port.http()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(self._first)

    def _wake(self) -> None:
        """Schedule one socket write for all responses of the current event-loop iteration."""
        if not self._is_receiving and not self._will_flush:
            self._will_flush = True
            self._port.answer_soon(self)

    def write_frames(self) -> None:
        """Send all pending frames."""
        self._will_flush = False
        if self._http2 is not None:
            self._http2.sender.flush()


def _common_name(certificate: dict[str, Any] | None) -> str:
    """Return the common name from the result of `SSLSocket.getpeercert`; "" if there is none."""
    for part in (certificate or {}).get("subject", ()):
        for name, value in part:
            if name == "commonName":
                return str(value)
    return ""
