"""Simulated TCP connections between two hosts.

This module simulates both endpoints of each connection, the order of the bytes, half-closed
connections, and the effects of a crash, a pause or a cut link. The module does not interpret the
transmitted bytes. Only the simulator uses this module.

A connection delivers all bytes in order, and packet loss only delays the delivery. If a cut link
drops a segment, or if `TRANSMISSIONS_MAX` transmissions of a segment are lost (as with `loss=1.0`),
that direction of the connection stalls permanently. A state machine must then close the connection
after a timeout. A paused process still accepts connections, because the kernel completes the
handshake.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Any, Final

from attrs import define, field

from memberlist.node import Address
from memberlist.outputs import CloseStream, OpenStream, SendStream

#: Linux's minimum retransmission timeout in seconds: the delay that a lost packet causes.
RETRANSMISSION_TIMEOUT: Final = 0.2

#: The maximum number of times that one segment is transmitted.
TRANSMISSIONS_MAX: Final = 1000


@define(eq=False)
class End:
    """One side of a connection.

    Attributes:
        name: The name of the state machine that owns this side of the connection.
        machine: The state machine that owns this side. After a restart, the new state machine has
            the same name, but receives no events from this connection.
        number: The number by which the state machine identifies the stream. On the accepting side,
            the number is None until the state machine's `stream_accepted` has been called.
        peer: The other end of the connection; None until the connection attempt has reached a
            running or paused process.
        sending: Whether this side may still write.
        receiving: Whether this side may still be notified of data or of the end of the stream.
        clock: The virtual time, in seconds, at which this side's latest segment reaches the peer.
            Later segments never arrive earlier. The value is `inf` after a segment was lost
            permanently.
        unsent: The data that waits for a throttled link. None stands for the end of the stream.
    """

    name: str
    machine: Any
    number: int | None = None
    peer: End | None = None
    sending: bool = True
    receiving: bool = True
    clock: float = 0.0
    unsent: deque[memoryview | None] = field(factory=deque)


class Connections:
    """All connections of a simulated network.

    Attributes:
        opened: The total number of connection attempts, including failed attempts.
        bytes: The number of bytes that were written to the connections.
    """

    def __init__(self, network: Any, *, chunk: int) -> None:
        self.opened = self.bytes = 0
        self._network = network
        self._chunk = chunk
        self._ends: dict[tuple[str, int], End] = {}

    def __len__(self) -> int:
        """Return the number of open connection endpoints."""
        return len(self._ends)

    # --- effects of machines

    def open(self, name: str, output: OpenStream, to: str, source: Address) -> None:
        """Open a connection from the member `name` to the member `to`."""
        self.opened += 1
        network = self._network
        end = End(name, network.machines[name], output.stream)
        self._ends[name, output.stream] = end
        if network.reaches(name, to) and network.reaches(to, name):
            network.at(self._handshake(name, to), self._answer, to, end, source)
        else:
            network.at(network.now + output.timeout, self._ended, name, end, None)

    def write(self, name: str, output: SendStream) -> None:
        """Send `output.data` on a stream; if `output.eof` is set, shut down the sending side."""
        end = self._ends.get((name, output.stream))
        if end is None or end.peer is None or not end.sending:
            return
        self.bytes += len(output.data)
        self._write(end, output.data, eof=output.eof)

    def close(self, name: str, output: CloseStream) -> None:
        """Close one end; the peer receives EOF after the bytes that were already written."""
        end = self._ends.get((name, output.stream))
        if end is not None:
            self._close(end)

    def close_all(self, name: str) -> None:
        """Close the streams that the exiting member `name` has opened or accepted."""
        for end in [end for end in self._ends.values() if end.name == name]:
            self._close(end)

    def _close(self, end: End) -> None:
        assert end.number is not None
        del self._ends[end.name, end.number]
        end.receiving = False
        if end.peer is not None and end.sending:
            self._write(end, b"", eof=True)

    def _write(self, end: End, data: bytes, *, eof: bool) -> None:
        assert end.peer is not None
        end.sending = not eof
        if not self._network.path(end.name, end.peer.name):
            self._deliver(end, data, self._network.now, eof=eof)
            return
        is_idle = not end.unsent
        end.unsent += [memoryview(data), None] if eof else [memoryview(data)]
        if is_idle:
            self._drain(end.name, end, None)

    def _drain(self, name: str, end: End, _: None) -> None:
        network, peer = self._network, end.peer
        assert peer is not None
        data, again = end.unsent.popleft(), network.now
        if data is None:
            self._deliver(end, b"", network.now, eof=True)
        elif peer.receiving and end.clock != inf:
            size, leaves, again = network.queue_segment(network.path(name, peer.name), len(data))
            self._deliver(end, bytes(data[:size]), leaves, eof=False)
            if size < len(data):
                end.unsent.appendleft(data[size:])
        if end.unsent:
            network.at(again, self._drain, name, end, None)

    def _deliver(self, end: End, data: bytes, leaves: float, *, eof: bool) -> None:
        peer, at = end.peer, self._arrival(end, leaves)
        assert peer is not None
        for start in range(0, len(data), self._chunk):
            self._network.at(at, self._received, peer.name, peer, data[start : start + self._chunk])
        if eof:
            self._network.at(at, self._ended, peer.name, peer, None)

    def _handshake(self, source: str, to: str) -> float:
        """Return when a segment without data arrives. It waits behind the queued data."""
        network = self._network
        leaves = max([network.now, *(link.idle_at for link in network.path(source, to))])
        return float(leaves + network.lag(source, to))

    def _arrival(self, end: End, leaves: float) -> float:
        """Return when a segment arrives, or `inf` if it or an earlier one is lost permanently."""
        network, peer = self._network, end.peer
        assert peer is not None
        if network.reaches(end.name, peer.name) and network.reaches(peer.name, end.name):
            lag = network.lag(end.name, peer.name)
            for _ in range(TRANSMISSIONS_MAX):
                if not network.loses():
                    end.clock = max(end.clock, leaves + lag)
                    return end.clock
                lag += RETRANSMISSION_TIMEOUT
        end.clock = inf
        return end.clock

    # --- reports to machines

    def _answer(self, name: str, opener: End, source: Address) -> None:
        network = self._network
        back = self._handshake(name, opener.name)
        if name not in network.machines:  # No process listens there, so refuse the connection.
            network.at(back, self._ended, opener.name, opener, None)
            return
        opener.peer = end = End(name, network.machines[name], peer=opener)
        network.at(back, self._opened, opener.name, opener, None)
        self._accept(name, end, source)

    def _accept(self, name: str, end: End, source: Address) -> None:
        if not self._can_notify(name, end, self._accept, source):
            return

        def accept() -> None:
            end.number = number = end.machine.stream_accepted(source, self._network.clock(name))
            self._ends[name, number] = end
            self._network.pump(name)

        self._network.until_crash(name, accept)

    def _opened(self, name: str, end: End, _: None) -> None:
        if self._can_notify(name, end, self._opened, None):
            self._network.give(name, "stream_opened", (end.number,))

    def _received(self, name: str, end: End, data: bytes) -> None:
        if self._can_notify(name, end, self._received, data):
            self._network.give(name, "stream_received", (end.number, data))

    def _ended(self, name: str, end: End, _: None) -> None:
        """Report a peer's EOF or a failed connect to the state machine, with `stream_closed`."""
        if not self._can_notify(name, end, self._ended, None):
            return
        end.receiving = False
        assert end.number is not None
        if end.peer is None or not end.peer.receiving:  # The other side does not read either.
            end.sending = False
            self._ends.pop((name, end.number), None)  # A member that has left numbers all -1.
        self._network.give(name, "stream_closed", (end.number,))

    def _can_notify(self, name: str, end: End, again: Callable[..., object], what: Any) -> bool:
        """Return whether the state machine at the connection end `end` can take an input now."""
        if self._network.machines.get(name) is not end.machine or not end.receiving:
            return False
        return not self._network.held(name, again, name, end, what, lossy=False)
