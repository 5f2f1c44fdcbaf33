"""Runs a `SerfAgent` on asyncio, persists the agent's state, and runs event handler scripts.

`SerfAgent` is sans-I/O, so this module supplies the sockets, clock, files and subprocesses. The
module also delivers the agent's events to listeners, and wakes the coroutines that are waiting for
an operation to finish. `commands.py` implements the RPC commands with the methods of `Service`.

Source: serf's cmd/serf/command/agent/agent.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random, SystemRandom
from typing import Any

from memberlist import Address, Keyring, MemberJoined, MemberLeft, MemberUpdated, parse_address
from serfevents import (
    KeysAnswered,
    Member,
    MembersChanged,
    NameConflictDecided,
    PayloadTooLarge,
    QueryAcknowledged,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    Recovered,
    Remember,
    UserEventReceived,
)
from shoal.errors import CannotStart
from shoal.runtime.net.local_address import reachable
from shoal.runtime.serf import files
from shoal.runtime.serf.event_filters import Happening, title
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.handlers import Handlers
from shoal.runtime.serf.journal import Journal
from shoal.runtime.serf.narration import narrate
from shoal.runtime.serf.options import DEFAULT_PORT, Options
from shoal.runtime.serf.running import Running
from shoal.runtime.serf.settings import events_config, membership_config
from shoal.runtime.serf.snapshots import SnapshotFile
from shoal.serf.agent import SerfAgent, StoreKeys
from vivaldi import Config as CoordinateConfig

QueryEvent = QueryAcknowledged | QueryAnswered | QueryFinished
Listener = Callable[[Happening], None]

#: Outputs without a log line or a listener, of which a join emits one for each member.
_UNREPORTED = frozenset({MemberJoined, MemberLeft, MemberUpdated, Remember})


class Service(Running):
    """A running Serf agent, which owns the sockets, the files and the event handler scripts.

    Attributes:
        listeners: Called with each member event, user event and query.
        over: An `asyncio.Event` that is set when the agent must shut down: after the RPC command
            `leave`, after the agent loses a node name conflict, or when `close` is called.
    """

    def __init__(self, options: Options, journal: Journal) -> None:
        super().__init__()
        self.options = options
        self.journal = journal
        self.listeners: list[Listener] = []
        self.over = asyncio.Event()
        self.handlers = Handlers(options.scripts, lambda: self.own, self.respond, journal)
        self._loop = asyncio.get_running_loop()
        self._key_operations: dict[int, asyncio.Future[KeysAnswered]] = {}
        self._queries: dict[int, Callable[[QueryEvent], None]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    # --- life --------------------------------------------------------------------------------

    async def start(self) -> None:
        """Read the tags, keyring and snapshot files, bind the sockets, and start the agent.

        Raises:
            CannotStart: A file or a setting is invalid, or the address can't be bound.
        """
        options = self.options
        try:
            tags = self._tags()
            keyring = self._keyring()
            recovered = self._recover()
            settings = membership_config(options), events_config(options)
            advertised = options.advertised

            def make(bound: Address, now: float) -> SerfAgent:
                return SerfAgent(
                    options.node_name,
                    reachable(bound, advertised),
                    *settings,
                    rng=Random(SystemRandom().getrandbits(64)),
                    now=now,
                    tags=tags,
                    keyring=keyring,
                    stores_keys=bool(options.keyring_file),
                    validates_names=options.validate_node_names,
                    coordinates=(None if options.disable_coordinates else CoordinateConfig.serf()),
                    recovered=recovered,
                )

            await self._drive(make, options.bind_address)
        except (FileError, PayloadTooLarge, ValueError) as error:
            raise CannotStart(str(error)) from None
        except OSError as error:
            raise CannotStart(f"can't bind to {options.bind}: {error.strerror or error}") from None
        self.journal.info("agent", "Serf agent starting")
        self._tasks.append(self._loop.create_task(self.handlers.run()))

    def _tags(self) -> dict[str, str]:
        if not self.options.tags_file:
            return dict(self.options.tags)
        path = Path(self.options.tags_file)
        tags = files.read_tags(path)
        self.journal.info("agent", f"Restored {len(tags)} tag(s) from {path}")
        return tags

    def _keyring(self) -> Keyring | None:
        if self.options.keyring_file:
            keys = files.read_keyring(Path(self.options.keyring_file))
            text = f"Restored keyring with {len(keys)} keys from {self.options.keyring_file}"
            self.journal.info("agent", text)
            return Keyring(keys)
        return Keyring([self.options.key]) if self.options.key else None

    def _recover(self) -> Recovered | None:
        if not self.options.snapshot_path:
            return None
        self._snapshot = SnapshotFile(
            Path(self.options.snapshot_path),
            rejoin_after_leave=self.options.rejoin_after_leave,
            journal=self.journal,
        )
        return self._snapshot.recovered

    async def close(self) -> None:
        """Stop immediately. Without a prior `leave`, other members report this member as failed."""
        self.over.set()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._handle_outputs()
        await self._halt()

    # --- queries -----------------------------------------------------------------------------

    @property
    def machine(self) -> SerfAgent:
        """The `SerfAgent`. Read its state directly, but change its state only through `Service`."""
        return self._running().machine

    @property
    def address(self) -> Address:
        return self._running().address

    @property
    def own(self) -> Member:
        return self.machine.events.own

    # --- actions -----------------------------------------------------------------------------

    def call(self, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
        """Call a `SerfAgent` method through the asyncio `Driver`, which adds the `now` argument."""
        return self._call(method, *args, **options)

    async def join(self, addresses: Sequence[str], *, replay: bool) -> tuple[int, list[str]]:
        """Join a cluster; return the number of seeds contacted, and an error per failed seed."""
        words = " ".join(addresses)
        self.journal.info("agent", f"joining: [{words}] replay: {str(replay).lower()}")
        seeds, failures = [], []
        for text in addresses:
            try:
                seeds.append(parse_address(text, DEFAULT_PORT))
            except ValueError as error:
                failures.append(f"Failed to resolve {text}: {error}")
        if not seeds:
            return 0, failures
        finished = await self._join(seeds, replay=replay)
        if finished.contacted:
            self.journal.info("agent", f"joined: {finished.contacted} nodes")
        for seed in finished.seeds:
            if not seed.joined:
                host, port = seed.seed
                failures.append(f"Failed to join {host}: {seed.reason} ({host}:{port})")
        return finished.contacted, failures

    async def leave(self) -> bool:
        """Leave the cluster; return whether the leave completed before the timeout."""
        self.journal.info("agent", "requesting graceful leave from Serf")
        self.call(self.machine.leave)
        try:
            await self._wait_until_left(self.machine.events.config)
        except TimeoutError:
            return False
        return True

    def set_tags(self, tags: Mapping[str, str]) -> None:
        """Replace the local tags, and write them to the tags file if there is one.

        Raises:
            SerfEventsError: The tags are too large, or this member is leaving or has left.
            FileError: The tags file can't be written; the new tags are in effect anyway.
        """
        self.call(self.machine.set_tags, tags)
        if self.options.tags_file:
            try:
                files.write_tags(Path(self.options.tags_file), tags)
            except OSError as error:
                raise FileError(f"Failed to write tags file: {error}") from None

    def ask(
        self, listener: Callable[[QueryEvent], None], name: str, payload: bytes, **options: Any
    ) -> int:
        """Send a query to the cluster, and return the query's ID.

        `listener` is called with each acknowledgement and response, and finally with
        `QueryFinished`.
        """
        number: int = self.call(self.machine.query, name, payload, **options)
        self._queries[number] = listener
        return number

    def respond(self, query: int, payload: bytes) -> None:
        """Respond to a query.

        Raises:
            SerfEventsError: The query has expired, this member has already responded, or the
                response is too large.
        """
        self.call(self.machine.respond, query, payload)

    async def ask_keys(self, method: Callable[..., int], *args: Any) -> KeysAnswered:
        """Call a `SerfAgent` method that changes or lists the gossip encryption keys.

        Wait for the members' responses, and return the `KeysAnswered` event that summarises them.
        """
        number = self.call(method, *args)
        self._key_operations[number] = self._loop.create_future()
        return await self._key_operations[number]

    # --- events ------------------------------------------------------------------------------

    def _handle(self, event: object) -> None:  # noqa: C901 - a table
        """Handle one output of `SerfAgent`.

        Write the output's log message, if there is one. Then deliver the output to the event
        listeners, or to the caller that is waiting for the output. For `StoreKeys`, write the
        keyring file.
        """
        if type(event) in _UNREPORTED:
            super()._handle(event)
            return
        narrate(event, self.journal)
        match event:
            case MembersChanged() | UserEventReceived() | QueryReceived():
                self.journal.info("agent", f"Received event: {title(event)}")
                for listener in [self.handlers.handle, *self.listeners]:
                    listener(event)
            case QueryAcknowledged(query) | QueryAnswered(query):
                if (ours := self._queries.get(query)) is not None:
                    ours(event)
            case QueryFinished(query):
                if (ours := self._queries.pop(query, None)) is not None:
                    ours(event)
            case KeysAnswered(number):
                resolve(self._key_operations.pop(number, None), event)
            case StoreKeys():
                self._store_keys(event)
            case NameConflictDecided(kept=False):
                self.journal.warn("agent", "Serf shutdown detected, quitting")
                self.over.set()
            case _:
                super()._handle(event)

    def _store_keys(self, wanted: StoreKeys) -> None:
        error = ""
        try:
            files.write_keyring(Path(self.options.keyring_file), wanted.keys)
        except OSError as problem:
            error = f"Failed to write keyring file: {problem}"
            self.journal.error("serf", error)
        self.call(self.machine.keys_stored, wanted.number, error=error)


def resolve(future: asyncio.Future[Any] | None, result: object) -> None:
    if future is not None and not future.done():
        future.set_result(result)
