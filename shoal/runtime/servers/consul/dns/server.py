"""The DNS server's UDP and TCP sockets."""

from __future__ import annotations

import asyncio
import logging
import socket
import struct
from itertools import islice
from typing import TYPE_CHECKING, Final

from shoal.base import timeouts
from shoal.base.net.listeners import BACKLOG, Acceptor, streams
from shoal.base.net.sockets import tcp_listener
from shoal.base.platforms import udp_socket
from shoal.runtime.servers.consul.dns.messages import Question, read_question, refuse, write_answer
from shoal.runtime.servers.consul.dns.resolver import Resolver
from shoal.runtime.servers.consul.rules.dns_answers import Answer

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

LOGGER = logging.getLogger("shoal.consul.dns")

#: The maximum number of concurrent UDP queries. Further queries are dropped, and clients retry
#: them.
_OPEN_MAX: Final = 4096
#: The maximum number of TCP connections, and their idle timeout in seconds. When a new connection
#: exceeds the maximum, the server closes the connection that has been idle longest.
_CONNECTIONS_MAX: Final = 256
_IDLE_MAX: Final = 10.0


class DnsServer(asyncio.DatagramProtocol):
    """An agent's DNS server.

    Args:
        agent: The agent.

    Raises:
        ValueError: The agent's DNS settings are invalid.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._resolver = Resolver(agent)
        self._open: set[asyncio.Task[None]] = set()
        # Ordered by last query, with the most recent last.
        self._connections: dict[asyncio.Task[None], None] = {}
        self._datagrams: asyncio.DatagramTransport
        self._streams: Acceptor

    async def listen(self, host: str, port: int) -> tuple[str, int]:
        """Start listening, and return the bound address.

        Raises:
            OSError: The address cannot be bound, for example because the port is in use.
        """
        loop = asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        stream = tcp_listener((host, port), family)
        address: tuple[str, int] = stream.getsockname()[:2]
        datagram = udp_socket(stream.family)
        try:
            datagram.bind(address)
        except OSError:
            stream.close()
            datagram.close()
            raise
        self._datagrams, _ = await loop.create_datagram_endpoint(lambda: self, sock=datagram)
        self._streams = Acceptor(
            stream, streams(self._connected), LOGGER.warning, batch=100, make_room=self._evict
        )
        await self._streams.start(BACKLOG)
        return address

    def renew(self) -> None:
        """Replace the resolver with one that uses the agent's current settings."""
        self._resolver = Resolver(self._agent)

    async def close(self) -> None:
        """Close all sockets."""
        self._datagrams.close()
        self._streams.close()
        await self._streams.wait_closed()
        tasks = [*self._open, *self._connections]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # --- datagrams

    def datagram_received(self, data: bytes, source: tuple[str, int]) -> None:
        """Respond to a DNS query, unless too many queries are pending (asyncio calls this)."""
        if len(self._open) < _OPEN_MAX:
            task = asyncio.get_running_loop().create_task(self._reply(data, source))
            self._open.add(task)
            task.add_done_callback(self._open.discard)

    def error_received(self, error: Exception) -> None:
        """Ignore a socket error, such as an unreachable client (asyncio calls this)."""

    async def _reply(self, data: bytes, source: tuple[str, int]) -> None:
        answer = await self._answer(data, is_tcp=False)
        if answer is not None and not self._datagrams.is_closing():
            self._datagrams.sendto(answer, source)

    # --- streams

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._connections[task] = None
        if len(self._connections) > _CONNECTIONS_MAX:
            self._evict(1)
        try:
            await self._serve(task, reader, writer)
        except (OSError, TimeoutError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass  # the client disconnected or timed out, or the server is closing
        finally:
            self._connections.pop(task, None)
            writer.close()

    def _evict(self, count: int = 100) -> None:
        """Close the connections whose last query is oldest."""
        for oldest in [*islice(self._connections, count)]:
            del self._connections[oldest]
            oldest.cancel()

    async def _serve(
        self,
        task: asyncio.Task[None],
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        while True:
            async with timeouts.timeout(_IDLE_MAX):
                (size,) = struct.unpack("!H", await reader.readexactly(2))
                data = await reader.readexactly(size)
            self._connections.pop(task, None)
            self._connections[task] = None
            answer = await self._answer(data, is_tcp=True)
            if answer is None:
                return
            writer.write(struct.pack("!H", len(answer)) + answer)
            async with timeouts.timeout(_IDLE_MAX):
                await writer.drain()

    # --- both

    async def _answer(self, data: bytes, *, is_tcp: bool) -> bytes | None:
        question = read_question(data)
        if question is None:
            return refuse(data)
        kind = "ptr" if question.name.lower().endswith(".arpa.") else "domain"
        with self._agent.telemetry.timed(f"consul.dns.{kind}_query"):
            return await self._find(question, is_tcp=is_tcp)

    async def _find(self, question: Question, *, is_tcp: bool) -> bytes:
        # A record has at least 16 bytes, so this many cannot fit, and still cause truncation.
        size = 65_535 if is_tcp else max(512, question.message.payload)
        answer = await self._resolver.answer(question.name, question.type, size // 16 + 1)
        recursion = self._resolver.recursion
        recurses = bool(recursion)
        if answer is None and recurses:
            found = await recursion.ask(question.message, is_tcp=is_tcp)
            if found is not None:
                return found.to_wire(max_size=65_535)
        if answer is None:
            is_reverse = question.name.lower().endswith(".arpa.")
            recurses = recurses or is_reverse
            answer = Answer(code="SERVFAIL" if recurses else "REFUSED", is_ours=False)
        config = self._resolver.config
        return write_answer(question, answer, config, recurses=recurses, is_tcp=is_tcp)
