"""`MemberCore`: a cluster member that runs entirely on the event loop that starts it.

Applications use `shoal.Member`. `MemberCore` owns the snapshot file and the asyncio driver. The
driver performs the network I/O. `SerfAgent`, the state machine that the driver runs, implements the
gossip protocols.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from math import inf
from os import PathLike
from random import Random, SystemRandom
from types import TracebackType
from typing import Any, Self, TypeVar
from weakref import WeakKeyDictionary, WeakSet, WeakValueDictionary

import memberlist
import serfevents
import vivaldi
from memberlist import Address, KeyChanged, Keyring, MemberlistError, MemberRestarted
from serfevents import Member as Peer
from serfevents import (
    MembersChanged,
    NameConflictDecided,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    QueueFull,
    SerfEventsError,
    UserEventReceived,
)
from shoal.base.net.addresses import format_address
from shoal.base.parsing.arguments import Keys, check_count, read_keys
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.exposure import check_exposure
from shoal.errors import CannotStart, NameTaken, NotRunning, Refused, again, describe_os_error
from shoal.metrics import render
from shoal.runtime.member.application import Application
from shoal.runtime.member.discovery import Discovery
from shoal.runtime.member.log_messages import MemberLogger
from shoal.runtime.member.metrics import member_metrics
from shoal.runtime.member.options import (
    Profile,
    check_limits,
    check_name,
    check_tags,
    check_timeout,
    gossip_config,
    limits_config,
    read_address,
    read_advertised,
    read_directory,
)
from shoal.runtime.member.platform import Platform
from shoal.runtime.member.seeds import Seeds, parse_seeds
from shoal.runtime.member.states import StateFeed
from shoal.runtime.member.streams import Events, QueryResponses, StateEvents, Stream
from shoal.runtime.net.local_address import reachable
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.running import Running
from shoal.serf.agent import SerfAgent

_T = TypeVar("_T")


#: The default maximum number of events buffered for a slow reader.
EVENTS_MAX = 1024

LOGGER = logging.getLogger("shoal.member")

#: The members that are listening, each mapped to the ID of the process that started it.
_listening: WeakKeyDictionary[MemberCore, int] = WeakKeyDictionary()


class MemberCore(Running):
    """A cluster member that must be called from the event loop on which it was started.

    It takes the arguments of `shoal.Member`, which forwards its calls to this class, and two more.

    Args:
        platform: Provides the sockets and files; by default, the operating system.
        application: The hooks of a program that embeds the member.
    """

    def __init__(
        self,
        name: str,
        *,
        bind: str = "127.0.0.1:7946",
        advertise: str | None = None,
        join: Seeds = (),
        tags: Mapping[str, str] | None = None,
        key: Keys | None = None,
        plaintext: bool = False,
        directory: str | PathLike[str] | None = None,
        profile: Profile | memberlist.Config = "lan",
        limits: serfevents.Config | None = None,
        platform: Platform | None = None,
        application: Application | None = None,
    ) -> None:
        super().__init__()
        self.platform = platform or Platform()
        self.application = application or Application()
        self.name = check_name(name)
        self._bind = read_address("bind", bind)
        advertised, seeds = read_advertised(advertise), parse_seeds(join)
        self._tags = dict(check_tags(tags or {}))
        self._keys = read_keys(key)
        remedy = "set key= or, on a private network, plaintext=True"
        check_exposure(self._bind[0], remedy, has_key=bool(self._keys), plaintext=plaintext)
        self.plaintext = plaintext
        self._keyring: Keyring | None = None  # of the latest run
        path = read_directory(directory)
        self._directory = None if path is None else self.platform.fixed_path(path)
        self._gossip = self.platform.gossip_config(gossip_config(profile))
        check_limits(limits)
        self._limits = limits_config(self._gossip, limits, remembers=directory is not None)
        self._log = MemberLogger(name, LOGGER)
        self._initial_event_time = ""
        self._discovery = Discovery(self, seeds, advertised, self._log)
        # The reason why calls fail; None while the member runs.
        self._ended: NotRunning | None = NotRunning(
            "the member or node was not started: use `async with`"
        )
        self._is_starting = self._is_start_aborted = False
        self._changed = asyncio.Event()
        # A weak set, so that a stream that the program no longer references receives no more
        # events.
        self._readers: WeakSet[Events] = WeakSet()
        self._state_readers: WeakSet[StateEvents] = WeakSet()
        self._answers: WeakValueDictionary[int, QueryResponses] = WeakValueDictionary()
        self.state_feed = StateFeed()

    @property
    def leaves_at_end(self) -> bool:
        """Whether the member leaves the cluster when the `async with` block exits."""
        return True

    # --- queries -----------------------------------------------------------------------------

    @property
    def has_ended(self) -> bool:
        """Whether the member is not started or has stopped, so that calls raise `NotRunning`."""
        return self._ended is not None

    @property
    def is_open(self) -> bool:
        """Whether the member has open sockets and files, or is opening them."""
        return self._driver is not None or self._is_starting

    @property
    def machine(self) -> SerfAgent:
        """The gossip protocol's state machine, for reading state that this class does not expose.

        Raises:
            NotRunning: The member was not started, or has stopped.
        """
        return self._running().machine

    @property
    def address(self) -> Address:
        """The address at which other members reach this member."""
        return self.machine.membership.node.address

    @property
    def members(self) -> tuple[Peer, ...]:
        """All members that are alive, including this member."""
        return self.machine.members

    @property
    def known(self) -> tuple[Peer, ...]:
        """All known members: the live members, and the members that failed or left recently.

        By default, a member that failed or left stays in the list for 24 hours. `Peer.status` gives
        the status of each member.
        """
        return self.machine.events.members

    def nearest(self, count: int) -> tuple[Peer, ...]:
        """Return at most `count` other live members, by ascending estimated round-trip time.

        Members without an estimated round-trip time come last; see `distance`.
        """
        check_count("count", count, 0)
        others = [member for member in self.members if member.name != self.name]
        return tuple(sorted(others, key=lambda member: self.distance(member.name))[:count])

    def distance(self, name: str | Peer) -> float:
        """Return the estimated round-trip time in seconds; `inf` without an estimate."""
        if isinstance(name, Peer):
            name = name.name
        if not isinstance(name, str):
            raise TypeError(f"name must be a member's name or a Peer, not {type(name).__name__}")
        machine = self.machine
        ours, theirs = machine.coordinates.own, machine.coordinate(name)
        return inf if ours is None or theirs is None else ours.distance_to(theirs)

    def metrics(self) -> str:
        """Return the metrics in Prometheus's text format; see `shoal.metrics.serve`."""
        return render(member_metrics(self.machine))

    async def wait_for(self, count: int) -> None:
        """Wait until at least `count` members are alive, including this member.

        Use `asyncio.timeout` to limit the wait.
        """
        if len(self.members) < count:
            here = ", ".join(sorted(member.name for member in self.members))
            self._log.log(logging.INFO, f"waiting for {count} members; current members: {here}")
        while len(self.members) < count:
            await self._changed.wait()

    @property
    def next_change(self) -> asyncio.Event:
        """An `asyncio.Event` that is set when the member list next changes or this member stops."""
        return self._changed

    # --- the state machine

    def _running(self) -> Driver[SerfAgent]:
        if self._ended is not None:
            raise again(self._ended)
        return super()._running()

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of `machine` with the current time appended, and handle its outputs.

        Raises:
            Refused: The state machine rejected the call.
            NotRunning: The member is not running.
        """
        return self._call(method, *args, **options)

    def _call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        try:
            return super()._call(method, *args, **options)
        except (MemberlistError, SerfEventsError) as error:
            raise Refused(str(error)) from error

    # --- lifecycle ---------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await (self.leave() if self.leaves_at_end else self.close())

    async def start(self) -> None:
        """Open the listening sockets, and try to join the cluster.

        Return after the first join attempt, even if it fails. Once a peer is found, the other seeds
        have half a second to respond.

        Raises:
            CannotStart: The address or the directory cannot be used, or the tags are too large.
            NotRunning: The member stopped during startup, for example because another member has
                the same name (`NameTaken`), or because the disk of a store server failed.
        """
        if self.is_open:
            raise RuntimeError(f"member {self.name!r} is already running")
        # A restart may run on another event loop.
        self._left, self._changed = asyncio.Event(), asyncio.Event()
        self._is_starting, self._is_start_aborted = True, False
        if self._keyring:  # a rotation may have changed the keys
            self._keys = self._keyring.keys
        try:
            try:
                self.application.on_starting(self._keys)
                await self._listen()
            finally:
                self._is_starting = False
            if self._is_start_aborted:
                raise NotRunning("the member was closed while it was starting")  # noqa: TRY301
            self._ended = None
            self._initial_event_time = self._event_time()
            self._resume_state()
            self._handle_outputs()
            await self._discovery.start(self._keyring)
            self._running()  # raises if the member has stopped in the meantime
        except BaseException:
            await self.close()
            raise

    def _event_time(self) -> str:
        return self.machine.events.statistics()["event_time"]

    def _resume_state(self) -> None:
        """Publish the state that this object had when it last stopped."""
        own = self.state_feed.of(self.name)
        self.state_feed.begin(self.machine.member_state)
        for key, value in own.items():
            self._call(self.machine.set_state, key, value)

    async def _listen(self) -> None:
        try:
            if self._directory is not None:
                self._snapshot = self.platform.open_snapshot(self._directory, self._log)
        except (OSError, FileError) as error:
            raise CannotStart(f"can't use directory={str(self._directory)!r}: {error}") from error
        remembered = () if self._snapshot is None else self._snapshot.recovered.alive
        self._keys = await self._discovery.order_keys(self._keys, [it.address for it in remembered])
        try:
            self._driver = await self.platform.start_driver(
                self, self._make, self._on_output, self._bind
            )
        except OSError as error:
            text = f"can't listen on {format_address(self._bind)}: {describe_os_error(error)}"
            if (other := self._neighbour()) is not None:
                text += (
                    f" by member {other!r} of this process, which must be closed to free the port"
                )
            raise CannotStart(f"{text}; set bind= to another address") from error
        except (MemberlistError, SerfEventsError) as error:  # tags that are too large
            raise CannotStart(str(error)) from error
        _listening[self] = os.getpid()
        self.application.on_listening(self._driver)

    def _neighbour(self) -> str | None:
        """Return the name of a member in this process that occupies this member's port, or None."""
        for other, process in tuple(_listening.items()):
            driver = other._driver  # noqa: SLF001 - of our own class
            if driver and driver.address[1] == self._bind[1] and process == os.getpid():
                return other.name
        return None

    def _gossip_options(self) -> dict[str, Any]:
        options = self.application.gossip_options(self._keys)
        self._keyring = options["keyring"]
        return options

    def _make(self, bound: Address, now: float) -> SerfAgent:
        return SerfAgent(
            self.name,
            reachable(bound, self._discovery.advertised),
            self._gossip,
            self._limits,
            rng=Random(SystemRandom().getrandbits(64)),
            now=now,
            tags=self._tags,
            **self._gossip_options(),
            coordinates=vivaldi.Config.serf(),
            recovered=None if self._snapshot is None else self._snapshot.recovered,
        )

    async def leave(self) -> None:
        """Send queued events, leave the cluster, and close; see `Member.leave`."""
        try:
            self._discovery.stop()
            if self._ended is None:
                has_company = any(member.name != self.name for member in self.members)
                if not self.machine.events.is_leaving:  # otherwise another call began the leave
                    self._call(self.machine.leave)
                if has_company:
                    await self._wait_until_left(self._limits)
        except TimeoutError:
            self._log.log(
                logging.WARNING,
                "left the cluster, but could not announce the leave to other members",
            )
        finally:
            await self.close()

    async def close(self) -> None:
        """Close immediately, without notifying other members. A second call does nothing."""
        self._handle_outputs()
        self._end(NotRunning("the member has left the cluster"), wanted=True)
        self._discovery.stop()
        await self._halt()

    def _end(self, reason: NotRunning, *, wanted: bool = False) -> None:
        """Mark the member as stopped, and end all event streams and query response streams.

        Pending `join` calls raise `reason`, and so do later calls that require a running member.
        `wanted` is true if the application requested the shutdown, in which case the streams end
        normally. Otherwise, reading a stream raises `reason`.
        """
        self._is_start_aborted = wanted
        if self._ended is None:
            self._ended = reason
            self.state_feed.end(reason)
            streams: list[Stream[Any]] = [*self._readers, *self._state_readers]
            streams += self._answers.values()
            self._readers.clear()
            self._state_readers.clear()
            self._answers.clear()
            for stream in streams:
                stream.end(None if wanted else reason)
            for join in self._joins.values():
                with suppress(asyncio.InvalidStateError):  # the future was just cancelled
                    join.set_exception(again(reason))
            self._changed.set()
            self._left.set()
            self._discovery.end_first_search()
            if not wanted:
                self.application.on_failed(reason)

    # --- actions -----------------------------------------------------------------------------

    async def join(self, seeds: Seeds) -> int:
        """Join a cluster through one or more members; return the number of members reached.

        Raises:
            CannotJoin: No member was reached.
        """
        return await self._discovery.join(parse_seeds(seeds))

    async def update_address(self, advertise: str | None = None) -> None:
        """Announce a new address for this member, without leaving the cluster.

        The member keeps its member list, and its event streams stay open.

        Serf and Consul agents reject a new address for a live member. If the cluster includes such
        agents, leave and start a new member instead.

        Args:
            advertise: `IP` or `IP:PORT`, not a host name; None for the host's current address.

        Raises:
            Refused: The new address and the tags do not fit in one gossip packet.
        """
        self._discovery.update_address(advertise)

    async def set_tags(self, tags: Mapping[str, str]) -> None:
        """Replace all tags of this member.

        The new tags also apply if you stop this object and start it again.

        Raises:
            Refused: The encoded tags exceed 512 bytes, or the member is leaving. On a store server,
                the reserved tag `shoal` counts towards the size limit.
        """
        self._call(self.machine.set_tags, check_tags(tags))
        self._tags = dict(tags)  # for a restart

    async def set_state(self, key: str, value: bytes) -> None:
        self._call(self.machine.set_state, key, value)

    async def delete_state(self, key: str) -> None:
        self._call(self.machine.delete_state, key)

    async def fire(self, name: str, payload: bytes = b"", *, coalesce: bool = False) -> None:
        """Broadcast a user event to all members, including this member.

        Wait for room in the gossip queue. A new member also waits for slow seeds to supply the
        cluster's Lamport time, for up to three seconds after `start`.

        Args:
            name: The event's name.
            payload: The event's data. The encoded event (name, payload and a small header) may have
                at most 512 bytes, unless `Member(limits=...)` sets another size.
            coalesce: Whether a newer event with the same name may replace this event before
                delivery. A receiver coalesces events only if its `Member(limits=...)` sets both
                `user_coalesce_period` and `user_quiescent_period`.

        Raises:
            Refused: The event is too large, or the member is leaving and has finished announcing
                the leave.
        """
        if self._discovery.has_pending_seeds and self._event_time() == self._initial_event_time:
            await self._discovery.wait_for_seeds()  # The cluster could reject this Lamport time.
        waits = False
        while True:
            try:
                self._call(self.machine.fire, name, payload, coalesce=coalesce)
            except Refused as refusal:
                if not isinstance(refusal.__cause__, QueueFull):
                    raise
                if not waits:
                    text = (
                        f"waiting to fire the event {name}: too many events are queued for gossip"
                    )
                    self._log.complain("", "events", text, logging.INFO)
                waits = True
                await asyncio.sleep(self._gossip.gossip_interval)
            else:
                return

    def events(self, *, limit: int = EVENTS_MAX) -> Events:
        """Return a stream of all future events, for `async for`; see `Events`.

        The stream ends when this member leaves or is closed. The stream raises `NameTaken` if
        another member has the same name and the conflict is resolved in favour of the other member.

        Args:
            limit: The maximum number of buffered events. Beyond this limit, the oldest events are
                dropped, and the reader receives `EventsLost`.
        """
        self._running()
        events = Events(check_count("limit", limit, 1))
        self._readers.add(events)
        return events

    def state_events(self, *, limit: int = EVENTS_MAX) -> StateEvents:
        self._running()
        events = StateEvents(check_count("limit", limit, 1))
        self._state_readers.add(events)
        return events

    def query(
        self,
        name: str,
        payload: bytes = b"",
        *,
        nodes: Iterable[str] | None = None,
        tags: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> QueryResponses:
        """Query all members, including this one; read the responses with `async for`.

        Args:
            name: The query's name.
            payload: The query's data. The encoded query (name, payload, filters and a header) may
                have at most 1024 bytes, unless `Member(limits=...)` sets another size.
            nodes: Query only the members with these names; None for all members.
            tags: A regular expression (RE2 syntax) for each tag name. Only members whose tag values
                match all of the expressions are queried. An expression may match any part of the
                value.
            timeout: Seconds to wait for responses; the default grows with the cluster's size.

        Raises:
            Refused: The query is too large, a tag expression is invalid, or too many queries are
                open or queued for gossip.
            ValueError: `nodes` is empty.
        """
        check_timeout(timeout)
        number = self._call(
            self.machine.query, name, payload, nodes=nodes, tags=tags or {}, timeout=timeout
        )
        self._answers[number] = answers = QueryResponses()
        return answers

    async def respond(self, query: QueryReceived, payload: bytes) -> None:
        """Respond to a query received from `events()`. A member can respond to a query only once.

        Raises:
            Refused: The query has expired, this member has already responded, or the response is
                too large. May also be raised if another `Member` object received `query`.
        """
        if not isinstance(query, QueryReceived):
            raise TypeError(f"query must be a QueryReceived from `events()`, not {query!r}")
        self._call(self.machine.respond, query, payload)

    def _handle(self, output: object) -> None:
        """Log an output of `SerfAgent`, and deliver the output to waiting calls and streams."""
        if self.application.on_output(output):
            return
        self._log.narrate(output)
        match output:
            case MembersChanged() | UserEventReceived() | QueryReceived():
                self._notify_readers(output)
            case KeyChanged() | MemberRestarted():
                self.state_feed.advance(output.member)
                for reader in tuple(self._state_readers):
                    reader.put(output)
            case QueryAnswered(query) if query in self._answers:
                self._answers[query].put(output)
            case QueryFinished(query) if query in self._answers:
                self._answers.pop(query).finish(output)
            case NameConflictDecided(kept=False):
                text = f"another member uses the name {self.name!r}: choose a different name"
                self._end(NameTaken(text))
            case _:
                super()._handle(output)

    def _notify_readers(self, event: MembersChanged | UserEventReceived | QueryReceived) -> None:
        for reader in tuple(self._readers):
            reader.put(event)
        if isinstance(event, MembersChanged):
            self._changed.set()
            self._changed = asyncio.Event()
            if self._ended is None and not self._discovery.has_met and len(self.members) > 1:
                self._discovery.peers_found()
