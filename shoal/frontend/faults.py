"""Faults between a server and its clients, for tests: connections that stall, or are slow.

A test's clients see what they would see of a host behind a broken network: no error, only silence
or delay. What was sent meanwhile arrives later, in order.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, cast


class Faults:
    """Decides when bytes pass between clients and a server."""

    def __init__(self) -> None:
        self._delay = 0.0
        self._is_cut = False
        self._waiting: deque[Callable[[], None]] = deque()

    def cut(self) -> None:
        """Let nothing pass, both ways."""
        self._is_cut = True

    def slow(self, seconds: float) -> None:
        """Delay all bytes by so many seconds, both ways."""
        self._delay = seconds

    def heal(self) -> None:
        """Let everything pass again, and what was held back first."""
        self._is_cut, self._delay = False, 0.0
        while self._waiting:
            self._waiting.popleft()()

    def carry(self, deliver: Callable[[], None], *, is_late: bool = False) -> None:
        """Call `deliver` now, later, or when the fault is over."""
        if self._is_cut:
            self._waiting.append(deliver)
        elif self._delay and not is_late:
            late = partial(self.carry, deliver, is_late=True)
            asyncio.get_running_loop().call_later(self._delay, late)
        else:
            deliver()


class FaultyProtocol:
    """A connection between a client and a server's protocol, with faults on the way."""

    def __init__(self, protocol: asyncio.Protocol, faults: Faults) -> None:
        self.protocol = protocol
        self._faults = faults

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take the socket."""
        self.protocol.connection_made(cast("Any", FaultyTransport(transport, self, self._faults)))

    def data_received(self, data: bytes) -> None:
        """Take bytes of the client."""
        self._faults.carry(lambda: self.protocol.data_received(data))

    def __getattr__(self, name: str) -> Any:  # the end of the connection, and back-pressure
        return getattr(self.protocol, name)


class FaultyTransport:
    """The server's end of such a connection."""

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
        """Close the connection behind what was sent."""
        self._faults.carry(self._transport.close)

    def set_protocol(self, protocol: asyncio.Protocol) -> None:
        """Have another protocol take the connection."""
        self._protocol.protocol = protocol

    def get_protocol(self) -> asyncio.Protocol:
        """Return the server's protocol."""
        return self._protocol.protocol
