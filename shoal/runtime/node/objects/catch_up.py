"""Unblocks a copy of an object that lacks the code for logged calls.

The server takes the snapshot of a peer that has executed the calls. If no peer has, the leader
appends a `Resolution`: it discards calls that provably were never acknowledged, such as those in
flight when all servers stopped cleanly, and otherwise waits for the old code or the operator.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, NamedTuple
from zlib import crc32

import msgspec
from msgspec.msgpack import decode, encode

from raft import Role
from raft.discovery.peers import server_name
from shoal.base import timeouts
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.admission import Admission
from shoal.runtime.node.objects.health import Health
from shoal.runtime.node.objects.instance import CommandId, Header, Instance
from shoal.runtime.node.objects.messages import Body, Resolution
from shoal.runtime.node.objects.replica import control_name
from shoal.runtime.node.objects.scheduler import Scheduler
from shoal.runtime.node.wire.responses import Done

LOGGER = logging.getLogger("shoal.node")

CHUNK_BYTES: Final = 1 << 20

#: Seconds for which a server keeps a snapshot that no peer has asked for again. A peer whose
#: snapshot could not be loaded is not asked again for this long, unless its class changes.
KEEP: Final = 30.0

#: Seconds to wait for a peer's progress, and for its snapshot to be encoded.
PROGRESS_TIMEOUT: Final = 5.0
FETCH_TIMEOUT: Final = 120.0

#: The shortest and longest pause between two attempts for one object, in seconds.
PAUSES: Final = (0.05, 0.5)

#: Maximum number of attempts per second, for all objects together, once the first have failed.
ATTEMPT_RATE: Final = 50


class Progress(msgspec.Struct, array_like=True, frozen=True):
    """The state of one server's copy.

    Attributes:
        through: The log index up to which the state is complete; -1 if it must not be copied.
        blocked_at: See `Instance.blocked_at`.
        is_complete: Whether the state includes every command that the server has acknowledged.
        schema: A checksum of the class's snapshot format.
    """

    through: int = -1
    blocked_at: int = 0
    is_complete: bool = False
    schema: int = 0


class _Chunk(msgspec.Struct, array_like=True, frozen=True):
    """A part of a snapshot that was taken when the peer had applied the log up to `applied`."""

    through: int
    applied: int
    size: int
    header_size: int
    checksum: int
    data: bytes = b""


class _Offer(NamedTuple):
    description: _Chunk
    data: bytes


class CatchUp:
    """Takes and serves the snapshots of single objects.

    Args:
        stopped_cleanly: The objects in the server's `CleanStopFile`.

    Attributes:
        on_change: Called when an object is unblocked, or cannot be.
    """

    def __init__(
        self, scheduler: Scheduler, health: Health, admission: Admission, stopped_cleanly: set[str]
    ) -> None:
        self._scheduler, self._health, self._admission = scheduler, health, admission
        self._machine, self._raft, replica = scheduler.machine, scheduler.raft, scheduler.replica
        self._replica, self._on_thread = replica, scheduler.on_thread
        self.on_change: Callable[[], None] = lambda: None
        self._blocked: set[str] = set()
        # By object, the index of the last command in the snapshot of the clean stop.
        self._stopped_cleanly = {
            name: replica.instances[name].executed if name in replica.instances else 0
            for name in stopped_cleanly
        }
        self._last_at_start = self._raft.last_index
        self._time = scheduler.loop.time
        self._offers: dict[str, _Offer] = {}
        self._offered_at: dict[str, float] = {}
        self._offering = asyncio.Lock()
        self._failed_at: dict[tuple[str, str, int], float] = {}

    # --- for peers

    def progress(self, name: str) -> asyncio.Future[Progress]:
        """Return this server's progress, once the object's thread has reached the applied index."""
        if not self._may_offer(name):
            unknown: asyncio.Future[Progress] = self._scheduler.loop.create_future()
            unknown.set_result(Progress())
            return unknown
        instance = self._replica.instances[name]
        return self._on_thread(
            instance, partial(self._progress, name, instance, self._replica.index)
        )

    def _progress(self, name: str, instance: Instance, applied: int) -> Progress:
        through = instance.through(applied)
        # An earlier run cannot have executed an entry that was not in its log.
        is_complete = through >= min(self._last_at_start, self._stopped_cleanly.get(name, inf))
        schema = "" if instance.definition is None else instance.definition.state.label
        return Progress(through, instance.blocked_at, is_complete, crc32(schema.encode()))

    def _may_offer(self, name: str) -> bool:
        diverged = self._replica.control.diverged.get(control_name(name), {})
        return name in self._replica.instances and self._raft.id not in diverged

    async def serve(self, request: Body) -> bytes:
        """Answer a `FETCH` request with a chunk of a snapshot."""
        name = request.name
        try:
            needed, offset = decode(request.data, type=tuple[int, int])
        except msgspec.DecodeError:
            return messages.NOT_DEPLOYED
        async with self._offering:
            offer = self._offers.get(name)
            is_stale = offer is None or offer.description.through < needed
            if is_stale and not offset and self._may_offer(name):
                replica = self._replica
                retained = frozenset(replica.sessions.retained())
                instance = replica.instances[name]
                work = partial(_offer, instance, replica.index, needed, retained)
                offer = await self._on_thread(instance, work)
            if offer is None:
                return messages.NOT_DEPLOYED
            self._offers[name], self._offered_at[name] = offer, self._time()
        data = offer.data[offset : offset + CHUNK_BYTES]
        return messages.RETURNED + encode(msgspec.structs.replace(offer.description, data=data))

    def expire(self) -> bool:
        """Forget the offers and failures that are older than `KEEP`; return whether any remain."""
        oldest = self._time() - KEEP
        self._offers = {
            it: each for it, each in self._offers.items() if self._offered_at[it] > oldest
        }
        self._failed_at = {key: at for key, at in self._failed_at.items() if at > oldest}
        return bool(self._offers or self._failed_at)

    # --- for this server's copy

    def start(self, name: str) -> None:
        """Keep trying to unblock an object of this server's `replicated=`."""
        instance = self._replica.instances.get(name)
        is_new = name not in self._blocked and not self._scheduler.is_closed
        if is_new and instance is not None and instance.definition is not None:
            self._blocked.add(name)
            self._scheduler.spawn(self._unblock(name))

    async def _unblock(self, name: str) -> None:
        failures, stuck = 0, self._health.stuck
        try:
            while self._replica.instances[name].problem:
                if await self.attempt(name):
                    failures, self._replica.wants_snapshot = 0, True
                    stuck.discard(name)
                    self.on_change()
                    await asyncio.sleep(PAUSES[1])  # more such calls may be on their way
                    continue
                # The first attempts may precede the peers' start, or their own replay.
                failures += 1
                is_alone = len(self._raft.configuration.members) == 1 and self._raft.leader
                if name not in stuck and (failures > 3 or is_alone):
                    stuck.add(name)
                    self.on_change()
                pause = min(PAUSES[1], PAUSES[0] * 2 ** min(failures, 8))
                await asyncio.sleep(max(pause, len(stuck) / ATTEMPT_RATE))
        finally:
            self._blocked.discard(name)
            stuck.discard(name)
        self.on_change()

    async def attempt(self, name: str) -> bool:
        """Try once to unblock an object; return whether a snapshot was taken or calls discarded."""
        instance, term = self._replica.instances[name], self._raft.term
        own, peers = await self.progress(name), await self._poll(name)
        needed = own.blocked_at or instance.executed
        ahead = {peer: it for peer, it in peers.items() if it and it.through >= needed}
        for peer, progress in sorted(ahead.items(), key=lambda pair: -pair[1].through):
            is_untried = (name, peer, progress.schema) not in self._failed_at
            if is_untried and instance.problem and await self._take(name, peer, progress, needed):
                return True
        first, raft = own.blocked_at, self._raft
        # Only a leader acknowledges, and a removed one could not be asked.
        is_unacknowledged = raft.configuration_index < first and all(
            each is not None and each.blocked_at == first and each.is_complete
            for each in (own, *peers.values())
        )
        if (
            is_unacknowledged
            and raft.term == term
            and await self._resolve(instance, Resolution(first, 0))
        ):
            text = "%s: discarded calls of %r that were in flight when their code was replaced"
            LOGGER.warning(text, self._machine.name, name)
            return True
        # Only the leader, so that a migration runs at one position. The others take its snapshot.
        is_last_resort = raft.role is Role.LEADER and not ahead and not self._silent(peers)
        if is_last_resort and instance.is_unverified:
            text = "%s: replaying calls of %r that Shoal 0.4 logged, although the class has changed"
            LOGGER.warning(text, self._machine.name, name)
            await self._on_thread(instance, partial(instance.trust, self._replica.index))
            return True
        return False

    def _silent(self, peers: dict[str, Progress | None]) -> str:
        """Return a running peer that has not answered, or ""."""
        alive = {id_ for id_, known in self._machine.servers.items() if known.is_alive}
        return next((peer for peer, it in peers.items() if it is None and peer in alive), "")

    async def accept_replay(self, name: str) -> str | None:
        """On the leader, replay the backlog with this server's code unless a peer is ahead.

        Return why the object remains blocked, or "". Return None if the caller must retry.
        """
        instance = self._replica.instances[name]
        if await self._on_thread(instance, lambda: instance.problem):
            await self.attempt(name)
        if not await self._on_thread(instance, lambda: instance.is_edited):
            return instance.problem
        first = (await self.progress(name)).blocked_at
        if silent := self._silent(peers := await self._poll(name)):
            return f"server {server_name(silent)} does not respond"
        for peer, progress in peers.items():
            if progress is not None and progress.through >= first:
                return (
                    f"server {server_name(peer)} has executed them, but its snapshot cannot be used"
                )
        assert instance.definition is not None
        own = instance.definition.contract
        if not await self._resolve(instance, Resolution(first, 0, own.fingerprints, encode(own))):
            return None
        LOGGER.warning("%s: replayed calls of %r with edited code", self._machine.name, name)
        return instance.problem

    async def _resolve(self, instance: Instance, resolution: Resolution) -> bool:
        """Decide the calls up to the applied index."""
        raft, replica, term = self._raft, self._replica, self._raft.term
        resolution = msgspec.structs.replace(resolution, last=replica.index)
        entry = messages.encode(messages.RESOLVE, Body(instance.name, data=encode(resolution)))
        if (
            raft.role is not Role.LEADER
            or not resolution.first
            or not self._scheduler.propose(entry)
        ):
            return False
        self._admission.forget(instance.name)
        index = raft.last_index
        await self._scheduler.until(
            lambda: replica.index >= index or raft.term != term or raft.role is not Role.LEADER
        )
        await self._on_thread(instance, bool)
        return replica.index >= index and raft.term == term

    async def _poll(self, name: str) -> dict[str, Progress | None]:
        peers = [peer for peer in self._raft.configuration.members if peer != self._raft.id]
        request = messages.encode(messages.PROGRESS, Body(name))
        asked = (self._ask(peer, request, Progress, PROGRESS_TIMEOUT) for peer in peers)
        return dict(zip(peers, await asyncio.gather(*asked), strict=True))

    async def _ask(self, peer: str, request: bytes, kind: type, seconds: float) -> Any:
        with suppress(OSError, msgspec.DecodeError):  # includes `TimeoutError`
            async with timeouts.timeout(seconds):
                answer = await self._scheduler.client.read_from(peer, request)
            if type(answer) is Done and answer.result.startswith(messages.RETURNED):
                return decode(answer.result[1:], type=kind)
        return None

    async def _take(self, name: str, peer: str, progress: Progress, needed: int) -> bool:
        instance, data = self._replica.instances[name], bytearray()
        first: _Chunk | None = None
        while first is None or len(data) < first.size:
            request = messages.encode(messages.FETCH, Body(name, data=encode((needed, len(data)))))
            chunk = await self._ask(peer, request, _Chunk, FETCH_TIMEOUT)
            first = first or chunk
            if first is None or chunk is None or not chunk.data or chunk.checksum != first.checksum:
                return False
            if first.through < needed:
                return False
            data += chunk.data
        # The state must not be ahead of this server's log.
        index = max(first.applied, first.through)
        if not await self._scheduler.until(lambda: self._replica.index >= index, KEEP):
            return False
        if problem := await self._on_thread(instance, partial(_adopt, instance, first, data)):
            self._failed_at[name, peer, progress.schema] = self._time()
            text = "%s: cannot use the snapshot of %r from %s: %s"
            LOGGER.warning(text, self._machine.name, name, server_name(peer), problem)
            return False
        LOGGER.info(
            "%s: took the snapshot of %r from %s", self._machine.name, name, server_name(peer)
        )
        return True


def _offer(
    instance: Instance, applied: int, needed: int, retained: frozenset[CommandId]
) -> _Offer | None:
    through = instance.through(applied)
    if through < max(needed, 0) or (snapshot := instance.save(retained)) is None:
        return None
    header = encode(msgspec.structs.replace(snapshot.header, backlog=[], versions={}))
    data = header + snapshot.state
    return _Offer(_Chunk(through, applied, len(data), len(header), crc32(data)), data)


def _adopt(instance: Instance, description: _Chunk, data: bytearray) -> str:
    view = memoryview(data)
    try:
        header = decode(view[: description.header_size], type=Header)
    except msgspec.DecodeError as error:
        return str(error)
    if crc32(view) != description.checksum:
        return "the checksum is wrong"
    return instance.adopt(header, view[description.header_size :], description.through)
