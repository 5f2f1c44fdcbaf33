"""`Node`: a member that also uses the replicated store, as an asyncio application uses it."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, cast

from shoal.coordination.kv import KeyValueAPI
from shoal.engine import backend
from shoal.engine.calls import Pending
from shoal.engine.mailbox import Mailbox, own_mailbox
from shoal.engine.proxies import same_signature
from shoal.engine.thread import ThreadEngine
from shoal.errors import NotRunning
from shoal.member.member import Member
from shoal.node.client.client import StoreClient
from shoal.node.client.pending import plain
from shoal.node.cluster.machine import NodeMachine
from shoal.node.core import NodeCore
from shoal.node.state.replica import Replica
from shoal.node.wire.messages import RequestKind

__all__ = ["Node"]

#: The reads that our own server answers at once.
_QUICK = frozenset({RequestKind.READ, RequestKind.STALE})


class Node(Member, KeyValueAPI):
    """A member of a cluster with a replicated store.

    `async with Node("n1", directory="data", join=["10.0.0.2"], expect=3) as node: ...`

    Args:
        name: Unique in the cluster.
        directory: Where to keep a copy of the store, and what is known of the cluster. Without
            a directory the node uses the store of the other servers.
        expect: How many servers found the cluster together, once so many have met; the same at
            all of them, and more than half of all that are started. By default a node without
            `join` founds a cluster alone, and a node with `join` waits until it is added.
        store_port: The port that serves the store; 0 for a free port. Others learn it by gossip.
        patience: Seconds after which a call to the store fails.
        consensus: The configuration of Raft.
        bind: As for `Member`.
        advertise: As for `Member`.
        join: As for `Member`.
        tags: As for `Member`, except that the name `shoal` is reserved.
        key: As for `Member`. Connections to the store are encrypted by it as well, and nobody
            without it can use the store.
        profile: As for `Member`.
        limits: As for `Member`.
        tls: Certificates for connections to the store, in place of those that `key` makes by
            itself: an `ssl.SSLContext`, or three files in PEM, which are read again when they
            change: the authority, our certificate, and its private key.
        advertise_store_port: The port that others reach the store at, if it is not `store_port`, as
            behind a router or for a container; 0 if it is.

    Attributes:
        replica: The class of a server's state; a subclass of `Node` may set its own.
    """

    core: NodeCore
    replica: type[Replica] = Replica

    @same_signature(NodeCore)
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        # Asks the servers from the event loop that started us, if we keep no store: that costs no
        # change of threads. Other loops may end without a word, and would leave connections open.
        self._own: tuple[Mailbox, StoreClient] | None = None
        self.core.when_ended = self._end_own

    def _make_core(self, *args: Any, **options: Any) -> NodeCore:
        core = backend.core(NodeCore)(*args, **options)
        core.replica = self.replica
        return core

    @property
    def machine(self) -> NodeMachine:
        """The machine itself, for queries that have no method here; see `look`."""
        return cast("NodeMachine", super().machine)

    # --- the store: all other methods are made of these two, and encode and decode where they are
    # called

    async def ask(self, question: bytes, *, kind: RequestKind, within: float = 0.0) -> bytes:
        """Send a server an encoded read; `within` is how many seconds it may wait for a change."""
        if (own := self._own_client()) is not None:
            return await own.read(question, kind=kind, timeout=within + own.timeout)
        if not within and kind in _QUICK and (engine := self._serving()) is not None:
            local = self.core.local_client
            if local.can_read_now(kind):
                await asyncio.sleep(0)  # who asks again and again must let others run
                if engine.pause():
                    try:
                        if local.can_read_now(kind):  # still
                            return local.read_now(question)
                    finally:
                        engine.resume()
            return await engine.call(self._begin_read, question, kind)
        return await self.run_core(self.core.ask(question, kind=kind, within=within))

    async def change(self, request: bytes) -> bytes:
        """Have an encoded command executed, once, and return the encoded result."""
        if (own := self._own_client()) is not None:
            return await own.write(request)
        if (engine := self._serving()) is not None:
            return await engine.call(self._begin_write, request)
        return await self.run_core(self.core.change(request))

    def _serving(self) -> ThreadEngine | None:
        """Return the thread of our server; None if there is none, or it has ended."""
        engine = self._engine
        has_server = self.core.keeps_store and not self.core.has_ended
        return engine if has_server and isinstance(engine, ThreadEngine) else None

    def _begin_read(self, question: bytes, kind: RequestKind) -> Pending[bytes]:
        return self.core.local_client.read(question, plain, kind)

    def _begin_write(self, request: bytes) -> Pending[bytes]:
        return self.core.local_client.write(request, plain)

    def _own_client(self) -> StoreClient | None:
        """Return what asks the servers from the running event loop; None if the engine does."""
        if self._own is None or self._engine is None or self._engine.is_forked:
            return None
        mailbox, requests = self._own
        is_here = mailbox.loop is asyncio.get_running_loop()
        return requests if is_here and not self.core.has_ended else None

    def _end_own(self, reason: NotRunning) -> None:
        """End the requests under way on the loop that started us; any thread may call this."""
        if self._own is not None:
            mailbox, requests = self._own
            with suppress(RuntimeError):  # the loop is closed
                mailbox.post(requests.end, str(reason))

    async def start(self) -> None:
        """Listen, and search for the cluster; see `Member.start`."""
        await super().start()
        assert self._engine is not None
        if not self.core.keeps_store and not self._engine.is_here:
            self._own = own_mailbox(), self.core.make_client()

    async def _live(self, work: Coroutine[Any, Any, None], *, begins: bool = False) -> None:
        try:
            await super()._live(work, begins=begins)
        finally:
            if self.core.has_ended and self._own is not None:
                (mailbox, requests), self._own = self._own, None
                if mailbox.loop is asyncio.get_running_loop():
                    await requests.close()
                    await asyncio.sleep(0)  # the connections close in the next turn of the loop
                else:
                    with suppress(RuntimeError):  # the loop is closed
                        mailbox.post(requests.end, "the node has left")
