"""Fault injection between a server and its clients, for tests: stalled or slow connections.

As on a broken network, clients receive no error, and their data is only stalled or delayed. Data
sent during a fault is delivered later, in order.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, cast


class Faults:
    """The injected faults, which stall or delay data between a server and its clients."""

    def __init__(self) -> None:
        self._delay = 0.0
        self._is_cut = False
        self._waiting: deque[Callable[[], None]] = deque()

    def cut(self) -> None:
        """Queue all traffic in both directions instead of delivering it, until `heal` is called."""
        self._is_cut = True

    def slow(self, seconds: float) -> None:
        """Delay all traffic in both directions by `seconds`, until `heal` is called."""
        self._delay = seconds

    def heal(self) -> None:
        """Remove all faults, and deliver the data that was held back."""
        self._is_cut, self._delay = False, 0.0
        while self._waiting:
            self._waiting.popleft()()

    def carry(self, deliver: Callable[[], None], *, is_late: bool = False) -> None:
        """Call `deliver` as soon as the injected faults allow.

        After `cut`, the call is queued until `heal`. After `slow`, the call is delayed, unless
        `is_late` indicates that the delay has already elapsed. Without a fault, the call is
        immediate.
        """
        if self._is_cut:
            self._waiting.append(deliver)
        elif self._delay and not is_late:
            late = partial(self.carry, deliver, is_late=True)
            asyncio.get_running_loop().call_later(self._delay, late)
        else:
            deliver()


class FaultyProtocol:
    """Wraps a server's protocol to inject faults into one connection."""

    def __init__(self, protocol: asyncio.Protocol, faults: Faults) -> None:
        self.protocol = protocol
        self._faults = faults

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Pass a fault-injecting transport to the protocol."""
        self.protocol.connection_made(cast("Any", FaultyTransport(transport, self, self._faults)))

    def data_received(self, data: bytes) -> None:
        """Receive bytes from the client."""
        self._faults.carry(lambda: self.protocol.data_received(data))

    def __getattr__(self, name: str) -> Any:  # the end of the connection, and back-pressure
        return getattr(self.protocol, name)


class FaultyTransport:
    """Wraps the server's transport to inject faults."""

    def __init__(self, transport: Any, protocol: FaultyProtocol, faults: Faults) -> None:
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
        """Return the server's protocol."""
        return self._protocol.protocol
