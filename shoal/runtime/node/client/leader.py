"""Chooses the server to which a client sends each request.

If this node is a server, reads go to this node first. All other requests go to the leader, unless
the leader is unknown, is not listed in gossip, or was recently unresponsive.

Source: Raft dissertation 6.2 (finding the leader).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random

from shoal.base.engine.deadlines import DeadlineClock
from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Retry

#: A server is considered unresponsive if an attempt fails after more than `SILENT_AFTER` seconds.
#: The server is then avoided for `SILENT_FOR` seconds, even if other servers report it as the
#: leader.
SILENT_AFTER, SILENT_FOR = 0.5, 1.0


class LeaderTracker:
    """Tracks the leader, and chooses the server to which a client sends each request.

    A server that was recently unresponsive is avoided if possible.

    Args:
        servers: A function that returns the known servers, keyed by ID.
        own: The ID of the local server; "" if there is no local server.
        rng: The random number generator that chooses a server while the leader is unknown.
        clock: The clock for request deadlines.

    Attributes:
        leader: The ID of the presumed leader; "" if none is known. The initial value is `own`.
        local_leader: Returns the leader that the local server knows, if any.
    """

    def __init__(
        self,
        servers: Callable[[], Mapping[str, ServerInfo]],
        own: str,
        rng: Random,
        clock: DeadlineClock,
    ) -> None:
        self.leader = own
        self.local_leader: Callable[[], str | None] = str
        self._servers = servers
        self._own = own
        self._rng = rng
        self._clock = clock
        # For each unresponsive server, the time until which it is avoided.
        self._silent: dict[str, float] = {}

    def observe(
        self, kind: RequestKind, server: str, response: Answer | ConnectionError, began: float
    ) -> None:
        """Learn from the result of an attempt that was sent to `server` at the time `began`."""
        if type(response) is Retry:
            self.leader = response.leader or ""
        elif isinstance(response, ConnectionError):
            self.leader = ""
            now = self._clock.time()
            if now - began > SILENT_AFTER:
                self._silent[server] = now + SILENT_FOR
        elif kind is RequestKind.WRITE:
            self.leader = server

    def is_usable(self, server: str) -> bool:
        """Return whether `choose` follows a redirect to `server`."""
        return server in self._servers() and server not in self._silent

    def choose(self, kind: RequestKind, last: str) -> str:
        """Return the server to contact; "" if none is known.

        If this node is a server, a read goes to this node, unless the previous attempt also went to
        this node. Every other request goes to the leader, or to a random server if the leader is
        unknown. A remote server that was recently unresponsive is avoided if another server is
        known.

        Args:
            kind: The kind of the request.
            last: The server of the previous attempt; "" for the first attempt.
        """
        if kind is not RequestKind.WRITE and self._own and last != self._own:
            return self._own
        leader = (not last and self.local_leader()) or self.leader
        if leader and leader == self._own:
            return leader
        servers = self._servers()
        if self._silent:
            now = self._clock.time()
            self._silent = {id_: until for id_, until in self._silent.items() if until > now}
            heard = {id_: known for id_, known in servers.items() if id_ not in self._silent}
            servers = heard or servers
        if leader in servers:
            return leader
        living = [id_ for id_, known in servers.items() if known.is_alive] or list(servers)
        others = [id_ for id_ in living if id_ != last] or living
        return self._rng.choice(others) if others else ""
