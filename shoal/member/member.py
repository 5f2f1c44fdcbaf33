"""`Member`: one member of a cluster, as an asyncio application uses it.

Hands calls to a `MemberCore`, which runs on the engine (`shoal.engine`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Self, TypeVar

from memberlist import Address
from serfevents import Member as Peer
from shoal.engine import backend
from shoal.engine.backend import Engine
from shoal.engine.fork import ProcessBound
from shoal.engine.mailbox import own_loop
from shoal.engine.proxies import proxy_async, proxy_call, proxy_read, same_signature
from shoal.member.core import MemberCore
from shoal.serf.agent import SerfAgent

__all__ = ["Member", "Peer"]

#: Seconds that a call takes to say that the member has ended. Programs that try again after each
#: error would let nothing else run on their event loop.
REFUSAL_PAUSE = 0.05

_T = TypeVar("_T")


class Member(ProcessBound):
    """A member of a cluster: `async with Member("web1", join=["db.internal"]) as member: ...`.

    Methods that change something are awaited, those that only read are not. The protocols run on a
    thread of their own, so that a busy application stays a member; any event loop may make calls.
    `shoal.sync` is for programs without one. Leaving the block leaves the cluster.

    Args:
        name: Unique in the cluster.
        bind: `HOST:PORT` to listen at, for UDP and TCP; 0 stands for a free port.
        advertise: The address that others reach us at, if it is not `bind`. By default a member
            that listens at all addresses (`0.0.0.0`) announces the host's own, and the new one
            when that changes.
        join: Addresses of members as `HOST` or `HOST:PORT`; our own may be among them. Names are
            resolved again and again, to all their addresses. While no member answers we are a
            cluster of one, and keep trying.
        tags: Names and values that describe us to others, at most 512 bytes together.
        key: Encrypts everything: 16, 24 or 32 bytes, or their base64 as `serf keygen` prints it.
            All members need the same key.
        directory: Where to save the members' addresses, to find the cluster after a restart.
        profile: The timing: `lan`, `wan`, `local` (all on one machine), or a configuration.
        limits: Limits of events and queries; by default Serf's, at the pace of the profile.

    Raises:
        ValueError, TypeError: An argument is wrong; the message names it.
    """

    @same_signature(MemberCore)
    def __init__(self, *args: Any, **options: Any) -> None:
        self.core = self._make_core(*args, **options)
        self.name = self.core.name
        self._engine: Engine | None = None

    def _make_core(self, *args: Any, **options: Any) -> MemberCore:
        return backend.core(MemberCore)(*args, **options)

    # --- life

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await (self.leave() if self.core.leaves_at_end else self.close())

    async def start(self) -> None:
        """Listen, and search for the cluster; return after the first search, found or not.

        Raises:
            CannotStart: The address or the directory can't be used, or the tags are too large.
            NotRunning: It has ended meanwhile: `NameTaken`, or a server's disk failed.
        """
        own_loop()  # else the engine would begin for nothing
        if self._engine is None:
            self._engine = backend.acquire()
        await self._live(self.core.start(), begins=True)

    async def leave(self) -> None:
        """Finish sending the accepted events, announce the leave, then close.

        The other members report a member that closes without leaving as failed. A long burst of
        events delays the leave; cancelling this call, or calling `close`, abandons the rest.
        """
        await self._live(self.core.leave())

    async def close(self) -> None:
        """Close everything at once, without notice to the others. A second call does nothing."""
        await self._live(self.core.close())

    async def _live(self, work: Coroutine[Any, Any, None], *, begins: bool = False) -> None:
        """Begin or end the core, and let go of the engine if nothing is open then."""
        engine = self._engine
        if engine is None or (engine.is_forked and not begins):  # the parent ends it
            work.close()
            return
        try:
            await engine.run(work)
        finally:
            if not self.core.is_open and self._engine is engine:
                self._engine = None
                await backend.release(engine)

    # --- calls

    async def run_core(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine of the core where the core runs."""
        if self.core.has_ended:
            try:
                await asyncio.sleep(REFUSAL_PAUSE)
            except BaseException:
                work.close()
                raise
        return await (work if self._engine is None else self._engine.run(work))

    def ask_core(self, question: Callable[[], _T]) -> _T:
        """Call a function where the core runs."""
        return question() if self._engine is None else self._engine.ask(question)

    def look(self, question: Callable[[Any], _T]) -> _T:
        """Call a function with us while nothing changes, and return its result.

        `machine` belongs to another thread: ask it more than one thing by this.
        """
        if self._engine is None:
            return question(self.core)
        return self._engine.look(lambda: question(self.core))

    @property
    def machine(self) -> SerfAgent:
        """The machine itself, for queries that have no method here; see `look`.

        Raises:
            NotRunning: The member was not started, or has ended.
        """
        return self.core.machine

    @property
    def address(self) -> Address:
        """The address at which others reach us."""
        address: Address = self.look(lambda core: core.address)
        return address

    @property
    def members(self) -> tuple[Peer, ...]:
        """All members that are alive, ourselves included."""
        found: tuple[Peer, ...] = self.look(lambda core: core.members)
        return found

    @property
    def known(self) -> tuple[Peer, ...]:
        """All members, including those that failed or left not long ago: see `Peer.status`."""
        found: tuple[Peer, ...] = self.look(lambda core: core.known)
        return found

    nearest = proxy_read(MemberCore.nearest)
    distance = proxy_read(MemberCore.distance)
    metrics = proxy_read(MemberCore.metrics)
    wait_for = proxy_async(MemberCore.wait_for)
    join = proxy_async(MemberCore.join)
    set_tags = proxy_async(MemberCore.set_tags)
    update_address = proxy_async(MemberCore.update_address)
    fire = proxy_async(MemberCore.fire)
    respond = proxy_async(MemberCore.respond)
    events = proxy_call(MemberCore.events)
    query = proxy_call(MemberCore.query)
