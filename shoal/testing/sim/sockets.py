"""TCP and UDP between simulated hosts: the kernel's side of a socket.

No operation blocks; an operation that would block raises `BlockingIOError`. Packets use the same
links as Shoal's own traffic, so the same partitions, delays and losses affect them.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable
from enum import Enum
from itertools import count
from math import inf
from typing import Any, Final

from memberlist.testing.network import Link
from shoal.errors import describe_errno
from shoal.testing.errors import refuse
from shoal.testing.sim.network import RETRANSMISSION, Network
from shoal.testing.sim.process import Process
from shoal.testing.sim.trace import Kind

Address = tuple[str, int]

#: The readiness of a socket, with the values of `select.POLLIN` and `select.POLLOUT`.
READ: Final = 1
WRITE: Final = 4

ANY: Final = "0.0.0.0"  # noqa: S104 - no real socket is bound
LOOPBACK: Final = "127.0.0.1"

#: The first simulated file descriptor. The number is so high that a real system call on a simulated
#: descriptor fails with `EBADF`.
FIRST_DESCRIPTOR: Final = 1 << 24

#: The TCP window: the maximum number of bytes that have been sent and that the peer has not read.
WINDOW: Final = 1 << 18

#: The maximum size of a datagram in bytes, and the maximum number of datagrams that a socket
#: buffers.
DATAGRAM_SIZE_MAX: Final = 65507
DATAGRAMS_MAX: Final = 256

#: Seconds that a packet takes within one host.
LOCAL_LATENCY: Final = 5e-5

EPHEMERAL_PORTS: Final = range(32768, 61000)


def os_error(number: int) -> OSError:
    """Return the exception that Python raises for an error number."""
    return OSError(number, describe_errno(number))


class Control(Enum):
    """A TCP segment without data."""

    SYN = 1
    SYN_ACK = 2
    FIN = 3
    RST = 4


class Sockets:
    """The sockets of all hosts.

    Attributes:
        world: The simulation that contains the hosts.
        network: Provides the time and the state of the links.
        open: The open sockets, by descriptor.
        bound: The bound sockets, by host, socket class and port.
    """

    def __init__(self, world: Any, network: Network) -> None:
        self.world = world
        self.network = network
        self.open: dict[int, Endpoint] = {}
        self.bound: dict[tuple[str, type, int], list[Endpoint]] = {}
        self.descriptors = count(FIRST_DESCRIPTOR)
        self._ports = count()
        self._explained: set[tuple[str, int]] = set()

    def find(self, file: Any) -> Endpoint | None:
        """Return the open socket for a file descriptor or an object with `fileno`, or None."""
        return self.open.get(file if isinstance(file, int) else file.fileno())

    def was_closed(self, descriptor: int) -> bool:
        """Return whether a descriptor belonged to a simulated socket that is now closed."""
        return descriptor >= FIRST_DESCRIPTOR and descriptor not in self.open

    def resolve(self, name: str, asker: Any) -> str:
        """Return the simulated IP address of the host `name`.

        Raise `CannotSimulate` if `name` is not the name or address of a simulated host, a loopback
        address or a wildcard address.
        """
        name = name.lower().removesuffix(".")
        if name in ("", ANY, "::"):
            return ANY
        if name in ("localhost", "::1"):
            return LOOPBACK
        if name in self.world.hosts:
            return str(self.world.hosts[name].address)
        self.route(name, asker)
        return name

    def route(self, address: str, sender: Any) -> Any:
        """Return the host that receives the packets that `sender` sends to an IP address."""
        for host in self.world.hosts.values():
            if host.address == address:
                return host
        if address == ANY or (address.startswith("127.") and address.replace(".", "").isdigit()):
            return sender
        return refuse("a host outside the simulation", self.world.loop, where=address)

    def free_port(self, host: Any, kind: type) -> int:
        for _ in EPHEMERAL_PORTS:
            port = EPHEMERAL_PORTS[next(self._ports) % len(EPHEMERAL_PORTS)]
            if not self.bound.get((host.name, kind, port)):
                return port
        raise os_error(errno.EADDRNOTAVAIL)

    def receiver(self, host: Any, kind: type, to: Address) -> Any:
        """Return the socket that receives packets for an address, or None."""
        bound = self.bound.get((host.name, kind, to[1]), ())
        for endpoint in bound:
            if endpoint.local[0] in (ANY, to[0]):
                return endpoint
        if bound and (host.name, to[1]) not in self._explained:
            self._explained.add((host.name, to[1]))
            why = f"port {to[1]} is bound to {bound[0].local[0]} only"
            self.world.record(host.name, Kind.NOTE, f"rejects traffic for {to[0]}: {why}")
        return None

    def latency(self, source: Any, to: Any) -> float | None:
        """Return the delay in seconds of a packet from host `source` to host `to`; None if lost."""
        if source.is_off or to.is_off:
            return None
        if source is to:
            return LOCAL_LATENCY
        if not self.network.reaches(source.name, to.name) or self.network.loses():
            return None
        return self.network.lag(source.name, to.name)

    def path(self, source: Any, to: Any) -> list[Link]:
        """Return the throttled links between two hosts."""
        return self.network.host_path(source.name, to.name) if self.network.links else []

    def at(self, time: float, function: Callable[[], object]) -> None:
        """Add a call of `function` at the virtual time `time` to the simulator's event queue."""
        self.network.at(time, _call, "", function)

    def close_all(self, process: Process, *, abort: bool) -> None:
        """Close the sockets of a process; with `abort`, reset them and discard unsent data."""
        for endpoint in [each for each in self.open.values() if each.process is process]:
            endpoint.close(abort=abort)

    def connections(self, host: Any) -> list[Stream]:
        """Return a host's connections to other hosts."""
        return [
            each
            for each in self.open.values()
            if isinstance(each, Stream) and each.host is host and each.is_remote
        ]


