"""`GossipDiscovery`: finds the servers of a `RaftDriver` through a Serf gossip pool."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from inspect import signature
from logging import ERROR, INFO, WARNING
from random import Random
from typing import Any, ClassVar, Final, Self, TypeVar

import memberlist
from memberlist import Address
from memberlist.arguments import check_address, check_seed, check_seeds, check_type
from raft.callbacks import check_not_coroutine, check_plain
from raft.discovery.identity import restore_announcement
from serfevents import (
    Left,
    Member,
    MembersChanged,
    NameConflictDecided,
    PayloadRejected,
    PayloadTooLarge,
    RotationAdvanced,
    RotationStopped,
    Status,
    encode_tags,
)
from shoal.base import timeouts
from shoal.base.cancellation import Interruption
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.raft_common.checks import check_functions
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.retirement import ensure_removal, is_member
from shoal.errors import NameTaken, NotRunning
from shoal.serf.agent import SerfAgent, SnapshotFailed

_T = TypeVar("_T")

_TAG: Final = "raft"
#: Seconds for which a stop waits for a leave in progress.
_LEAVE_TIMEOUT: Final = 5.0
_NAME_TAKEN: Final = "another member of the gossip pool has this name"
_STOPPED_EARLY: Final = (
    "has retired, but stops before it has seen its removal: if the leader still lists it, call"
    " `remove_server`"
)


class GossipDiscovery:
    """Runs a `shoal.SerfAgent` on UDP and TCP, and connects it to a `RaftDriver`'s discovery.

    It publishes the server's announcement in the tag `raft`, and passes the members' announcements
    to `RaftDriver.discover`. Raft's messages still use your transport. Call the methods on the
    server's event loop.

    Examples:
        >>> import asyncio, kvstore as kv
        >>> from raft.statemachine import MemoryStorage
        >>> async def main():
        ...     gossip, storage = GossipDiscovery(("127.0.0.1", 0)), MemoryStorage()
        ...     server = RaftDriver(
        ...         kv.Replica(), "a", storage, send=print, expect=1, announce=gossip.announce
        ...     )
        ...     async with gossip.run(server), server:
        ...         await server.ready()
        ...         return server.leader
        >>> asyncio.run(main())
        'a'

    Args:
        address: The host and port to bind.
        seeds: The gossip addresses of some servers, which may include this one. A host name may
            have several IP addresses. A seed that is down is retried.
        advertise: The IP address and port at which the others reach this member; by default the
            bound address. It is required for the host `0.0.0.0` or `::`.
        tags: This member's other tags, such as the port of your transport. A warning is logged if
            they leave too little room for the announcement during a restore.
        keyring: The encryption keys. Unless `address` is a loopback address, `run` raises
            `ValueError` without a key.
        plaintext: Allow any address without a key. Any host that reaches the port can then add or
            retire servers.
        config: The settings of `memberlist`. Derive them with `GossipDiscovery.CONFIG.changed`.
        on_members: Called with all members, each a `serfevents.Member`, after each packet or
            state exchange that changes any. They include this member, and those that have failed
            or left, which Raft may still address. In a pool of thousands, handle `MembersChanged`
            in `on_event` instead: it lists only the members that have changed.
        on_event: Called with each event of the agent, such as `serfevents.UserEventReceived`.
            An exception from either callback is logged.
        **options: Further arguments of `SerfAgent`, such as `snapshot` and `stores_keys`.

    Attributes:
        CONFIG: The default `config`: the LAN preset, except that seeds are retried every 2 seconds,
            and a failed member may return at another address after a second.
    """

    CONFIG: ClassVar[memberlist.Config] = SerfAgent.CONFIG.changed(
        heal_interval=2.0, dead_reclaim_time=1.0
    )

    def __init__(
        self,
        address: Address,
        seeds: Iterable[Address] = (),
        *,
        advertise: Address | None = None,
        tags: Mapping[str, str] | None = None,
        keyring: memberlist.Keyring | None = None,
        plaintext: bool = False,
        config: memberlist.Config = CONFIG,
        on_members: Callable[[tuple[Member, ...]], object] | None = None,
        on_event: Callable[[Any], object] | None = None,
        **options: Any,
    ) -> None:
        match address:
            case [str(host), int(port)] if 0 <= port < 65536:
                self._address = host, port
            case _:
                raise ValueError(f"address must be (host, port), not {address!r}")
        check_functions(on_members=on_members, on_event=on_event)
        check_type(config, memberlist.Config, "config")
        if keyring is not None:
            check_type(keyring, memberlist.Keyring, "keyring")
        if _TAG in (tags or ()):
            raise ValueError(f"the tag {_TAG!r} is reserved for the announcement")
        if advertise is None and host in ("", "0.0.0.0", "::"):  # noqa: S104
            raise ValueError(f"the others cannot reach the host {host!r}: pass `advertise`")
        # The agent is created in `run`; reject an unknown option now.
        signature(SerfAgent).bind("", None, config, rng=None, now=None, **options)
        for name, option in options.items():
            check_plain(option, name)
        listed: Any = seeds if isinstance(seeds, str) else list(seeds)
        self._seeds = check_seeds(listed, check_seed) if listed else []
        self._advertise = None if advertise is None else check_address(advertise)
        self._options = {"tags": dict(tags or {}), "keyring": keyring, "config": config, **options}
        self._on_members, self._user_on_event = on_members, on_event
        self._announcement, self._plaintext = "", plaintext
        self._members: tuple[Member, ...] = ()  # of the last call of `on_members`
        self._server_names: dict[str, None] = {}  # the members that have the tag
        self._discovering: asyncio.Handle | None = None
        self._agent: SerfAgent | None = None
        self._driver: Driver[SerfAgent] | None = None
        self._block: Interruption | None = None
        self._removal: asyncio.Task[None] | None = None
        self._leave_finished = asyncio.Event()
        self._has_run = False

    def __repr__(self) -> str:
        driver = self._driver
        state = "not running" if driver is None else repr(driver.machine)
        return f"<{type(self).__name__}: {state}>"

    @asynccontextmanager
    async def run(self, server: RaftDriver[Any]) -> AsyncIterator[Self]:
        """Gossip under the server's name during an `async with` block, without waiting for a seed.

        Leaving the block does not leave the pool, so the server stays a voter. After `retire`, it
        waits up to 5 seconds for the leave to be gossiped.

        An empty server with `expect=1` that starts inside the block first asks its seeds, and joins
        the cluster that they know. A seed that does not answer delays it by up to 10 seconds, and
        `RaftDriver.why_not_ready` says so.

        Raises:
            OSError: The address can't be bound.
            ValueError: The server has no `expect`.
            shoal.NameTaken: Another member has won the name. The block is cancelled.
        """
        check_type(server, RaftDriver, "server")
        if self._has_run:
            raise RuntimeError("a GossipDiscovery runs once: create a new one")
        server.discover(())
        self._server, self._log, self._has_run = server, ServerLog(server.name), True
        early: list[object] = []  # The callbacks may use `call`, which needs the driver.
        has_started = False

        def on_event(event: object) -> None:
            (self._on_event if has_started else early.append)(event)

        driver = await Driver.start(
            self._make_agent, on_event, *self._address, plaintext=self._plaintext
        )
        task = asyncio.current_task()
        assert task is not None
        block = self._block = Interruption(task)
        try:
            self._driver = driver
            self._check_room()
            self._publish()
            for event in early:  # Their calls append to the list.
                self._on_event(event)
            has_started = True
            own = self.agent.membership.node.address
            if seeds := [seed for seed in self._seeds if seed != own]:
                server._await_seeds()  # noqa: SLF001
                self.call(self.agent.join, seeds)
            try:
                yield self
            finally:
                with timeouts.shield_from_anyio():
                    await self._finish_leave()
        except BaseException as error:
            if block.end(error):
                raise NameTaken(f"{server.name}: {_NAME_TAKEN}") from None
            raise
        else:
            block.end(None)
        finally:
            self._driver = None
            if self._removal is not None:
                self._removal.cancel()
            if self.agent.events.is_leaving and is_member(server):
                self._log.write(WARNING, _STOPPED_EARLY)
            await driver.close()

    async def _finish_leave(self) -> None:
        if self.agent.events.is_leaving:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._leave_finished.wait(), _LEAVE_TIMEOUT)

    def _make_agent(self, bound: Address, now: float) -> SerfAgent:
        address = self._advertise or bound
        self._agent = SerfAgent(self._server.name, address, rng=Random(), now=now, **self._options)
        return self._agent

    @property
    def agent(self) -> SerfAgent:
        """The Serf agent, for reading. Pass its commands to `call`."""
        if self._agent is None:
            raise NotRunning("the gossip has not started: use `async with gossip.run(server)`")
        return self._agent

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of `agent` with the argument `now` added, and handle the outputs.

        For example, `gossip.call(gossip.agent.fire, "deploy", b"v2")`. `set_tags` replaces all tags
        but `raft`.
        """
        if self._driver is None:
            raise NotRunning("the gossip is not running: use `async with gossip.run(server)`")
        sets_tags = method == self.agent.set_tags
        if sets_tags and self._announcement:
            args = ({**args[0], _TAG: self._announcement}, *args[1:])
        result = self._driver.call(method, *args, **options)
        if sets_tags:
            self._check_room()
        return result

    def _check_room(self) -> None:
        tags = {**self.agent.events.own.tags, _TAG: restore_announcement(self._server.name)}
        try:
            size = len(encode_tags(tags, self.agent.events.config.protocol_version))
        except PayloadTooLarge as error:
            size = error.size
        if (excess := size - self.agent.membership.config.meta_size_max) > 0:
            warning = (
                "the tags leave too little room for the announcement during a restore: shorten"
                f" them by {excess} bytes"
            )
            self._log.recurring("tags", warning, asyncio.get_running_loop().time())

    def announce(self, text: str) -> None:
        """Publish the server's announcement. Pass this method as the driver's `announce`."""
        self._announcement = text
        self._publish()

    def retire(self) -> None:
        """Leave the pool, so that the leader removes this server from the cluster.

        Keep the server running until the leader's status omits it. If it restarts, it rejoins.
        If the leader misses the leave, the server requests its removal through Raft, by default
        every 15 seconds, and logs a failure.
        """
        if not self._has_left:
            self.call(self.agent.leave)
            self._server._has_retired = True  # noqa: SLF001

    @property
    def _has_left(self) -> bool:
        return self.agent.is_over or self.agent.events.is_leaving

    def _publish(self) -> None:
        if self._driver is not None and self._announcement and not self._has_left:
            self.call(self.agent.set_tags, self.agent.events.own.tags)

    def _on_event(self, event: object) -> None:
        if isinstance(event, MembersChanged):
            self._members_changed(event.members)
        elif isinstance(event, Left) and self._removal is None:
            self._leave_finished.set()
            interval = self.agent.membership.config.probe_interval
            removal = ensure_removal(self._server, lambda: self._has_left, interval)
            self._removal = asyncio.create_task(removal)
        else:
            if isinstance(event, memberlist.JoinFinished) and self._server._awaits_seeds:  # noqa: SLF001
                self._members_changed(self.agent.events.members)  # Their event may come later.
                self._discover()
                self._server._on_seeds_asked()  # noqa: SLF001
            self._report(event)
        self._notify("on_event", self._user_on_event, event)

    def _members_changed(self, changed: Iterable[Member]) -> None:
        """Read only the changed members, because a join emits one event for each member."""
        self._server_names.update((each.name, None) for each in changed if _TAG in each.tags)
        if self._discovering is None:
            self._discovering = asyncio.get_running_loop().call_soon(self._discover)
        if self._on_members is not None and self.agent.events.members is not self._members:
            self._members = self.agent.events.members
            self._notify("on_members", self._on_members, self._members)

    def _discover(self) -> None:
        self._discovering = None
        members = map(self.agent.events.member, self._server_names)
        servers = [each for each in members if each is not None and _TAG in each.tags]
        self._server_names = {each.name: None for each in servers}
        self._server.discover(
            [each.tags[_TAG] for each in servers if each.status is Status.ALIVE],
            [each.tags[_TAG] for each in servers if each.status is Status.LEFT],
        )

    def _notify(self, name: str, callback: Callable[[Any], object] | None, value: object) -> None:
        try:
            if callback is not None:
                check_not_coroutine(callback(value), name)
        except Exception as error:  # noqa: BLE001 - logged
            now = asyncio.get_running_loop().time()
            self._log.recurring((name, type(error)), f"`{name}` raised {error!r}", now, error)

    def _report(self, event: object) -> None:  # noqa: C901 - a table
        key, warning = type(event).__name__, ""
        match event:
            case memberlist.JoinFinished(contacted=0):
                reasons = ", ".join("{}:{} ({})".format(*it.seed, it.reason) for it in event.seeds)
                self._log.write(WARNING, f"found no gossip seed, and keeps trying: {reasons}")
            case memberlist.JoinFinished():
                self._log.write(INFO, "joined the gossip pool")
            case memberlist.StreamRejected(reason="unreachable"):
                pass  # The driver logs a name that does not resolve.
            case memberlist.PacketRejected() | memberlist.StreamRejected() if event.detail:
                key = event.reason  # Without a detail, the peer is only down.
                warning = f"gossip with {event.source[0]} failed: {event.detail[:200]}"
            case memberlist.NameConflict(existing, other):
                warning = f"{existing.address} and {other.address} both use the name {other.name!r}"
            case PayloadRejected(reason="too-large" | "own-state-too-large" | "own-event-too-old"):
                key, warning = event.reason, f"Serf dropped data: {event.detail}"
            case SnapshotFailed(reason):
                warning = f"could not write the gossip snapshot: {reason}"
            case RotationStopped():
                self._log.write(WARNING, f"the key rotation has stopped: {event.reason}")
            case RotationAdvanced(departed=names) if names:
                shown = ", ".join(map(repr, names[:20])) + ", ..." * (len(names) > 20)
                text = "members that left or failed need the new key to return"
                self._log.write(WARNING, f"the key rotation is done, but {text}: {shown}")
            case NameConflictDecided(kept=False):
                self._log.write(ERROR, f"stopping, because {_NAME_TAKEN}")
                assert self._block is not None
                asyncio.get_running_loop().call_soon(self._block.request, _NAME_TAKEN)
        if warning:
            self._log.recurring(key, warning, asyncio.get_running_loop().time())
