"""Rounds of heartbeats, and what a quorum's answers to one prove, for reads and for leases.

Owns their numbers within a term, when each was sent, and the lease. Knows nothing of when a
heartbeat is due, nor of what waits for an answer.

Each heartbeat carries the number of its round and each answer repeats it, so an answer proves
that its sender still followed this leader after the round began, but not for how long. Reads that
began before the round are thereby right; and the round's time is the beginning of a lease.

Source: Raft dissertation 6.4 and 6.4.1. Deviation: a lease is counted from when the round was
sent, as the dissertation has it, and not from when it was answered, as etcd-io/raft's is.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from raft.server.core import Core
from raft.server.replication import Replication

#: Rounds whose time is remembered; answers to older ones do not extend a lease.
_ROUNDS_MAX = 256


class Rounds:
    """The rounds of one leadership.

    Args:
        core: The state that all parts share.
        replication: The followers, which are sent heartbeats and answer.
        confirmed: Called with the latest round that a quorum answered.

    Attributes:
        latest: Number of the round that began last; the first is 1.
    """

    def __init__(
        self, core: Core, replication: Replication, confirmed: Callable[[int], None]
    ) -> None:
        self._core = core
        self._replication = replication
        self._confirmed = confirmed
        # Number and time of each round that no quorum has answered yet; times never fall.
        self._times: deque[tuple[int, float]] = deque()
        self._lease_begin = float("-inf")
        self._lease_void = False
        self.latest = 0

    def begin(self) -> int:
        """Have a heartbeat sent to everyone; return the number of the round.

        A round that is not fetched yet is joined: it is sent after this moment as well.
        """
        if not self._is_open():
            self.latest += 1
            self._times.append((self.latest, self._core.now))
            if len(self._times) > _ROUNDS_MAX:
                self._times.popleft()
            for peer in self._replication.peers.values():
                peer.round_due = self.latest
            self._replication.nudge_all()
        return self.latest

    def _is_open(self) -> bool:
        """Return whether no heartbeat of the latest round was fetched yet."""
        peers, latest = self._replication.peers, self.latest
        for peer in peers.values():  # hot: `all` would take a generator
            if peer.round_due != latest:
                return False
        return latest > 0 and bool(peers)

    def confirm(self) -> None:
        """Note the latest round that a quorum answered: a lease from when it was sent."""
        confirmed = min(self._replication.quorum_round(), self.latest)
        times = self._times
        while times and times[0][0] <= confirmed:
            self._lease_begin = times.popleft()[1]
        self._confirmed(confirmed)

    def answered(self) -> None:
        """Check after an answer whether a quorum has answered a round by now."""
        if self._times:
            self.confirm()

    @property
    def has_lease(self) -> bool:
        """Whether no other server can lead now (dissertation 6.4.1).

        A quorum heard us after the lease began, and gives no votes within an election timeout.
        """
        core = self._core
        return not self._lease_void and (core.now < self._lease_begin + core.config.lease_duration)

    def end_leases(self) -> None:
        """Have no lease any more in this term, as leadership is transferred.

        The next leader is not bound by what the voters promised, and the message that asks it to
        take over may be one that was sent long ago.
        """
        self._lease_void = True

    def check_invariants(self, *, transferring: bool) -> None:
        """Assert the internal invariants; for tests."""
        assert not transferring or self._lease_void
        assert list(self._times) == sorted(self._times)
        assert all(number <= self.latest for number, _ in self._times)
