"""Which server a client asks: the leader, as far as it is known.

Source: Raft dissertation 6.2 (finding the leader).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random

from shoal.engine.deadlines import DeadlineClock
from shoal.node.cluster.server_tag import ServerInfo
from shoal.node.wire.messages import RequestKind

#: Seconds after which a failed attempt shows that the server is silent, and seconds for which it is
#: not asked again then, whoever calls it the leader.
SILENT_AFTER, SILENT_FOR = 0.5, 1.0


class LeaderTracker:
    """The search for the leader.

    Args:
        servers: Returns the known servers by their ids.
        own: The id of our own server; "" without one.
        rng: Chooses the server to ask first.
        clock: The clock of the requests.

    Attributes:
        leader: The id of the server that leads, or led a moment ago; "" if none is known.
    """

    def __init__(
        self,
        servers: Callable[[], Mapping[str, ServerInfo]],
        own: str,
        rng: Random,
        clock: DeadlineClock,
    ) -> None:
        self.leader = own
        self._servers = servers
        self._own = own
        self._rng = rng
        self._clock = clock
        # By server: until when it counts as silent.
        self._silent: dict[str, float] = {}

    def lose(self, server: str, began: float) -> None:
        """Note that an attempt has failed that began at this time."""
        self.leader = ""
        now = self._clock.time()
        if now - began > SILENT_AFTER:
            self._silent[server] = now + SILENT_FOR

    def choose(self, kind: RequestKind, last: str) -> str:
        """Return the leader, our own server for reads, or any other; "" if none is known.

        Args:
            kind: The kind of the request.
            last: The server that was asked before; "" at first.
        """
        if kind is not RequestKind.WRITE and self._own and last != self._own:
            return self._own
        servers = self._servers()
        if self._silent:
            now = self._clock.time()
            self._silent = {id_: until for id_, until in self._silent.items() if until > now}
            heard = {id_: known for id_, known in servers.items() if id_ not in self._silent}
            servers = heard or servers
        if self.leader and (self.leader in servers or self.leader == self._own):
            return self.leader
        living = [id_ for id_, known in servers.items() if known.is_alive] or list(servers)
        others = [id_ for id_ in living if id_ != last] or living
        return self._rng.choice(others) if others else ""
