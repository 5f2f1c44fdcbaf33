"""The sessions whose clients are connected to one server, and its way to the log."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Sequence
from secrets import token_bytes
from typing import Any, Final, Protocol, cast

import msgpack

from kvstore.dialects.zookeeper.quotas import exceeded
from kvstore.dialects.zookeeper.values import WatchedEvent
from shoal.errors import CannotStart, ShoalError
from shoal.frontend.node import FrontendNode
from shoal.parsing.text import printable
from shoal.zookeeper.clients.traffic import Traffic, total
from shoal.zookeeper.settings import Settings
from shoal.zookeeper.state.access import Identities
from shoal.zookeeper.state.loading import Row
from shoal.zookeeper.state.replica import (
    ATTACH,
    CHANGE,
    CLOSE,
    EXPIRE,
    LOAD,
    OPEN,
    RENEW,
    ZookeeperReplica,
    encode_request,
)

LOGGER = logging.getLogger("shoal.zookeeper")

#: Seconds between two looks at what is due.
PULSE: Final = 0.5

#: Seconds between two looks at soft quotas.
QUOTA_PAUSE: Final = 60.0

#: Seconds for which a server without a leader keeps its clients.
LEADERLESS: Final = 2.0


class ZookeeperNode(FrontendNode):
    """The node of a ZooKeeper."""

    replica = ZookeeperReplica


class Client(Protocol):
    """A connection with a session."""

    traffic: Traffic

    @property
    def place(self) -> str:
        """Where the client is."""

    def notify(self, event: WatchedEvent) -> None:
        """Send an event."""

    def close(self) -> None:
        """Close the connection."""


class Sessions:
    """All clients of one server.

    Args:
        node: The server's node.
        settings: The server's configuration.

    Attributes:
        clients: The connections, by session.
        hosts: How many connections each address has.
        past: The traffic of connections that have ended.
    """

    def __init__(self, node: ZookeeperNode, settings: Settings) -> None:
        self.node = node
        self._settings = settings
        self.clients: dict[int, Client] = {}
        self.hosts: Counter[str] = Counter()
        self.past = Traffic()
        self._loop = asyncio.get_running_loop()
        self._heard: dict[int, None] = {}
        self._led = self._loop.time()
        self._looked = self._led
        self._exceeded: set[str] = set()
        self.copy.attached = self._attached
        self.copy.ended = self._ended
        node.on_change = self.tell

    @property
    def copy(self) -> ZookeeperReplica:
        """Our own copy of the state, which may be behind."""
        return cast("ZookeeperReplica", self.node.copy)

    @property
    def zxid(self) -> int:
        """The last transaction in our copy."""
        return self.copy.store.applied_index

    @property
    def traffic(self) -> Traffic:
        """What all clients sent and got. Complexity: O(connections)."""
        return total((self.past, *(client.traffic for client in self.clients.values())))

    def watchers(self) -> dict[str, list[int]]:
        """Return the sessions that watch each path."""
        found: dict[str, list[int]] = {}
        for session, paths in self.copy.zookeeper.watches.by_session().items():
            for path in paths:
                found.setdefault(path, []).append(session)
        return found

    @property
    def is_serving(self) -> bool:
        """Whether we belong to a majority: else clients have to go to another server."""
        return self._loop.time() - self._led < LEADERLESS

    # --- the log

    async def _run(self, kind: int, *fields: object) -> Any:
        """Have a request run by all servers, and wait until our own copy has it."""
        zxid, answer = msgpack.unpackb(
            await self.node.change(encode_request(kind, *fields)), use_list=False
        )
        await self.wait_for(zxid)
        return answer

    async def wait_for(self, zxid: int) -> None:
        """Wait until our copy has a transaction."""
        await self.node.until(lambda: self.zxid >= zxid)

    async def open(self, life: int) -> tuple[int, int, bytes]:
        """Begin a session of so many milliseconds; return it with its timeout and its password."""
        password = token_bytes(16)
        given = max(self._settings.session_min, min(life, self._settings.session_max))
        session, given = await self._run(OPEN, given, password)
        return session, given, password

    async def attach(self, session: int, password: bytes) -> int:
        """Take up a session; return its timeout, or 0 if it is over."""
        return int(await self._run(ATTACH, session, password, self.node.name))

    async def change(
        self, session: int, identities: Identities, packets: Sequence[tuple[int, bytes]]
    ) -> Sequence[tuple[int, int, bytes]]:
        """Run requests of a client in order; return the error, the zxid and the answer of each."""
        # All servers have to judge a change alike: so it says whether quotas count for it.
        more = (True,) if self._settings.enforces_quotas else ()
        answers: Sequence[tuple[int, int, bytes]] = await self._run(
            CHANGE, _wall(), session, identities, packets, *more
        )
        return answers

    async def close(self, session: int) -> None:
        """End a session."""
        await self._run(CLOSE, session)

    async def load(self, rows: Sequence[Row]) -> None:
        """Take over nodes of another ZooKeeper.

        Raises:
            CannotStart: They were not taken.
        """
        taken = await self._run(LOAD, rows)
        if taken != len(rows):
            raise CannotStart(f"the nodes were not taken: {taken}")

    # --- what happens to sessions

    def heard(self, session: int) -> None:
        """Note that a client lives."""
        self._heard[session] = None

    def _attached(self, session: int, server: str) -> None:
        """Close our connection for a session that goes on at another server."""
        if server != self.node.name:
            self._ended(session)

    def _ended(self, session: int) -> None:
        client = self.clients.get(session)
        if client is not None:
            self.tell()
            del self.clients[session]
            self.copy.zookeeper.watches.forget(session)
            client.close()

    def tell(self) -> None:
        """Send all events that wait: before any answer that shows what caused them."""
        watches = self.copy.zookeeper.watches
        for session in watches.waiting:
            client = self.clients.get(session)
            while (event := watches.poll(session)) is not None:
                if client is not None:
                    client.notify(event)

    def end(self) -> None:
        """Close all connections."""
        for session in tuple(self.clients):
            self._ended(session)

    async def live(self) -> None:
        """Renew the sessions of living clients, and end what is due, for ever."""
        while True:
            await asyncio.sleep(PULSE)
            now = self._loop.time()
            if self.node.raft.leader is not None:
                self._led = now
            elif not self.is_serving and self.clients:
                LOGGER.warning("%s: sends its clients away: no leader", self.node.name)
                self.end()
            if self.node.leads and now - self._looked >= QUOTA_PAUSE:
                self._looked = now
                self._look_at_quotas()
            heard, self._heard = self._heard, {}
            try:
                if heard:
                    await self._run(RENEW, tuple(heard))
                if self.node.leads and self.copy.zookeeper.expiry.may_be_due(_wall()):
                    await self._run(EXPIRE, _wall())
            except ShoalError as error:
                LOGGER.debug("%s: sessions were not renewed: %s", self.node.name, error)

    def _look_at_quotas(self) -> None:
        """Warn of each quota that is newly exceeded."""
        found = set(exceeded(self.copy.store, self.copy.zookeeper.usage))
        for path in sorted(found - self._exceeded):
            LOGGER.warning("%s: %s has more than its quota", self.node.name, printable(path))
        self._exceeded = found


def _wall() -> int:
    """Return the time that nodes show, in milliseconds."""
    return time.time_ns() // 1_000_000
