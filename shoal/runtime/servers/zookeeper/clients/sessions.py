"""The sessions of one server's clients, and the server's periodic housekeeping."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from secrets import token_bytes
from typing import Final, Protocol

from kvstore.dialects.zookeeper.quotas import exceeded
from kvstore.dialects.zookeeper.sizes import PACKET_SIZE_MAX
from kvstore.dialects.zookeeper.values import WatchedEvent
from shoal.base import timeouts
from shoal.base.parsing.text import printable
from shoal.errors import ShoalError
from shoal.runtime.servers.zookeeper.clients.freshness import Freshness
from shoal.runtime.servers.zookeeper.clients.traffic import Traffic, total
from shoal.runtime.servers.zookeeper.clients.writes import Grant, Writes, wall_time
from shoal.runtime.servers.zookeeper.ensemble import ZookeeperNode
from shoal.runtime.servers.zookeeper.settings import Settings
from shoal.runtime.servers.zookeeper.state.access import Identities
from shoal.runtime.servers.zookeeper.state.replica import (
    ATTACH,
    CLOSE,
    CONFIG_NODE,
    CONFIGURE,
    EXPIRE,
    FORMAT,
    OPEN,
    RENEW,
    ZookeeperReplica,
)

LOGGER = logging.getLogger("shoal.zookeeper")

#: The minimum and maximum interval between session renewals, in seconds. Within these bounds, the
#: interval is a quarter of `minSessionTimeout` or of `znode.container.checkIntervalMs`, whichever
#: is shorter.
PULSE_MIN, PULSE_MAX = 0.01, 0.5

#: Seconds between two checks of soft quotas.
QUOTA_PAUSE: Final = 60.0

#: Seconds for which a server without a leader keeps its client connections open.
LEADERLESS: Final = 2.0

#: The maximum time, in seconds, that a client handshake waits for the leader to upgrade the
#: replicated state to a newer format version.
UPGRADE_TIMEOUT: Final = 1.5

#: The minimum interval, in seconds, between two log lines about connections that were rejected for
#: the same reason.
REJECTION_PAUSE: Final = 10.0


class Client(Protocol):
    """The interface of a ZooKeeper client's connection to this server."""

    traffic: Traffic

    @property
    def timeout(self) -> int:
        """The timeout of the client's session, in milliseconds."""

    @property
    def place(self) -> str:
        """The client's address."""

    @property
    def identities(self) -> Identities:
        """The `(scheme, ID)` pairs that identify the client in ACL checks."""

    def notify(self, events: Iterable[WatchedEvent]) -> None:
        """Send watch events to the client."""

    def answer_ping(self) -> None:
        """Respond to a queued ping out of order."""

    def close(self) -> None:
        """Close the connection."""