def _call(_: str, function: Callable[[], object], __: None) -> None:
    function()


class Endpoint:
    """The state that TCP and UDP sockets have in common.

    Attributes:
        descriptor: The simulated file descriptor.
        host: The socket's host.
        process: The process that owns the socket.
        local: The bound address; the port is 0 before `bind`.
        remote: The peer's address after `connect`.
        error: The pending error number, or 0.
        watchers: Called whenever the socket's readiness may have changed.
        is_shared: Whether other sockets may bind the same port. The simulator allows port sharing
            for an IPv6 socket, and for a socket with `SO_REUSEPORT`.
        is_store: Whether the socket is the port of a Shoal store, or is connected to one.
        user_timeout: `TCP_USER_TIMEOUT` in seconds: how long sent data may stay undelivered.
    """

    def __init__(self, sockets: Sockets, host: Any, process: Process) -> None:
        self._sockets = sockets
        self.descriptor = next(sockets.descriptors)
        self.host, self.process = host, process
        self.local: Address = (ANY, 0)
        self.remote: Address | None = None
        self.error = 0
        self.watchers: dict[object, Callable[[], object]] = {}
        self.is_closed = self.is_shared = self.is_store = False
        self.user_timeout = inf
        sockets.open[self.descriptor] = self

    @property
    def events(self) -> int:
        """A bit mask of the operations that would not block: `READ`, `WRITE`, both or neither."""
        raise NotImplementedError

    def notify(self) -> None:
        """Call the `watchers` callbacks, because the socket's readiness may have changed."""
        for watcher in list(self.watchers.values()):
            watcher()

    def bind(self, address: Address) -> None:
        """Bind to an address of this host; port 0 selects a free port."""
        sockets, (ip, port) = self._sockets, address
        if self.local[1]:
            raise os_error(errno.EINVAL)
        if sockets.route(ip, self.host) is not self.host:
            raise os_error(errno.EADDRNOTAVAIL)
        port = port or sockets.free_port(self.host, type(self))
        bound = sockets.bound.setdefault((self.host.name, type(self), port), [])
        for other in bound:
            overlaps = ANY in (ip, other.local[0]) or ip == other.local[0]
            if overlaps and not (self.is_shared or other.is_shared):
                raise os_error(errno.EADDRINUSE)
        bound.append(self)
        self.local = ip, port

    def _source(self, to: str) -> Address:
        """Return the source address for packets to the IP address `to`; bind a port if needed."""
        if not self.local[1]:
            self.bind((ANY, 0))
        if self.local[0] not in (ANY, LOOPBACK):
            return self.local
        return (LOOPBACK if to in (ANY, LOOPBACK) else self.host.address), self.local[1]

    def close(self, *, abort: bool = False) -> None:  # noqa: ARG002 - used by `Stream`
        """Close the socket, and release its file descriptor and its bound port."""
        self.is_closed = True
        self._sockets.open.pop(self.descriptor, None)
        bound = self._sockets.bound.get((self.host.name, type(self), self.local[1]), [])
        if self in bound:
            bound.remove(self)
        self.watchers.pop(READ, None)
        self.watchers.pop(WRITE, None)
        self.notify()


