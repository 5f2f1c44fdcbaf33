"""Heartbeat rounds, which confirm leadership for reads and leases.

This module numbers the rounds of a term, records when each was sent, and holds the lease.

Each heartbeat carries its round number, and each response echoes that number. A response therefore
proves that its sender followed this leader at some time after the round began. A quorum of
responses confirms the reads that began before the round, and grants a lease from the round's start.

Source: Raft dissertation 6.4 and 6.4.1. Deviation: as in the dissertation, a lease starts when the
round is sent. In etcd-io/raft, the lease starts when the round is acknowledged.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from raft.server.core import Core
from raft.server.replication import Replication

#: Number of rounds whose start time is stored; responses to older rounds do not extend a lease.
_ROUNDS_MAX = 256


class Rounds:
    """The rounds of one leadership.

    Args:
        core: The state that all components share.
        replication: Sends the heartbeats to the followers.
        confirmed: Called with the latest round that a quorum acknowledged.

    Attributes:
        latest: Number of the round that began last; the first is 1.
    """

    def __init__(
        self, core: Core, replication: Replication, confirmed: Callable[[int], None]
    ) -> None:
        self._core = core
        self._replication = replication
        self._confirmed = confirmed
        # Number and time of each round that no quorum has acknowledged yet; times never decrease.
        self._times: deque[tuple[int, float]] = deque()
        self._lease_begin = float("-inf")
        self._lease_void = False
        self.latest = 0

    def begin(self) -> int:
        """Queue a heartbeat for every follower; return the round number.

        If no heartbeat of the latest round has been polled yet, that round is reused, because all
        of its heartbeats will be sent after this call.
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
        """Return whether no heartbeat of the latest round was polled yet."""
        peers, latest = self._replication.peers, self.latest
        for peer in peers.values():  # Hot path: `all` would create a generator.
            if peer.round_due != latest:
                return False
        return latest > 0 and bool(peers)

    def confirm(self) -> None:
        """Record the latest round that a quorum acknowledged, and extend the lease."""
        confirmed = min(self._replication.quorum_round(), self.latest)
        times = self._times
        while times and times[0][0] <= confirmed:
            self._lease_begin = times.popleft()[1]
        self._confirmed(confirmed)

    def answered(self) -> None:
        """Check, after a response, whether a quorum has now acknowledged a round."""
        if self._times:
            self.confirm()

    @property
    def has_lease(self) -> bool:
        """Whether the lease is valid, so that no other leader can exist (dissertation 6.4.1).

        A quorum of voters received this leader's heartbeat after the lease began. Each of those
        voters denies votes for one election timeout after receiving the heartbeat.
        """
        core = self._core
        return not self._lease_void and (core.now < self._lease_begin + core.config.lease_duration)

    @property
    def lease_end(self) -> float:
        """The time at which the lease expires, if `has_lease` is true."""
        return self._lease_begin + self._core.config.lease_duration

    def end_leases(self) -> None:
        """Disable leases for the rest of this term, because of a leadership transfer.

        Voters grant a transferee's vote request despite the lease, and a delayed `TimeoutNow` can
        start that election at any later time.
        """
        self._lease_void = True

    def check_invariants(self, *, transferring: bool) -> None:
        """Assert the internal invariants; for tests."""
        assert not transferring or self._lease_void
        assert list(self._times) == sorted(self._times)
        assert all(number <= self.latest for number, _ in self._times)
