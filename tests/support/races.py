"""Exploring the orders of tasks."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import cast

import detangle
import pytest

from kvstore.commands import Tick
from kvstore.watches.watches import Watches
from raft.statemachine.replicated.state import request_entry
from shoal.runtime.node.server.inbound import InboundConnection
from shoal.runtime.node.server.limiter import ConnectionLimiter
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.server.tls_policy import TlsPolicy
from shoal.runtime.node.server.watches import PendingWatches, Reply
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.capabilities import OWN
from shoal.runtime.node.wire.connection import HANDSHAKE_TIMEOUT
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done
from tests.support.log_entries import upkeep_entry

PORT = 8300


class Counting(Replica):
    """Counts how often each command was executed."""

    def __init__(self) -> None:
        super().__init__()
        self.executed: Counter[bytes] = Counter()

    def _apply_write(self, index: int, data: bytes, milliseconds: int | None) -> bytes:
        self.executed[data] += 1
        return super()._apply_write(index, data, milliseconds)


class Backend:
    """A server without consensus: every request is an entry of its own, a millisecond later."""

    capabilities = OWN

    def __init__(self) -> None:
        self.replica = Counting()
        self.security = TlsPolicy(None, tuple)
        self.connections: set[InboundConnection] = set()
        self.limiter = ConnectionLimiter(lambda *_: None)
        self.warnings = SimpleNamespace(tell=lambda reason, _: pytest.fail(reason))
        self.waiting: dict[int, Reply] = {}
        self._loop = asyncio.get_running_loop()
        self._news = PendingWatches(Watches(self.replica.store), self._stir)
        self._count = 0

    async def listen(self) -> asyncio.Server:
        return await self._loop.create_server(
            lambda: InboundConnection(cast("StoreServer", self)), "server", PORT
        )

    async def keep_time(self) -> None:
        """End what is due, as a leader does."""
        while True:
            await asyncio.sleep(0.2)
            self._apply(upkeep_entry(Tick(), self._now))

    def cut(self) -> None:
        """Break all connections that have completed the handshake.

        The simulated network does not notify the client if a connection breaks earlier.
        """
        for each in list(self.connections):
            if each._greeting is not None:
                each.close()

    @property
    def _now(self) -> int:
        return int(self._loop.time() * 1000)

    def _apply(self, entry: bytes) -> Answer | None:
        answer = self.replica.apply(self.replica.index + 1, entry)
        self._stir()
        return answer

    def _stir(self) -> None:
        self._loop.call_soon(self._news.answer)

    # --- what a connection asks of its service

    def take_in(self, receive: Callable[[bytes], None], data: bytes) -> None:
        receive(data)

    def connected(self, served: InboundConnection) -> None:
        self.connections.add(served)
        self.limiter.entered(served)

    def refuse(self, kind: int, data: bytes) -> Answer | None:
        return self.replica.refuse(kind, data)

    def cover(self, kind: int, answer: Answer) -> Answer:
        return answer

    def answered(self, served: InboundConnection) -> None:
        self._loop.call_soon(served.write_frames)

    def disconnected(self, served: InboundConnection) -> None:
        self.connections.discard(served)
        self.limiter.left(served)

    def submit(self, kind: int, data: bytes, reply: Reply, source: object = None) -> int:
        if kind in {RequestKind.WAIT, RequestKind.WATCH}:
            self._loop.call_soon(self._news.answer)
            begin = self._news.wait if kind == RequestKind.WAIT else self._news.watch
            return -begin(data, reply)
        self._count += 1
        self.waiting[self._count] = reply
        self._loop.call_later(0.001, self._answer, self._count, kind, data)
        return self._count

    def forget(self, number: int) -> None:
        if number < 0:
            self._news.forget(-number)
        else:
            self.waiting.pop(number, None)

    def _answer(self, number: int, kind: int, data: bytes) -> None:
        if kind == RequestKind.WRITE:
            answer = self._apply(request_entry(data, self._now))
            assert answer is not None
        else:
            answer = Done(b"") if kind == RequestKind.PING else self.replica.query(data)
        if number in self.waiting:
            self.waiting.pop(number)(answer)


def explore(story: Callable[[Backend], Awaitable[None]], runs: int) -> None:
    """Run a scenario under many schedules, and check that it leaves nothing behind."""

    async def play() -> None:
        backend = Backend()
        server = await detangle.spawn(backend.listen(), host="server")
        time = asyncio.create_task(backend.keep_time())
        await story(backend)
        await asyncio.sleep(HANDSHAKE_TIMEOUT + 1.0)  # a connection may have been given up unmade
        assert not backend.connections
        assert not backend.waiting
        time.cancel()
        await asyncio.wait({time})
        server.close()

    detangle.explore(play, runs=runs, seed=1, check_leaks=True, database=False)