class Datagrams(Endpoint):
    """A UDP socket."""

    def __init__(self, sockets: Sockets, host: Any, process: Process) -> None:
        super().__init__(sockets, host, process)
        self._inbox: deque[tuple[bytes, Address]] = deque()

    @property
    def events(self) -> int:
        """A bit mask of the operations that would not block: `READ`, `WRITE`, both or neither."""
        return READ | WRITE if self._inbox or self.is_closed else WRITE

    def connect(self, address: Address) -> None:
        """Set the default destination, and accept datagrams only from that address."""
        self.local = self._source(address[0])
        self.remote = address

    def send(self, data: bytes, to: Address | None = None) -> int:
        """Send a datagram, which may be lost, delayed or duplicated."""
        sockets, to = self._sockets, to or self.remote
        if to is None:
            raise os_error(errno.EDESTADDRREQ)
        if len(data) > DATAGRAM_SIZE_MAX:
            raise os_error(errno.EMSGSIZE)
        target, source = sockets.route(to[0], self.host), self._source(to[0])

        def arrive() -> None:
            if (receiver := sockets.receiver(target, Datagrams, to)) is not None:
                receiver.deliver(data, source)

        network = sockets.network
        for _ in range(2 if network.duplicates() else 1):
            if (seconds := sockets.latency(self.host, target)) is not None:
                leaves = network.queue_packet(sockets.path(self.host, target), len(data))
                if leaves is not None:
                    sockets.at(max(sockets.world.loop.time(), leaves) + seconds, arrive)
        return len(data)

    def deliver(self, data: bytes, source: Address) -> None:
        """Buffer a datagram, unless the buffer is full or `connect` has selected another peer."""
        if self.remote in (None, source) and len(self._inbox) < DATAGRAMS_MAX:
            self._inbox.append((data, source))
            self.notify()

    def receive(self, size: int, *, peek: bool = False) -> tuple[bytes, Address | None]:
        """Return the next datagram, truncated to `size` bytes, and the sender's address."""
        if not self._inbox:
            raise os_error(errno.EAGAIN)
        data, source = self._inbox[0] if peek else self._inbox.popleft()
        return data[:size], source


