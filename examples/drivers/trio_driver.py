"""A custom driver that runs a `Memberlist`, or a state machine with the same effects, on Trio.

    python trio_driver.py ann 127.0.0.1:7946 &
    python trio_driver.py bob 127.0.0.1:7947 127.0.0.1:7946 &

Beyond loopback, set `KEY` to the same output of `openssl rand -hex 32` for all members.
`docs/how-to/driver.md` lists what a driver has to do for each effect. Needs `trio`.
"""

from __future__ import annotations

import os
import signal
from argparse import ArgumentParser, RawTextHelpFormatter
from collections.abc import Callable
from contextlib import suppress
from inspect import iscoroutinefunction
from math import inf
from random import Random
from typing import Any, Generic, TypeVar

import trio

from memberlist import (
    Address,
    CloseStream,
    Config,
    Keyring,
    Memberlist,
    MemberlistLeft,
    OpenStream,
    SendDatagram,
    SendStream,
    parse_address,
)
from shoal.drivers.exposure import check_secured
from shoal.drivers.resolver import Resolver
from shoal.drivers.shared import (
    CHUNK,
    LINGER,
    Destination,
    Machine,
    Tried,
    bind,
    local_address,
    seen_from,
    stream_timeout,
    unsent_datagrams,
)

#: The number of queued writes on a stream above which the driver throttles reading from the stream.
WAITING_MAX = 16

_M = TypeVar("_M", bound=Machine)
_T = TypeVar("_T")


class Stream:
    """One connection and its queue of outgoing data."""

    def __init__(self) -> None:
        self.life = trio.CancelScope()
        self.unsent, self._to_write = trio.open_memory_channel[tuple[bytes, bool]](inf)
        self.writing = trio.Lock()
        self.is_open = False
        self.has_ended = False  # whether the end was reported to the machine

    def finish(self, linger: float) -> None:
        """Close the connection after all queued data is written, or cancel a pending connect."""
        self.unsent.close()
        self.life.deadline = trio.current_time() + linger if self.is_open else -inf

    async def write(self, connection: trio.SocketStream) -> None:
        """Write queued data until `finish` is called."""
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data, eof in self._to_write:
                async with self.writing:
                    await connection.send_all(data)
                if eof:
                    await connection.send_eof()
            await connection.aclose()  # this also stops the reader


