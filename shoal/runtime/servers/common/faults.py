"""Fault injection between a server and its clients, for tests: stalled or slow connections.

As on a broken network, clients receive no error, and their data is only stalled or delayed. Data
sent during a fault is delivered later, in order. Faults do not delay new connections, TLS
handshakes, or a client's disconnection.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from math import inf
from typing import Any, Protocol, cast
from weakref import WeakSet


class Carrier(Protocol):
    """The side of `Faults` that a connection uses."""

    transports: WeakSet[FaultyTransport]

    def carry(self, deliver: Callable[[], None]) -> None: ...


class Faults:
    """The injected faults, which stall or delay data between a server and its clients."""

    def __init__(self) -> None:
        self._delay = 0.0
        self._is_cut = self._is_suspended = False
        self.transports: WeakSet[FaultyTransport] = WeakSet()
        # The pending deliveries in their original order, each with its earliest delivery time.
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def cut(self) -> None:
        """Stall the data between the server and its clients until `heal` is called.

        Data in both directions is queued, not lost.
        """
        self._is_cut = True

    def slow(self, seconds: float) -> None:
        """Delay the data in both directions by `seconds`, until `heal` is called."""
        self._delay = seconds

    def heal(self) -> None:
        """Remove all faults, and deliver the data that the faults stalled or delayed."""
        self._is_cut, self._delay = False, 0.0
        self._deliver_until(inf)

    def suspend(self) -> None:
        """Let the server shut down: abort the affected connections, and drop their data."""
        self._is_suspended = True
        if self._is_cut or self._delay or self._waiting:
            self._waiting.clear()
            self._deliver_until(inf)
            for transport in tuple(self.transports):
                if not transport.is_closing():
                    transport.abort()
        self.transports.clear()

    def resume(self) -> None:
        """Apply the faults again after `suspend`."""
        self._is_suspended = False

    def carry(self, deliver: Callable[[], None]) -> None:
        """Call `deliver` as soon as the injected faults allow, and after all earlier deliveries.

        If `cut` is in effect, the delivery waits until `heal` is called. If `slow` is in effect,
        the delivery is delayed. If there is no fault and no pending delivery, `deliver` is called
        immediately.
        """
        if (self._is_cut or self._delay or self._waiting) and not self._is_suspended:
            self._waiting.append((asyncio.get_running_loop().time() + self._delay, deliver))
            self._set_timer()
        else:
            deliver()

    def _set_timer(self) -> None:
        """Set a timer to deliver the oldest data that a fault has delayed.

        Do nothing if a timer is already set, or while `cut` blocks all data.
        """
        if self._timer is None and self._waiting and not self._is_cut:
            loop, due = asyncio.get_running_loop(), self._waiting[0][0]
            self._timer = loop.call_at(due, lambda: self._deliver_until(max(due, loop.time())))

    def _deliver_until(self, time: float) -> None:
        """Deliver the delayed data in order, and stop at the first item due after `time`."""
        try:
            while self._waiting and not self._is_cut and self._waiting[0][0] <= time:
                _, deliver = self._waiting.popleft()
                deliver()
        finally:  # an exception on one connection must not stall the other connections
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None
            self._set_timer()


class FaultyProtocol:
    """Wraps a server's protocol to inject faults into one connection."""

    def __init__(self, protocol: asyncio.Protocol, faults: Carrier) -> None:
        self.protocol = protocol
        self._faults = faults

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Pass the server's protocol a wrapper around `transport` that injects faults."""
        self.protocol.connection_made(cast("Any", FaultyTransport(transport, self, self._faults)))

    def data_received(self, data: bytes) -> None:
        """Receive bytes from the client."""
        self._faults.carry(lambda: self.protocol.data_received(data))

    def __getattr__(self, name: str) -> Any:  # the end of the connection, and back-pressure
        return getattr(self.protocol, name)


class FaultyTransport:
    """Wraps the asyncio transport of one client connection on the server, to inject faults."""

    def __init__(self, transport: Any, protocol: FaultyProtocol, faults: Carrier) -> None:
        faults.transports.add(self)
        self._transport = transport
        self._protocol = protocol
        self._faults = faults

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def write(self, data: bytes) -> None:
        """Send bytes to the client."""
        data = bytes(data)
        self._faults.carry(lambda: self._transport.write(data))

    def writelines(self, parts: Any) -> None:
        """Send bytes to the client."""
        self.write(b"".join(parts))

    def close(self) -> None:
        """Close the connection after the pending data has been sent."""
        self._faults.carry(self._transport.close)

    def set_protocol(self, protocol: asyncio.Protocol) -> None:
        """Switch the connection to another protocol."""
        self._protocol.protocol = protocol

    def get_protocol(self) -> asyncio.Protocol:
        """Return the server's own `asyncio.Protocol`, without the fault-injecting wrapper."""
        return self._protocol.protocol
