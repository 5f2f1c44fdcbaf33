"""`CallTransport`: the arguments, the start and end, and the inputs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from logging import WARNING
from math import inf
from threading import Lock, get_ident
from typing import Final

from raft.arguments import check_type
from raft.codec import split_urgent
from shoal.base import timeouts
from shoal.drivers.call_transport.framing import SIZE_MIN, MalformedBody, Reassembler
from shoal.drivers.call_transport.link import Link, LinkSettings
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.transports import (
    ALREADY_RUNNING,
    NOT_RUNNING,
    Server,
    config_of,
    finish,
    reassembly_bytes_max,
)

#: Election timeouts after which an unused link or an incomplete message is dropped.
_IDLE: Final = 20
#: The size of the bodies from other threads that may wait for the loop.
_WAITING_BYTES_MAX: Final = 32 << 20
#: What a smaller body counts for, because it too takes the loop's time.
_WAITING_SIZE_MIN: Final = 4096
#: Seconds for which bodies may arrive before `run` without a warning.
_EARLY_MAX: Final = 5
_BACKLOG_FULL: Final = "dropping bodies from other threads, because 32 MiB wait for the event loop"


class CallTransport:
    """Carries the messages of a `RaftDriver` or `GroupsDriver` in calls, such as HTTP POSTs.

    It batches small messages, splits large ones, and sends heartbeats first. Each peer has a queue
    of 32 MiB. Bodies may be lost, repeated, reordered or damaged. The transport opens no socket, so
    addresses, encryption and authentication are yours.

    **`call` needs a client of its own**, which can keep 25 connections to each peer open. In a
    shared pool, slow requests of the application block Raft. By default, httpx keeps 20 in total,
    so pass it `limits=httpx.Limits(max_connections=None, max_keepalive_connections=None)`.

    Examples:
        >>> import asyncio, kvstore as kv
        >>> from raft.statemachine import MemoryStorage
        >>> from shoal.drivers import RaftDriver
        >>> async def call(name, body):
        ...     response = await raft_client.post(f"http://{name}/raft", content=body)  # httpx
        ...     response.raise_for_status()
        >>> transport = CallTransport(call)
        >>> async def main():
        ...     log = MemoryStorage()
        ...     server = RaftDriver(kv.Replica(), "a", log, send=transport.send, initial=["a"])
        ...     async with transport.run(server), server:
        ...         await server.ready()
        ...         return server.leader
        >>> asyncio.run(main())
        'a'

    Args:
        call: An async function that carries a body to the named server's `receive`. It should
            return once the body has arrived, and raise otherwise. A failing peer is logged once.
            Calls to one peer can overlap, and are cancelled after five election timeouts.
        size_max: The largest body in bytes; at least 1,024.
    """

    def __init__(
        self, call: Callable[[str, bytes], Awaitable[object]], *, size_max: int = 1_000_000
    ) -> None:
        if not callable(call):
            raise TypeError(f"`call` must be an async function, not {type(call).__name__}")
        check_type(size_max, int, "size_max")
        if size_max < SIZE_MIN:
            raise ValueError(f"size_max must be at least {SIZE_MIN}, not {size_max}")
        self._call = call
        self._size_max = size_max
        self._server: Server | None = None
        self._links: dict[str, Link] = {}
        self._run_deadline: float | None = None
        self._waiting_lock = Lock()

    @asynccontextmanager
    async def run(self, server: Server) -> AsyncIterator[None]:
        """Carry the messages of `server`: `async with transport.run(server), server`.

        Leaving the block stops the server if it still runs, and sends its last messages for up to
        an election timeout. Close your client and your endpoint afterwards.
        """
        config = config_of(server)
        if self._server is not None:
            raise RuntimeError(ALREADY_RUNNING)
        self._loop = asyncio.get_running_loop()
        self._thread = get_ident()
        self._waiting: list[bytes] = []
        self._waiting_size = 0
        self._log = ServerLog(server.name)
        self._settings = LinkSettings(
            self._call, self._size_max, config.election_timeout, self._log
        )
        self._reassembler = Reassembler(reassembly_bytes_max(config))
        self._server = server
        self._run_deadline = inf
        self._sweep()
        try:
            yield
        finally:
            with timeouts.shield_from_anyio():
                try:
                    await finish(server, self._is_delivering)
                finally:
                    await self._close()

    def send(self, name: str, data: bytes) -> None:
        """Queue a message for a server. Pass this method to the driver as `send`."""
        if self._server is None:
            raise RuntimeError(NOT_RUNNING)
        if (link := self._links.get(name)) is None:
            link = self._links[name] = Link(name, self._settings)
        for message, is_urgent in split_urgent(data):
            link.send(message, is_urgent=is_urgent)

    def receive(self, body: bytes | bytearray | memoryview) -> None:
        """Handle the body of a peer's call, or a bare Raft message. Any thread may call this.

        A malformed body is logged and dropped. Outside `run`, every body is dropped. Up to 32 MiB
        from other threads wait for the loop.
        """
        data = body if type(body) is bytes else bytes(memoryview(body))
        if (server := self._server) is None:
            self._warn_if_never_run()
            return
        if get_ident() != self._thread:
            self._pass_to_loop(data)
            return
        now = self._loop.time()
        try:
            for message in self._reassembler.receive(data, now):
                server.receive(message)
        except MalformedBody as error:
            self._log.recurring(
                MalformedBody, f"rejected a body of {len(data)} bytes: {error}", now
            )

    def _warn_if_never_run(self) -> None:
        if self._run_deadline is None:
            self._run_deadline = time.monotonic() + _EARLY_MAX
        elif time.monotonic() > self._run_deadline:
            self._run_deadline = inf
            ServerLog("CallTransport").write(WARNING, f"dropping bodies, because {NOT_RUNNING}")

    def _pass_to_loop(self, body: bytes) -> None:
        with self._waiting_lock:
            is_first = not self._waiting
            if self._waiting_size < _WAITING_BYTES_MAX:
                self._waiting.append(body)
                self._waiting_size += max(len(body), _WAITING_SIZE_MIN)
        if is_first:
            with suppress(RuntimeError):  # The loop has just closed.
                self._loop.call_soon_threadsafe(self._receive_waiting)

    def _receive_waiting(self) -> None:
        with self._waiting_lock:
            bodies, size = self._waiting, self._waiting_size
            self._waiting, self._waiting_size = [], 0
        if size >= _WAITING_BYTES_MAX:
            self._log.recurring(_BACKLOG_FULL, _BACKLOG_FULL, self._loop.time())
        for body in bodies:
            self.receive(body)

    def _sweep(self) -> None:
        idle = _IDLE * self._settings.election_timeout
        before = self._loop.time() - idle
        self._reassembler.expire(before)
        for name, link in list(self._links.items()):
            if link.called_at < before and not (link.is_delivering or link.calls):
                self._links.pop(name).close()
        self._sweeper = self._loop.call_later(idle / 4, self._sweep)

    def _is_delivering(self) -> bool:
        return any(link.is_delivering for link in self._links.values())

    async def _close(self) -> None:
        self._server = None
        self._sweeper.cancel()
        del self._reassembler
        links, self._links = self._links.values(), {}
        for link in links:
            link.close()
        if calls := [call for link in links for call in link.calls]:
            await asyncio.wait(calls, timeout=self._settings.election_timeout)
