"""Run a state machine on asyncio: UDP, TCP and one timer on one event loop.

The driver owns only the sockets and the clock; the state machine makes every decision. `call`
implements the basic pattern: pass one input, then handle all outputs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Generic, TypeVar

from memberlist import Address, CloseStream, OpenStream, SendDatagram, SendStream
from shoal.drivers.shared import CHUNK, LINGER, Machine, bind, local_address, seen_from

#: Turns of the loop that it takes to accept a connection and close it again. `close` waits for
#: them: if the loop ended before, the connection would stay open.
ACCEPTING = 4

_M = TypeVar("_M", bound=Machine)
_T = TypeVar("_T")


class Driver(asyncio.DatagramProtocol, Generic[_M]):
    """Owns the sockets of one state machine. Use `Driver.start`, then `call`, finally `close`.

    Attributes:
        machine: The state machine, for queries. Inputs go through `call`, which also handles the
            outputs.
        address: The address that UDP and TCP are bound to.
    """

    def __init__(self, machine: _M, address: Address, on_event: Callable[[Any], None]) -> None:
        self.machine = machine
        self.address = address
        self._on_event = on_event
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._armed_for: float | None = None
        self._packets: asyncio.DatagramTransport | None = None
        self._is_over = False
        self._congested = False
        self._freed = asyncio.Event()
        self._server: asyncio.Server | None = None
        self._writers: dict[int, asyncio.StreamWriter] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}

    @classmethod
    async def start(
        cls,
        make: Callable[[Address, float], _M],
        on_event: Callable[[Any], None],
        host: str = "127.0.0.1",
        port: int = 0,
    ) -> Driver[_M]:
        """Bind, build the state machine with `make(address, now)`, and run it.

        Raises:
            OSError: The address can't be bound.
        """
        udp, tcp = bind(host, port)
        address = local_address(tcp)
        driver: Driver[_M] | None = None
        try:
            loop = asyncio.get_running_loop()
            driver = cls(make(address, loop.time()), address, on_event)
            driver._packets, _ = await loop.create_datagram_endpoint(lambda: driver, sock=udp)
            # In two steps: if the one call were cancelled, we could not close its server.
            accept = driver._accept
            driver._server = await asyncio.start_server(accept, sock=tcp, start_serving=False)
            await driver._server.start_serving()
        except BaseException:  # `make` refused its arguments, or we are cancelled
            if driver is not None:
                driver._stop_listening()
            udp.close()
            tcp.close()
            raise
        driver.pump()
        return driver

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of the state machine with the current time, then handle all outputs."""
        result = method(*args, self._loop.time(), **options)
        self.pump()
        return result

    async def close(self) -> None:
        """Close all sockets immediately. Leave first, or other members report a failure."""
        self._on_event = lambda _: None
        if self._timer is not None:
            self._timer.cancel()
        assert self._server is not None
        self._is_over = True
        self._stop_listening()
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        await self._server.wait_closed()
        await self._freed.wait()
        for _ in range(ACCEPTING):
            await asyncio.sleep(0)

    def _stop_listening(self) -> None:
        if self._packets is not None:
            self._packets.abort()
        if self._server is not None:
            self._server.close()

    # --- datagrams: an error of sending is a lost packet, which the protocol allows for ---------

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        """Pass a packet to the state machine (asyncio calls this)."""
        self.call(self.machine.receive_datagram, data, addr[:2])  # IPv6 gives 4-tuples

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's words
        """Record that the socket has finished closing (asyncio calls this)."""
        self._freed.set()

    def pause_writing(self) -> None:
        """Drop packets from now on: the system's buffer is full (asyncio calls this)."""
        self._congested = True

    def resume_writing(self) -> None:
        """Resume sending (asyncio calls this)."""
        self._congested = False

    # --- outputs ------------------------------------------------------------------------------

    def pump(self) -> None:
        """Handle all outputs and set the timer; `on_event` may use `call`.

        Call this after inputs that did not go through `call`; one call covers a batch of inputs.
        """
        while (output := self.machine.poll()) is not None:
            match output:
                case SendDatagram(to, data):
                    if self._packets is not None and not self._congested:
                        self._packets.sendto(data, seen_from(self.address, to))
                case OpenStream(stream, to, timeout):
                    self._spawn(stream, self._open(stream, to, timeout))
                case SendStream(stream, data, eof):
                    self._write(stream, data, eof=eof)
                case CloseStream(stream):
                    self._finish(stream)
                case event:
                    self._on_event(event)
        self._arm()

    def wake_by(self, at: float | None) -> None:
        """Schedule `handle_timeout` no later than `at`.

        It is cheaper than `pump`, and enough after an input without outputs that only changed
        `next_timeout`.
        """
        if at is not None and (self._armed_for is None or at < self._armed_for):
            self._arm()

    def _arm(self) -> None:
        """Set the timer, if its time has changed: setting it costs more than most inputs."""
        at = self.machine.next_timeout()
        if at != self._armed_for:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = None if at is None else self._loop.call_at(at, self._expire, at)
            self._armed_for = at

    def _expire(self, at: float) -> None:
        """Handle a timeout. The loop may wake up to one clock tick early, hence `max`."""
        self._timer = self._armed_for = None
        self.machine.handle_timeout(max(at, self._loop.time()))
        self.pump()

    # --- streams: one task each ---------------------------------------------------------------

    def _spawn(self, stream: int, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks[stream] = task
        task.add_done_callback(lambda _: self._tasks.pop(stream))

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("peername")
        if peer is None or self._is_over:  # reset before it was accepted, or too late
            writer.transport.abort()
            return
        stream = self.machine.stream_accepted(peer[:2], self._loop.time())
        if stream < 0:  # the machine has ended
            writer.close()
            return
        self._writers[stream] = writer  # before pumping: the machine may close it immediately
        self._spawn(stream, self._serve(stream, reader, writer))
        self.pump()

    async def _open(self, stream: int, to: Address, limit: float) -> None:
        try:
            async with asyncio.timeout(limit):
                reader, writer = await asyncio.open_connection(*to)
        except (OSError, UnicodeError):  # UnicodeError: not a valid host name
            self.call(self.machine.stream_closed, stream)
            return
        self._writers[stream] = writer
        self.call(self.machine.stream_opened, stream)
        await self._serve(stream, reader, writer)

    async def _serve(
        self, stream: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            while data := await self._read(reader, writer):
                self.received(stream, data)
            self.call(self.machine.stream_closed, stream)
            self._finish(stream)
            with suppress(OSError):
                await writer.wait_closed()
        finally:
            del self._writers[stream]
            writer.transport.abort()

    def received(self, stream: int, data: bytes) -> None:
        """Pass a connection's next bytes to the state machine; a subclass may intercept them."""
        self.call(self.machine.stream_received, stream, data)

    @staticmethod
    async def _read(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
        """Return the next bytes, or b"" at EOF or error.

        `drain` stops reading from a peer that doesn't read our responses.
        """
        try:
            await writer.drain()
            return await reader.read(CHUNK)
        except OSError:
            return b""

    def _write(self, stream: int, data: bytes, *, eof: bool) -> None:
        writer = self._writers.get(stream)
        if writer is None or writer.is_closing():
            return  # lost meanwhile; `stream_closed` is on its way
        writer.write(data)
        if eof:
            writer.write_eof()

    def _finish(self, stream: int) -> None:
        """Flush and close; cancel a connection that is not open yet."""
        if (writer := self._writers.get(stream)) is not None:
            writer.close()
            self._loop.call_later(LINGER, writer.transport.abort)
        elif (task := self._tasks.get(stream)) is not None:
            task.cancel()