class Driver(Generic[_M]):
    """Owns the sockets of one state machine.

    Run `await nursery.start(driver.run)`, then use `call`.

    Cancel `run` to close all sockets immediately. Leave the cluster first, or the other members
    will report this member as failed.
    """

    def __init__(
        self,
        make: Callable[[Address, float], _M],
        on_event: Callable[[Any], object],
        host: str = "127.0.0.1",
        port: int = 0,
        *,
        plaintext: bool = False,
    ) -> None:
        if iscoroutinefunction(on_event):
            raise TypeError("`on_event` must be a plain function: it is never awaited")
        self._udp, self._tcp = bind(host, port)
        self.address = local_address(self._tcp)
        try:
            self.machine = make(self.address, trio.current_time())
            check_secured(self.machine, self.address, plaintext=plaintext)
        except BaseException:
            self._udp.close()
            self._tcp.close()
            raise
        self._on_event = on_event
        self._is_notifying = False
        self._streams: dict[int, Stream] = {}
        self._resolver = Resolver()
        self._tried: Tried = {}
        self._alarm = trio.CancelScope()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._tcp))
        with trio.socket.from_stdlib_socket(self._udp) as packets:
            try:
                async with listener, trio.open_nursery() as self._nursery:
                    self._nursery.start_soon(self._receive, packets)
                    self._nursery.start_soon(trio.serve_listeners, self._accept, [listener])
                    self._nursery.start_soon(self._keep_time)
                    self._pump()
                    task_status.started()
            finally:  # `on_event` may have responded to a query, and then raised.
                for packet in unsent_datagrams(self.machine):
                    self._send(packet.to, packet.data)

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of the state machine with the current time, then handle all outputs."""
        result = method(*args, trio.current_time(), **options)
        self._pump()
        return result

    def _pump(self) -> None:
        """Handle all outputs and set the timer; `on_event` may use `call`."""
        if self._is_notifying:  # The outer call continues, so the events stay in order.
            return
        while (output := self.machine.poll()) is not None:
            match output:
                case SendDatagram(to, data):
                    self._send(to, data)
                case OpenStream(number, to, timeout):
                    self._streams[number] = Stream()
                    self._nursery.start_soon(self._open, number, to, timeout)
                case SendStream(number, data, eof):
                    if number in self._streams:  # otherwise the stream's end was already reported
                        with suppress(trio.ClosedResourceError):
                            self._streams[number].unsent.send_nowait((data, eof))
                case CloseStream(number):
                    if number in self._streams:
                        self._streams[number].finish(max(LINGER, stream_timeout(self.machine)))
                case event:
                    self._notify(event)
        due = self.machine.next_timeout()
        self._alarm.deadline = inf if due is None else due

    def _send(self, to: Address, data: bytes) -> None:
        with suppress(OSError):  # the protocol tolerates lost packets
            self._udp.sendto(data, seen_from(self.address, to))

    def _notify(self, event: object) -> None:
        self._is_notifying = True
        try:
            self._on_event(event)
        finally:
            self._is_notifying = False

    async def _keep_time(self) -> None:
        while True:
            with self._alarm:
                await trio.sleep_forever()
            self._alarm = trio.CancelScope()
            self.call(self.machine.handle_timeout)

    async def _receive(self, packets: trio.socket.SocketType) -> None:
        while True:
            with suppress(OSError):  # an ICMP error for an undeliverable packet
                data, source = await packets.recvfrom(CHUNK)
                self.call(self.machine.receive_datagram, data, source[:2])  # IPv6 gives 4-tuples

    # --- streams: one task reads, one writes

    async def _accept(self, connection: trio.SocketStream) -> None:
        try:
            source = connection.socket.getpeername()[:2]
        except OSError:  # reset before it was accepted
            return
        number = self.machine.stream_accepted(source, trio.current_time())
        if number >= 0:  # otherwise the state machine has stopped
            self._streams[number] = Stream()
            with self._streams[number].life:
                await self._talk(number, connection, self._pump)
            self._forget(number)

    async def _open(self, number: int, to: Address, limit: float) -> None:
        stream = self._streams[number]
        with stream.life, suppress(OSError, trio.TooSlowError):
            with trio.fail_after(limit):
                connection = await self._connect(
                    Destination(to, limit, self.machine, self.address, self._tried)
                )
            await self._talk(
                number, connection, lambda: self.call(self.machine.stream_opened, number)
            )
        if not stream.is_open:
            stream.has_ended = True
            self.call(self._resolver.report_failure, self.machine, number, to)
        self._forget(number)

    async def _connect(self, to: Destination) -> trio.SocketStream:
        found = self._resolver.start(to.address)
        while not found.done():  # noqa: ASYNC110 - another thread completes it
            await trio.sleep(0.01)
        addresses = found.result()
        for address, timeout in to.attempts(addresses):
            with suppress(OSError), trio.move_on_after(timeout):
                return await trio.open_tcp_stream(*address)
        raise OSError(f"cannot connect to any of {addresses}")

    async def _talk(
        self, number: int, connection: trio.SocketStream, begin: Callable[[], None]
    ) -> None:
        stream = self._streams[number]
        async with connection, trio.open_nursery() as nursery:
            nursery.start_soon(stream.write, connection)
            stream.is_open = True
            begin()
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await connection.receive_some(CHUNK):
                    self.call(self.machine.stream_received, number, data)
                    if stream.unsent.statistics().current_buffer_used > WAITING_MAX:
                        async with stream.writing:
                            pass  # back-pressure: wait for the peer to read its responses
            self._end(number)
            stream.finish(max(LINGER, stream_timeout(self.machine)))

    def _end(self, number: int) -> None:
        """Report a stream's end to the state machine, once."""
        if not self._streams[number].has_ended:
            self._streams[number].has_ended = True
            self.call(self.machine.stream_closed, number)

    def _forget(self, number: int) -> None:
        self._end(number)
        del self._streams[number]


async def main(name: str, address: str, *seeds: str) -> None:
    """Run one member until Ctrl-C, and print its events."""
    left = trio.Event()

    def report(event: object) -> None:
        print(event, flush=True)
        if isinstance(event, MemberlistLeft):
            left.set()

    def make(bound: Address, now: float) -> Memberlist:
        keyring = Keyring([bytes.fromhex(key)]) if (key := os.environ.get("KEY")) else None
        return Memberlist(name, bound, Config.lan(), rng=Random(), now=now, keyring=keyring)

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            driver = Driver(make, report, *parse_address(address, 7946))
            await nursery.start(driver.run)
            if seeds:
                driver.call(driver.machine.join, [parse_address(seed, 7946) for seed in seeds])
            await anext(signals)
            driver.call(driver.machine.leave)
            await left.wait()
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", nargs="?", default="ann")
    parser.add_argument("address", nargs="?", default="127.0.0.1:7946", help="HOST:PORT")
    parser.add_argument("seeds", nargs="*", help="the addresses to join")
    args = parser.parse_args()
    trio.run(main, args.name, args.address, *args.seeds)
