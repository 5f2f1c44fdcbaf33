"""One port for gRPC and HTTP/1.1: the first bytes of a connection say which it speaks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, cast

from aiohttp import web

from shoal.etcd.http2.connection import Connection
from shoal.etcd.http2.frames import PREFACE, Error
from shoal.etcd.web.calls import Calls, Method, Telemetry

#: Seconds that connections get to end when the server stops.
FAREWELL: Final = 0.2


class Port:
    """The connections of one listening port, or of several.

    Args:
        methods: The methods of gRPC by their paths.
        http: Has the connections that speak HTTP/1.1.
        telemetry: Counts calls and bytes.
        answer_soon: Has `write_frames` of a connection called at the end of this turn of the loop.
    """

    def __init__(
        self,
        methods: Mapping[bytes, Method],
        http: web.Server,
        telemetry: Telemetry,
        answer_soon: Callable[[PortConnection], None],
    ) -> None:
        self.answer_soon = answer_soon
        self.telemetry = telemetry
        self.methods = methods
        self.http = http
        self.connections: set[PortConnection] = set()

    def __call__(self) -> PortConnection:
        """Return a protocol for a new connection."""
        return PortConnection(self)

    async def close(self) -> None:
        """End all connections."""
        for connection in tuple(self.connections):
            connection.end()
        with suppress(TimeoutError):
            async with asyncio.timeout(FAREWELL):
                while self.connections:  # noqa: ASYNC110 - over within a turn of the event loop
                    await asyncio.sleep(0)
        for connection in tuple(self.connections):
            connection.abort()
        await self.http.shutdown(FAREWELL)


class PortConnection(asyncio.Protocol):
    """A connection of a client."""

    def __init__(self, port: Port) -> None:
        self._port = port
        self._transport: asyncio.Transport | None = None
        self._first = b""
        self._http2: Connection | None = None
        self._is_receiving = self._will_flush = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take the socket."""
        self._transport = cast("asyncio.Transport", transport)
        self._port.connections.add(self)

    def data_received(self, data: bytes) -> None:
        """Take received bytes."""
        connection = self._http2
        self._port.telemetry.received += len(data)
        if connection is None:
            self._first += data
            if self._first.startswith(PREFACE):
                connection, data = self._begin(), self._first[len(PREFACE) :]
            elif not PREFACE.startswith(self._first):
                self._hand_over()
                return
            else:
                return
        self._is_receiving = True
        connection.receive(data)
        self._is_receiving = False
        if connection.is_over:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """End all calls."""
        self._port.connections.discard(self)
        if self._http2 is not None:
            for stream in tuple(self._http2.sender.streams.values()):
                self._http2.sender.forget(stream)
                if stream.call.task is not None:
                    stream.call.task.cancel()

    def pause_writing(self) -> None:
        """Note that the socket takes no more."""
        if self._http2 is not None:
            self._http2.set_room(has_room=False)

    def resume_writing(self) -> None:
        """Go on."""
        if self._http2 is not None:
            self._http2.set_room(has_room=True)

    def end(self) -> None:
        """Tell the client that the server stops, so that it goes to another."""
        if self._http2 is not None:
            self._http2.end(Error.NO_ERROR, "the server stops")
            self._http2.sender.flush()
        self.close()

    def abort(self) -> None:
        """Close the connection at once."""
        if self._transport is not None:
            self._transport.abort()

    def close(self) -> None:
        """Close the connection once all is sent."""
        if self._transport is not None:
            self._transport.close()

    def _begin(self) -> Connection:
        assert self._transport is not None
        name = _common_name(self._transport.get_extra_info("peercert"))
        calls = Calls(self._port.methods, name, self._port.telemetry)
        self._http2 = calls.connection = Connection(calls, self._write, self._wake)
        return self._http2

    def _write(self, data: bytes) -> None:
        assert self._transport is not None
        self._port.telemetry.sent += len(data)
        self._transport.write(data)

    def _hand_over(self) -> None:
        """Let the library for HTTP/1.1 have the connection."""
        assert self._transport is not None
        self._port.connections.discard(self)
        protocol = self._port.http()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(self._first)

    def _wake(self) -> None:
        """Send what all answers of this turn of the event loop have, at once."""
        if not self._is_receiving and not self._will_flush:
            self._will_flush = True
            self._port.answer_soon(self)

    def write_frames(self) -> None:
        """Send all that there is to send."""
        self._will_flush = False
        if self._http2 is not None:
            self._http2.sender.flush()


def _common_name(certificate: dict[str, Any] | None) -> str:
    """Return the common name in a client's certificate, as `ssl` describes it."""
    for part in (certificate or {}).get("subject", ()):
        for name, value in part:
            if name == "commonName":
                return str(value)
    return ""