class Sessions:
    """Manages the connections and sessions of the clients that are connected to one server.

    Args:
        node: The server's Raft node.
        settings: The server's settings.

    Attributes:
        clients: The connections that have completed their handshake, by session ID.
        handshakes: The connections whose handshake is in progress.
        hosts: The number of connections from each client IP address.
        ports: The number of connections to each port.
        queued: The number of requests that are queued on all connections.
        past: Earlier packet counts and latencies that still count towards the server's totals. The
            values are added when a connection closes, and when the `crst` command resets the
            statistics of the open connections.
        freshness: Decides which reads must wait until a pending write has been applied.
        writes: Replicates the clients' write requests.
    """

    def __init__(self, node: ZookeeperNode, settings: Settings) -> None:
        self.node = node
        self._settings = settings
        self.clients: dict[int, Client] = {}
        self.handshakes: set[Client] = set()
        self.hosts: Counter[str] = Counter()
        self.ports: Counter[int] = Counter()
        self.queued = 0
        self.past = Traffic()
        self.freshness = Freshness(node)
        self.writes = Writes(node, settings)
        self._loop = asyncio.get_running_loop()
        self._heard: dict[int, None] = {}
        self._had_leader_at = -math.inf
        self._is_outnumbered = False
        self._quotas_checked_at = self._containers_checked_at = self._loop.time()
        self._exceeded: set[str] = set()
        self._rejections_logged_at: dict[str, float] = {}
        self._proposals: set[asyncio.Task[None]] = set()
        self._configuring: asyncio.Task[None] | None = None
        self._ensemble = settings.ensemble.encode()
        self.copy.attached = self._attached
        self.copy.ended = self._ended
        self.copy.fired = self._send_events
        self.copy.identities_of = self._identities_of
        node.on_change = self._changed

    @property
    def copy(self) -> ZookeeperReplica:
        """The local replica, which may lag behind the leader."""
        return self.node.tree

    @property
    def zxid(self) -> int:
        """The zxid of the last transaction that the local replica has applied."""
        return self.copy.store.applied_index

    @property
    def traffic(self) -> Traffic:
        """The total packet counts and latencies of closed connections and connected sessions.

        Complexity: O(clients).
        """
        return total((self.past, *(client.traffic for client in self.clients.values())))

    def watchers(self) -> dict[str, list[int]]:
        """Map each watched path to the IDs of the sessions on this server that watch it."""
        found: dict[str, list[int]] = {}
        for session, paths in self.copy.zookeeper.watches.by_session().items():
            for path in paths:
                found.setdefault(path, []).append(session)
        return found

    @property
    def is_serving(self) -> bool:
        """Whether the server serves clients; false after `LEADERLESS` seconds without a leader."""
        if self.node.problem:
            return False
        return self._has_leader or self._loop.time() - self._had_leader_at < LEADERLESS

    @property
    def _has_leader(self) -> bool:
        return self.node.raft.leader is not None and not (self._is_outnumbered or self.node.problem)

    @property
    def accepts_handshakes(self) -> bool:
        """Whether clients may open or resume sessions on this server.

        A standalone server always accepts such handshakes. A server in an ensemble accepts them
        only while there is a leader.
        """
        return self._has_leader or not (self._settings.members or self.node.problem)

    @property
    def request_size_max(self) -> int:
        """The maximum size of a request in bytes.

        The limit is `jute.maxbuffer`. However, format version 1 of the replicated state supports
        only the default size, `PACKET_SIZE_MAX`. A higher limit takes effect only once the cluster
        has moved to a later format version.
        """
        size = self._settings.packet
        return size if self.copy.format > 1 else min(size, PACKET_SIZE_MAX)

    def log_rejection(self, client: Client, kind: str, detail: str) -> None:
        """Log why a connection is being closed.

        For each value of `kind`, at most one line is logged every `REJECTION_PAUSE` seconds.
        """
        now = self._loop.time()
        if now - self._rejections_logged_at.get(kind, -math.inf) >= REJECTION_PAUSE:
            self._rejections_logged_at[kind] = now
            text = "%s: closing the connection from %s: %s (%s)"
            LOGGER.warning(text, self.node.name, client.place, kind, printable(detail))

    # --- requests

    async def wait_for(self, zxid: int) -> None:
        """Wait until the local replica has applied the transaction `zxid`."""
        await self.node.until(lambda: self.zxid >= zxid)

    async def wait_for_upgrade(self) -> None:
        """Wait until the state of a new or upgraded ensemble has the last format."""
        with suppress(TimeoutError):
            async with timeouts.timeout(UPGRADE_TIMEOUT):
                await self.node.until(lambda: not self._is_upgrading)

    @property
    def _can_upgrade(self) -> bool:
        return self.copy.format < FORMAT and self.copy.rules.zookeeper_upgrades_format

    @property
    def _is_upgrading(self) -> bool:
        return self._can_upgrade or (self.copy.format < FORMAT and self.node.is_activating)

    async def open(self, timeout: int) -> tuple[Grant, bytes]:
        """Open a session, and return a `Grant` and the session's password.

        The `Grant` contains the session's ID, the negotiated timeout, and the zxid of the write
        that opened the session.

        `timeout` is the requested session timeout in milliseconds, which is clamped to the
        configured minimum and maximum.
        """
        password = token_bytes(16)
        timeout = max(1, self._settings.session_min, min(timeout, self._settings.session_max))
        zxid, (session, timeout) = await self.node.run(OPEN, timeout, password)
        return Grant(session, timeout, zxid), password

    async def attach(self, session: int, password: bytes) -> Grant | None:
        """Move an existing ZooKeeper session to this server.

        Return the session's ID, the session's timeout, and the zxid of the log entry that moves the
        session. Return None if the session has expired or the password is wrong.
        """
        zxid, timeout = await self.node.run(ATTACH, session, password, self.node.name)
        return Grant(session, timeout, zxid) if timeout else None

    async def close(self, grant: Grant) -> None:
        """Close a client's session, unless the session has moved to a newer connection.

        `grant` identifies the session and the connection. While the replicated state still uses its
        oldest format (version 1), the session is closed even if it has moved.
        """
        fence = [grant.connected_at] if self.copy.format > 1 else []
        await self.node.run(CLOSE, grant.session, *fence)

    # --- events

    def heard(self, session: int) -> None:
        """Record that the client of `session` is active.

        This server periodically renews the sessions of active clients, and includes `session` in
        the next renewal.
        """
        self._heard[session] = None

    def _identities_of(self, session: int) -> Identities:
        client = self.clients.get(session)
        return () if client is None else client.identities

    def _attached(self, session: int, server: str) -> None:
        """Close a session's local connection if its client has reconnected to another server."""
        if server != self.node.name:
            self._ended(session)

    def _ended(self, session: int) -> None:
        client = self.clients.get(session)
        if client is not None:
            self._send_events()
            del self.clients[session]
            self.copy.zookeeper.watches.forget(session)
            client.close()

    def _changed(self) -> None:
        self.writes.complete_applied()
        self._send_events()
        if self._can_upgrade and self.node.leads:
            self._configure()

    def take_events(self, session: int, client: Client) -> Iterable[WatchedEvent]:
        """Remove and return the pending watch events of a session, if `client` is its connection.

        The caller must send the events before its next response, so that the client receives an
        event before any response that reflects the change.
        """
        if self.clients.get(session) is not client:
            return ()
        return self.copy.zookeeper.watches.poll_all(session)

    def _send_events(self) -> None:
        """Send all pending watch events."""
        watches = self.copy.zookeeper.watches
        for session in watches.waiting:
            events = watches.poll_all(session)
            if (client := self.clients.get(session)) is not None:
                client.notify(events)

    def end(self) -> None:
        """Close the connections that have a session, and those whose handshake is in progress."""
        for session in tuple(self.clients):
            self._ended(session)
        self._end_handshakes()

    def _end_handshakes(self) -> None:
        for client in tuple(self.handshakes):
            client.close()

    # --- periodic work

    async def live(self) -> None:
        """Periodically renew the sessions of active clients, until cancelled.

        If this server is the leader, also do these housekeeping tasks when needed: upgrade the
        replicated state's format version, store the server list in `/zookeeper/config`, delete
        expired znodes and check quotas.
        """
        shortest = min(self._settings.session_min, self._settings.container_interval) / 1000
        pulse = max(PULSE_MIN, min(shortest / 4, PULSE_MAX))
        try:
            while True:
                self._pulse(self._loop.time())
                await asyncio.sleep(pulse)
        finally:
            for task in self._proposals:
                task.cancel()

    def _pulse(self, now: float) -> None:
        if self.node.core.has_ended:
            return
        self._check_cluster()
        if self._has_leader:
            self._had_leader_at = now
        elif not self.is_serving and self.clients:
            reason = self.node.problem or "no leader"
            LOGGER.warning("%s: closing all client connections: %s", self.node.name, reason)
            self.end()
        elif not self.accepts_handshakes:
            self._end_handshakes()
        if not self.copy.read_gate.is_open:
            for client in self.clients.values():
                client.answer_ping()
        if self._heard:
            # Do not wait for earlier renewals, because a slow disk must not delay the next renewal.
            self._propose(RENEW, tuple(self._heard))
            self._heard = {}
        if self.node.leads and self.copy.read_gate.is_open:
            self._configure()
            self._delete_expired_nodes(now)
            self._check_quotas(now)

    def _check_cluster(self) -> None:
        """Stop serving clients if most of the configured voters belong to a different ensemble.

        This happens if a majority of the voters has bootstrapped a separate Raft cluster without
        this server.
        """
        members = self._settings.members.items()
        participants = [f"server.{number}" for number, member in members if member.votes]
        if not self._is_outnumbered and self.node.is_outnumbered(participants):
            self._is_outnumbered = True
            LOGGER.error(
                "%s: stops serving: a majority of the servers has bootstrapped another ensemble. "
                "Stop all servers, and empty the data directories of the ensemble that you do not "
                "need. Then start a server whose data you kept, before you start the emptied "
                "servers",
                self.node.name,
            )

    def _propose(self, kind: int, *fields: object) -> asyncio.Task[None]:
        """Propose an internal request, such as a session renewal, in a background task.

        Return the task. A failure is only logged, because this server's periodic housekeeping
        proposes a new request later.
        """

        async def propose() -> None:
            try:
                await self.node.run(kind, *fields)
            except ShoalError as error:
                LOGGER.debug("%s: a background request failed: %s", self.node.name, error)

        task = asyncio.create_task(propose())
        self._proposals.add(task)
        task.add_done_callback(self._proposals.discard)
        return task

    def _configure(self) -> None:
        """On the leader, propose an update if the format version or the server list is outdated.

        The replicated state stores both its own format version and the server list. One `CONFIGURE`
        request updates both values.
        """
        if self.node.core.has_ended or not self.node.leads or self._configuring in self._proposals:
            return
        version, published = self.copy.format, self.copy.store.get(CONFIG_NODE)
        if self._can_upgrade:
            version = FORMAT
        elif version == 1 or (published is not None and published.value == self._ensemble):
            return
        more = [version] if version > 2 else []
        self._configuring = self._propose(CONFIGURE, self._ensemble, *more)

    def _delete_expired_nodes(self, now: float) -> None:
        interval = self._settings.container_interval / 1000
        if now - self._containers_checked_at < interval:
            return
        self._containers_checked_at = now
        if self.copy.zookeeper.expiry.may_be_due(wall_time()):
            limit = math.ceil(self._settings.containers_per_minute * interval / 60)
            self._propose(EXPIRE, wall_time(), *([limit] if self.copy.format > 1 else []))

    def _check_quotas(self, now: float) -> None:
        """Log a warning for each soft quota that is exceeded now but was not at the last check."""
        if now - self._quotas_checked_at < QUOTA_PAUSE:
            return
        self._quotas_checked_at = now
        found = set(exceeded(self.copy.store, self.copy.zookeeper.usage))
        for path in sorted(found - self._exceeded):
            LOGGER.warning("%s: the subtree %s exceeds its quota", self.node.name, printable(path))
        self._exceeded = found
