"""Heartbeat rounds, which confirm leadership for reads and leases.

In one round, the leader sends a heartbeat to every follower. This module numbers the rounds of a
term, records when each round began, and tracks the leader's read lease.

Each heartbeat of a round carries the round's number, and each response echoes that number. A
response therefore proves that its sender followed this leader at some time after the round began.
Responses from a quorum confirm leadership for the reads that began before the round, and give the
leader a lease that is measured from the round's start.

Source: Raft dissertation 6.4 and 6.4.1. As in the dissertation, a lease starts when the round
begins. etcd-io/raft does not time its lease, and relies on CheckQuorum to make an isolated leader
step down.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from raft.server.core import Core
from raft.server.replication import Replication

#: Maximum number of unacknowledged heartbeat rounds whose start time is stored. Responses to older
#: rounds do not extend the leader's lease.
_ROUNDS_MAX = 256


class Rounds:
    """The heartbeat rounds and the read lease of one leader in one term.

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

        If all heartbeats of the latest round are still queued (`poll` has not returned them), this
        method may reuse that round instead of starting a new one. Reuse is safe because all
        heartbeats of that round will be sent after this call.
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
        """Return whether the latest heartbeat round is still unsent, and so can be reused."""
        peers, latest = self._replication.peers, self.latest
        for peer in peers.values():  # Hot path: `all` would create a generator.
            if peer.round_due != latest:
                return False
        return latest > 0 and bool(peers)

    def confirm(self) -> None:
        """Confirm the latest round that a quorum has acknowledged, and renew the lease from it."""
        confirmed = min(self._replication.quorum_round(), self.latest)
        times = self._times
        while times and times[0][0] <= confirmed:
            self._lease_begin = times.popleft()[1]
        self._confirmed(confirmed)

    def answered(self) -> None:
        """Handle a heartbeat response: check whether a quorum has now acknowledged a round."""
        if self._times:
            self.confirm()

    @property
    def has_lease(self) -> bool:
        """Whether the lease is valid, so that no newer leader can exist (dissertation 6.4.1).

        The lease is measured from the start of the latest heartbeat round that a quorum of voters
        acknowledged. With `Config.check_quorum`, which lease reads require, each of those voters
        denies votes for one election timeout after receiving the heartbeat.
        """
        core = self._core
        return not self._lease_void and (core.now < self._lease_begin + core.config.lease_duration)

    @property
    def lease_end(self) -> float:
        """The time at which the leader's lease expires; meaningful only if `has_lease` is true."""
        return self._lease_begin + self._core.config.lease_duration

    def end_leases(self) -> None:
        """Disable the leader lease for the rest of this term, because of a leadership transfer.

        The lease is no longer safe, because voters may elect the transfer's target before the lease
        expires. The lease stays disabled if the transfer times out, because a delayed `TimeoutNow`
        can still make the target start an election.
        """
        self._lease_void = True

    def check_invariants(self, *, transferring: bool) -> None:
        """Assert the internal invariants; for tests."""
        assert not transferring or self._lease_void
        assert list(self._times) == sorted(self._times)
        assert all(number <= self.latest for number, _ in self._times)
