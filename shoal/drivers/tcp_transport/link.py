"""The side of a connection that opens it, and sends messages."""

from __future__ import annotations

import asyncio
import os
from copy import copy
from logging import INFO
from typing import Final

from memberlist import Address
from raft.codec import split_urgent
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.drivers.call_transport.framing import (
    MARKER,
    QUEUE_BYTES_MAX,
    SIZE_MIN,
    SendQueue,
    encode_body,
)
from shoal.drivers.resolver import Resolver
from shoal.drivers.tcp_transport.connection import SILENCE_MAX, Connection, Endpoint
from shoal.drivers.tcp_transport.frames import (
    BODY,
    DATA_MAX,
    PING,
    PONG,
    REFUSAL,
    Greeting,
    ProtocolError,
    frame,
)
from shoal.drivers.tcp_transport.window import SIZE_MAX, Window

# These durations are in election timeouts.
_BACKOFF: Final = 0.05
_CONNECT_TIMEOUT: Final = 2

#: The smallest body in whose first half a fragment of an urgent message fits.
_BODY_MIN: Final = 2 * SIZE_MIN
_PING: Final = frame(PING)


class Link(Connection):
    """One connection to a peer, from the look-up until it closes, and the messages that wait.

    Args:
        previous: The closed link to the same address, if any.

    Attributes:
        address: A copy of the peer's entry in `addresses`.
        failures: The consecutive failures of this link and the previous ones.
        retry_at: When this link may connect; once it has closed, when the next one may.
        task: Resolves the address and connects.
    """

    _ACCEPTS = False

    def __init__(
        self,
        endpoint: Endpoint,
        name: str,
        address: Address,
        resolver: Resolver,
        previous: Link | None,
    ) -> None:
        super().__init__(endpoint)
        self.address = copy(address)
        self._name = name
        self._queue = SendQueue(QUEUE_BYTES_MAX)
        self._is_direct = False  # whether the link is ready, and its queue is empty
        self._window = Window(endpoint.election_timeout)
        self._is_resolving = False
        self.failures: int = 0 if previous is None else previous.failures
        self.retry_at: float = 0.0 if previous is None else previous.retry_at
        self.task = endpoint.loop.create_task(self._connect(resolver))

    async def _connect(self, resolver: Resolver) -> None:
        loop, (host, port) = self._endpoint.loop, self.address
        await asyncio.sleep(self.retry_at - loop.time() if self.retry_at else 0)
        self._is_resolving = True
        found = await resolver.resolve((host, port))
        self._is_resolving = False
        # The first address may accept connections, and then fail each handshake.
        first, cause = self.failures % max(len(found), 1), "its host name does not resolve"
        for address in found[first:] + found[:first]:
            try:
                async with timeouts.timeout(_CONNECT_TIMEOUT * self._endpoint.election_timeout):
                    await loop.create_connection(lambda: self, *address)
            except OSError as error:
                cause = _describe(error)
            if self._stream is not None:
                return
        self.fail(cause)

    def send(self, data: bytes) -> None:
        window, size = self._window, len(data)
        if self._is_direct and size <= window.room and size <= DATA_MAX and data[:1] != MARKER:
            self._send_body(data)
            return
        for message, is_urgent in split_urgent(data):
            self._queue.add(message, is_urgent=is_urgent)
        if self.is_ready:
            self._send_queued()

    def _send_queued(self) -> None:
        window = self._window
        while self._queue and window.room >= _BODY_MIN:
            size_max = min(window.room, max(window.step, _BODY_MIN), DATA_MAX)
            self._send_body(encode_body(self._queue.take(size_max)))
        self._is_direct = not self._queue
        if self._queue and not window.awaits_pong:
            self._ping()

    def _send_body(self, body: bytes) -> None:
        window, data = self._window, frame(BODY, body)
        window.room -= len(data)
        window.until_ping -= len(data)
        if window.until_ping <= 0:
            self._ping(data)
        else:
            self._write(data)

    def _ping(self, before: bytes = b"") -> None:
        self._window.on_ping(self._endpoint.loop.time())
        self._write(before + _PING)

    def flush(self) -> bool:
        """Return whether messages are on their way to a peer that is not known to be down."""
        if self.is_ready and self._window.since_ping:
            self._ping()
        is_down = self.is_closed or self.failures > 1 or self.silence > 2
        return bool(self._queue or self._window.in_flight) and not is_down

    def tick(self) -> None:
        super().tick()
        if self.is_ready:
            self._ping()

    def _on_silence(self) -> None:
        if self._stream is not None:
            super()._on_silence()
        elif self._is_resolving:
            cause = f"the look-up of its host name takes over {SILENCE_MAX} election timeouts"
            self._warn(cause, cause)
            self._queue = SendQueue(QUEUE_BYTES_MAX)

    def _on_open(self) -> None:
        self._write(Greeting(self._endpoint.name, self._name).encode())

    def _on_greeting(self, greeting: Greeting) -> None:
        if greeting.sender != self._name:
            raise ProtocolError("another server has that address", repr(greeting.sender))
        if self.failures:
            self._endpoint.log.write(INFO, f"connected to {self._peer()}")
        self.is_ready, self.failures = True, 0
        self._send_queued()

    def _on_frames(self, frames: list[tuple[int, bytes]]) -> None:
        for kind, data in frames:
            if kind == REFUSAL:
                reason = data[:200].decode(errors="replace")
                raise ProtocolError("it closed the connection", repr(reason))
            # The event loop still has more than a window only if the peer answers without reading.
            if kind != PONG or not self._window.awaits_pong or self._unsent() > 2 * SIZE_MAX:
                raise ProtocolError("it sent an unexpected frame", f"kind {kind}")
            self._window.on_pong(self._endpoint.loop.time())
        self._send_queued()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        if not self.is_ready:
            self.fail("the connection closed during the handshake")
        self.close()  # If the peer is down, the next attempt says so.

    def _peer(self) -> str:
        return f"{self._name!r} at {format_address(self.address)}"

    def _warn(self, cause: str, text: str) -> None:
        self.failures += 1
        self._endpoint.warn(self._name, (Link, cause), f"cannot send to {self._peer()}: {text}")

    def close(self) -> None:
        """Drop the waiting messages too: Raft sends again what still matters."""
        if not self.is_closed:
            super().close()
            endpoint = self._endpoint
            self.retry_at = endpoint.loop.time() + _BACKOFF * endpoint.election_timeout
            self._queue, self._is_direct = SendQueue(QUEUE_BYTES_MAX), False
            self.task.cancel()


def _describe(error: OSError) -> str:
    """Asyncio's own text, "Connect call failed", omits the cause."""
    if error.errno is not None and error.errno > 0:
        return os.strerror(error.errno)
    return str(error) or f"no response within {_CONNECT_TIMEOUT} election timeouts"
