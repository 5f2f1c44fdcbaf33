"""Run a state machine on asyncio: UDP, TCP and one timer on one event loop.

The driver owns only the sockets and the clock; the state machine makes every decision.
`Driver.call` passes one input to the state machine and then handles all resulting outputs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Generic, TypeVar, cast

from memberlist import Address, CloseStream, OpenStream, SendDatagram, SendStream
from memberlist.callbacks import check_not_coroutine, check_plain
from shoal.base import timeouts
from shoal.base.net.listeners import Acceptor
from shoal.drivers.exposure import check_secured
from shoal.drivers.resolver import Resolver
from shoal.drivers.shared import (
    CHUNK,
    LINGER,
    Destination,
    Machine,
    Tried,
    bind,
    describe,
    local_address,
    seen_from,
    stream_timeout,
    unsent_datagrams,
    warn,
)

#: The number of event-loop iterations needed to accept a connection and close it again. `close`
#: waits for this many iterations, because a connection that is just being accepted would stay open
#: if the event loop stopped earlier.
ACCEPTING = 4

#: The connections to accept per iteration, and those that may wait. A burst then waits in the
#: kernel, instead of exceeding `Config.streams_max` and displacing the streams of members.
ACCEPT_BATCH, BACKLOG = 32, 1024

_M = TypeVar("_M", bound=Machine)
_T = TypeVar("_T")


class Driver(asyncio.DatagramProtocol, Generic[_M]):
    """Owns the sockets of one state machine.

    Create the driver with `Driver.start`, pass inputs with `call`, and finish with `close`, all on
    the event loop's thread. An exception in a callback goes to the loop's exception handler, and
    the driver keeps running.

    Attributes:
        machine: The state machine, for read-only access. Pass inputs through `call`, which also
            handles the outputs.
        address: The address that UDP and TCP are bound to.
    """

    def __init__(self, machine: _M, address: Address, on_event: Callable[[Any], object]) -> None:
        self.machine = machine
        self.address = address
        self._on_event = on_event
        self._loop = asyncio.get_running_loop()
        self._resolver = Resolver()
        self._tried: Tried = {}
        self._timer: asyncio.Handle | None = None
        self._armed_for: float | None = None
        self._packets: asyncio.DatagramTransport | None = None
        self._is_over = False
        self._is_notifying = False
        self._congested = False
        self._freed = asyncio.Event()
        self._acceptor: Acceptor | None = None
        self._writers: dict[int, asyncio.StreamWriter] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}

    def __repr__(self) -> str:
        return describe(self, is_closed=self._is_over)

    @classmethod
    async def start(
        cls,
        make: Callable[[Address, float], _M],
        on_event: Callable[[Any], object],
        host: str = "127.0.0.1",
        port: int = 0,
        *,
        plaintext: bool = False,
    ) -> Driver[_M]:
        """Bind the sockets, create the state machine with `make(address, now)`, and run it.

        Unless `host` is a loopback address, the member needs a key. `plaintext=True` waives that,
        so that any host that reaches the port can join. The state machine is a `Memberlist`, or has
        one as its attribute `membership`.

        Raises:
            OSError: The address can't be bound.
            TypeError: `make` or `on_event` is async.
            ValueError: The member needs a key, and has none.
        """
        check_plain(make, "make")
        check_plain(on_event, "on_event")
        udp, tcp = bind(host, port)
        address = local_address(tcp)
        driver: Driver[_M] | None = None
        try:
            loop = asyncio.get_running_loop()
            machine = make(address, loop.time())
            check_secured(machine, address, plaintext=plaintext)
            driver = cls(machine, address, on_event)
            await loop.create_datagram_endpoint(lambda: driver, sock=udp)
            driver._acceptor = Acceptor(
                tcp, driver._new_stream, warn, batch=ACCEPT_BATCH, for_peers=True
            )
            await driver._acceptor.start(BACKLOG)
        except BaseException:  # `make` rejected its arguments, or this task was cancelled
            if driver is not None:
                driver._stop_listening()
            udp.close()
            tcp.close()
            raise
        driver.pump()
        return driver

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call `method(*args, now, **options)`, handle all outputs, and return the result.

        `method` is an input method of the state machine, and `now` is the event loop's time.

        Raises:
            RuntimeError: The driver is closed, or its event loop runs on another thread.
        """
        self._check_thread()
        if self._is_over:
            raise RuntimeError("the driver is closed")
        try:
            return method(*args, self._loop.time(), **options)
        finally:  # One of the state machine's callbacks may raise.
            self.pump()

    async def close(self) -> None:
        """Send the pending packets, and close all sockets.

        Leave the cluster first, or the other members will report this member as failed.
        """
        self._check_thread()
        if self._timer is not None:
            self._timer.cancel()
        assert self._acceptor is not None
        if not self._is_over:
            for packet in unsent_datagrams(self.machine):
                self._send(packet.to, packet.data)
        self._stop_listening()
        for task in self._tasks.values():
            task.cancel()
        for writer in self._writers.values():  # A task that has not started runs no `finally`.
            _abort(writer)
        with timeouts.shield_from_anyio():
            await self._acceptor.wait_closed()
            await asyncio.gather(*self._tasks.values(), return_exceptions=True)
            await self._freed.wait()
            for _ in range(ACCEPTING):
                await asyncio.sleep(0)

    def _check_thread(self) -> None:
        """Compare loops, not threads: a loop may move to another thread after `start`."""
        try:
            current = asyncio.get_running_loop()
        except RuntimeError:
            current = None
        if current is not self._loop and self._loop.is_running():
            raise RuntimeError(
                "call the driver on its event loop's thread, for example through"
                " `loop.call_soon_threadsafe`"
            )

    def _stop_listening(self) -> None:
        self._is_over = True
        if self._packets is not None:
            self._packets.abort()
        if self._acceptor is not None:
            self._acceptor.close()

    # --- datagrams: a send error is treated as packet loss, which the protocol tolerates ---------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Take over the UDP socket (asyncio calls this), also if `start` has been cancelled.

        uvloop does not close the transport of a cancelled `create_datagram_endpoint`.
        """
        self._packets = cast("asyncio.DatagramTransport", transport)

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        """Pass a packet to the state machine (asyncio calls this)."""
        try:
            self._input(self.machine.receive_datagram, data, addr[:2])  # IPv6 gives 4-tuples
        except asyncio.CancelledError as error:  # from a callback; uvloop would stop running
            self._report("a callback failed for a packet", error)

    def _send(self, to: Address, data: bytes) -> None:
        if self._packets is not None and not self._congested:
            # asyncio passes these to `error_received`. uvloop raises for the other IP version.
            with suppress(OSError, ValueError):
                self._packets.sendto(data, seen_from(self.address, to))

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's API
        """Record that the UDP socket has finished closing (asyncio calls this)."""
        self._freed.set()

    def pause_writing(self) -> None:
        """Start dropping packets, because the send buffer is full (asyncio calls this)."""
        self._congested = True

    def resume_writing(self) -> None:
        """Resume sending packets, because the send buffer has drained (asyncio calls this)."""
        self._congested = False

    # --- outputs ------------------------------------------------------------------------------

    def pump(self) -> None:
        """Handle all pending outputs of the state machine, and set the timer for its next timeout.

        Call this method after calling the state machine directly instead of through `Driver.call`.
        One `pump` is enough after several direct calls. The outputs of a call within `on_event` are
        handled after `on_event` returns.
        """
        self._check_thread()
        if self._is_notifying:
            return
        try:
            while not self._is_over and (output := self.machine.poll()) is not None:
                self._perform(output)
        finally:
            self._arm()

    def _perform(self, output: object) -> None:
        try:
            match output:
                case SendDatagram(to, data):
                    self._send(to, data)
                case OpenStream(stream, to, timeout):
                    self._spawn(stream, self._open(stream, to, timeout))
                case SendStream(stream, data, eof):
                    self._write(stream, data, eof=eof)
                case CloseStream(stream):
                    self._finish(stream)
                case event:
                    self._notify(event)
        except Exception as error:  # noqa: BLE001 - reported; the other outputs must not wait
            self._report(f"the transport failed for {type(output).__name__}", error)

    def _notify(self, event: object) -> None:
        self._is_notifying = True
        try:
            check_not_coroutine(self._on_event(event), "on_event")
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - reported
            self._report(f"on_event failed for {type(event).__name__}", error)
        finally:
            self._is_notifying = False

    def _report(self, message: str, error: BaseException) -> None:
        self._loop.call_exception_handler({"message": message, "exception": error})

    def _input(self, method: Callable[..., None], *args: Any) -> None:
        """Pass an input from the network, which may still arrive after `close`."""
        if not self._is_over:
            self.call(method, *args)

    def wake_by(self, at: float | None) -> None:
        """Ensure that the driver's timer fires no later than the state machine's new deadline `at`.

        `at` is in event-loop time; if `at` is None, the call has no effect. If the timer is unset
        or would fire after `at`, the timer is set to the state machine's `next_timeout()`. If an
        input changed only `next_timeout` and produced no outputs, call this method as a cheaper
        alternative to `pump`.
        """
        if at is not None and (self._armed_for is None or at < self._armed_for):
            self._check_thread()
            self._arm()

    def _arm(self) -> None:
        """Set the event loop's timer to the state machine's next deadline.

        If the deadline has not changed, the existing timer is kept, because setting a timer is
        expensive.
        """
        at = None if self._is_over else self.machine.next_timeout()
        if at != self._armed_for:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = None if at is None else self._loop.call_at(at, self._expire, at)
            self._armed_for = at

    def _expire(self, at: float) -> None:
        """Call `handle_timeout` for the deadline `at`.

        If the event loop wakes slightly early, `handle_timeout` receives `at` instead of the
        current time.
        """
        self._timer = self._armed_for = None
        try:
            self.machine.handle_timeout(max(at, self._loop.time()))
        finally:  # One of the state machine's callbacks may raise.
            self.pump()

    # --- streams: one task each ---------------------------------------------------------------

    def _spawn(self, stream: int, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks[stream] = task
        task.add_done_callback(lambda _: self._tasks.pop(stream))

    def _new_stream(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._accept)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("peername")
        if peer is None or self._is_over:  # the peer has reset, or the driver has closed
            writer.transport.abort()
            return
        try:
            stream = self.machine.stream_accepted(peer[:2], self._loop.time())
        except BaseException:  # from `hears`
            writer.transport.abort()
            self.pump()
            raise
        if stream < 0:  # the state machine has stopped
            writer.close()
            return
        # Register the writer before `pump`, because the state machine may close the stream
        # immediately.
        self._writers[stream] = writer
        self._spawn(stream, self._serve(stream, reader, writer))
        self.pump()

    async def _open(self, stream: int, to: Address, limit: float) -> None:
        try:
            async with timeouts.timeout(limit):
                reader, writer = await self._connect(
                    Destination(to, limit, self.machine, self.address, self._tried)
                )
        except OSError:
            self._input(self._resolver.report_failure, self.machine, stream, to)
            return
        self._writers[stream] = writer
        try:
            self._input(self.machine.stream_opened, stream)
        except BaseException:  # from `user_state`
            _abort(self._writers.pop(stream))
            raise
        await self._serve(stream, reader, writer)

    async def _connect(self, to: Destination) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        addresses = await self._resolver.resolve(to.address)
        for address, timeout in to.attempts(addresses):
            with suppress(OSError, UnicodeError):  # UnicodeError: not a valid IPv6 scope
                async with timeouts.timeout(timeout):
                    return await asyncio.open_connection(*address)
        raise OSError(f"cannot connect to any of {addresses}")

    async def _serve(
        self, stream: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            while data := await self._read(reader, writer):
                self.received(stream, data)
            self._input(self.machine.stream_closed, stream)
            self._finish(stream)
            with suppress(OSError):
                await writer.wait_closed()
        finally:
            del self._writers[stream]
            _abort(writer)

    def received(self, stream: int, data: bytes) -> None:
        """Pass a connection's next bytes to the state machine; a subclass may intercept them."""
        self._input(self.machine.stream_received, stream, data)

    @staticmethod
    async def _read(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
        """Return the next bytes, or b"" at EOF or error.

        Before reading, wait for `writer` to drain. This wait applies backpressure to a peer that
        sends requests but does not read the responses.
        """
        try:
            await writer.drain()
            return await reader.read(CHUNK)
        except OSError:
            return b""

    def _write(self, stream: int, data: bytes, *, eof: bool) -> None:
        writer = self._writers.get(stream)
        if writer is None or writer.is_closing():
            return  # the connection was lost, and `stream_closed` will follow
        writer.write(data)
        if eof:
            with suppress(OSError):  # the peer has reset the connection
                writer.write_eof()

    def _finish(self, stream: int) -> None:
        """Flush and close a stream, or cancel the connection attempt if it is not open yet."""
        if (writer := self._writers.get(stream)) is not None:
            writer.close()
            self._loop.call_later(max(LINGER, stream_timeout(self.machine)), _abort, writer)
        elif (task := self._tasks.get(stream)) is not None:
            task.cancel()


def _abort(writer: asyncio.StreamWriter) -> None:
    """Before Python 3.14, `abort` raises once a closing transport has sent its buffered data."""
    if not writer.is_closing() or writer.transport.get_write_buffer_size():
        writer.transport.abort()