class Stream(Endpoint):
    """A TCP socket: either a listener or one end of a connection.

    Segments arrive in order. A lost segment is retransmitted, and delays the segments after it.
    """

    def __init__(self, sockets: Sockets, host: Any, process: Process) -> None:
        super().__init__(sockets, host, process)
        self.is_connected = False
        self._backlog: deque[Stream] | None = None
        self._peer: Stream | None = None
        self._target = host
        self._inbox = bytearray()
        self._outbox: deque[bytes | Control] = deque()
        self._in_flight: deque[tuple[float, bytes | Control]] = deque()
        self._stalled_since = inf  # when the oldest queued segment was first lost
        self._unread = 0  # bytes that were sent and that the peer has not read
        self._is_waiting = self._has_sent_fin = self._is_at_eof = self._is_reset = False

    @property
    def is_remote(self) -> bool:
        """Whether this socket is connected to another host and has not been reset."""
        return self.is_connected and not self._is_reset and self._target is not self.host

    @property
    def events(self) -> int:
        """A bit mask of the operations that would not block: `READ`, `WRITE`, both or neither."""
        if self._is_reset or self.is_closed:
            return READ | WRITE
        readable = READ if self._inbox or self._is_at_eof or self._backlog else 0
        return readable | (WRITE if self.is_connected and self._unread < WINDOW else 0)

    def listen(self) -> None:
        """Accept connections from now on."""
        self._source(ANY)
        if self._backlog is None:
            self._backlog = deque()

    def accept(self) -> Stream:
        """Return the next incoming connection."""
        if self._backlog is None or self._is_at_eof:
            raise os_error(errno.EINVAL)
        if not self._backlog:
            raise os_error(errno.EAGAIN)
        return self._backlog.popleft()

    def connect(self, address: Address) -> None:
        """Start the handshake; the socket becomes writable when the handshake succeeds or fails."""
        if self.remote is not None:
            raise os_error(errno.EISCONN if self.is_connected else errno.EALREADY)
        address = (LOOPBACK if address[0] == ANY else address[0]), address[1]
        self._target = self._sockets.route(address[0], self.host)
        self.local, self.remote = self._source(address[0]), address
        self._queue(Control.SYN)

    def pair(self, other: Stream) -> None:
        """Connect to another socket without a handshake."""
        for one, two in ((self, other), (other, self)):
            one._peer, one._target, one.remote = two, two.host, two.local  # noqa: SLF001

    def send(self, data: bytes, _: Address | None = None) -> int:
        """Queue as much of `data` as fits in the TCP window; return the number of bytes queued."""
        self._raise_pending()
        if self._is_reset or self._has_sent_fin or self.remote is None:
            raise os_error(errno.EPIPE)
        if not self.events & WRITE:
            raise os_error(errno.EAGAIN)
        data = data[: WINDOW - self._unread]
        self._unread += len(data)
        network = self._sockets.network
        if len(data) > 1 and network.loses():  # TCP does not preserve message boundaries
            middle = network.rng.randrange(1, len(data))
            self._queue(data[:middle])
            self._wait(self._sockets.world.loop.time() + RETRANSMISSION)
            self._queue(data[middle:])
        elif data:
            self._queue(data)
        return len(data)

    def receive(self, size: int, *, peek: bool = False) -> tuple[bytes, Address | None]:
        """Receive at most `size` bytes, and return `(data, None)`.

        `data` is empty at the end of the stream. The None stands in for the sender's address, which
        only a datagram socket returns.
        """
        if not self._inbox:
            self._raise_pending()
            if self.remote is None:
                raise os_error(errno.ENOTCONN)
            if not (self._is_at_eof or self._is_reset):
                raise os_error(errno.EAGAIN)
        data = bytes(self._inbox[:size])
        if data and not peek and self._peer is not None:
            del self._inbox[:size]
            self._peer._unread -= len(data)  # noqa: SLF001
            self._peer.notify()
        return data, None

    def shutdown(self, *, reading: bool, writing: bool) -> None:
        """Shut down the reading side, the writing side or both sides of the connection."""
        if reading:
            self._is_at_eof = True
            self.notify()
        if writing and self.is_connected and not self._has_sent_fin and not self._is_reset:
            self._has_sent_fin = True
            self._queue(Control.FIN)

    def reset(self) -> None:
        """Break the connection: both ends get `ECONNRESET`, and unsent data is lost."""
        if not self._is_reset:
            self._break(errno.ECONNRESET)
            if self._peer is not None:
                self._queue(Control.RST)

    def close(self, *, abort: bool = False) -> None:
        """Close the socket; as on Linux, the connection is reset if received data is unread."""
        super().close()
        while self._backlog:
            self._backlog.popleft().close(abort=True)
        if abort or not self.is_connected:
            self.reset()
        elif self._inbox and not self._is_reset:
            self._is_reset = True
            self._queue(Control.RST)
        else:
            self.shutdown(reading=True, writing=True)

    def _raise_pending(self) -> None:
        number, self.error = self.error, 0
        if number:
            raise os_error(number)

    def _break(self, number: int) -> None:
        self._is_reset, self.error = True, number
        self._outbox.clear()
        self.notify()

    # --- the wire

    def _queue(self, segment: bytes | Control) -> None:
        self._outbox.append(segment)
        now = self._sockets.world.loop.time()
        if now > self._sockets.network.now:  # the process is still in a blocking call
            self._wait(now)
        self._transmit()

    def _wait(self, until: float) -> None:
        def resume() -> None:
            self._is_waiting = False
            self._transmit()

        if not self._is_waiting:
            self._is_waiting = True
            self._sockets.at(until, resume)

    def _transmit(self) -> None:
        sockets, now = self._sockets, self._sockets.network.now
        if self._is_waiting or not self._outbox:
            return
        seconds = sockets.latency(self.host, self._target)
        if seconds is None:
            self._stalled_since = min(self._stalled_since, now)
            self._wait(now + RETRANSMISSION)
            if now - self._stalled_since >= self.user_timeout and not self._is_reset:
                self._break(errno.ETIMEDOUT)
                self._queue(Control.RST)
            return
        self._stalled_since = inf
        if path := sockets.path(self.host, self._target):
            segments, leaves = self._queue_on(path)
        else:
            segments, leaves, self._outbox = self._outbox, now, deque()
        arrival = max(leaves + seconds, self._in_flight[-1][0] if self._in_flight else 0.0)
        self._in_flight.extend((arrival, segment) for segment in segments)
        sockets.at(arrival, self._arrive)

    def _queue_on(self, path: list[Link]) -> tuple[deque[bytes | Control], float]:
        """Move one segment from the outbox to throttled links; return it, and when it leaves."""
        first = self._outbox.popleft()
        data = b"" if isinstance(first, Control) else first
        while data and self._outbox and len(data) < 1460 and type(self._outbox[0]) is bytes:
            data += self._outbox[0]
            self._outbox.popleft()
        size, leaves, again = self._sockets.network.queue_segment(path, len(data))
        if size < len(data):
            self._outbox.appendleft(data[size:])
        if self._outbox or again > self._sockets.network.now:
            self._wait(again)
        return deque([data[:size] or first]), leaves

    def _arrive(self) -> None:
        while self._in_flight and self._in_flight[0][0] <= self._sockets.network.now:
            _, segment = self._in_flight.popleft()
            if segment is Control.SYN:
                self._reach_listener()
            elif self._peer is not None:
                self._peer._take(segment)  # noqa: SLF001

    def _reach_listener(self) -> None:
        assert self.remote is not None
        if self._is_reset:  # closed during the handshake
            return
        if self._target.is_off:
            self._queue(Control.SYN)
            return
        listener = self._sockets.receiver(self._target, Stream, self.remote)
        if listener is None or listener._backlog is None:  # noqa: SLF001
            self._break(errno.ECONNREFUSED)
            return
        accepted = Stream(self._sockets, self._target, listener.process)
        accepted.local, accepted.is_connected = self.remote, True
        self.is_store = accepted.is_store = listener.is_store
        self.pair(accepted)
        accepted._queue(Control.SYN_ACK)
        listener._backlog.append(accepted)  # noqa: SLF001
        listener.notify()

    def _take(self, segment: bytes | Control) -> None:
        if self._is_reset:
            return
        if segment is Control.RST:
            self._break(errno.ECONNRESET if self.is_connected else errno.ECONNREFUSED)
        elif segment is Control.SYN_ACK:
            self.is_connected = True
        elif isinstance(segment, Control):
            self._is_at_eof = True
        elif self.is_closed:
            self._is_reset = True
            self._queue(Control.RST)
        else:
            self._inbox += segment
        self.notify()
