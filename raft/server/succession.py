"""Detects when a leader should hand over leadership to a follower.

At every heartbeat, the leader checks whether its disk has stalled, and whether a follower has a
higher election priority.

Source: sofa-jraft and TiKV for election priorities.
"""

from __future__ import annotations

from collections.abc import Iterable

from raft.server.core import Core
from raft.server.durability import Durability
from raft.server.progress import Progress

#: Number of election timeouts for which a follower with a higher priority must keep up with the
#: leader's log before leadership is transferred to that follower.
STABLE_TIMEOUTS = 3
#: Maximum wait before a priority-based leadership transfer, in election timeouts. The wait starts
#: at `STABLE_TIMEOUTS` and doubles after each transfer attempt.
_WAIT_TIMEOUTS_MAX = 96
#: Minimum speed, in bytes per second, at which a healthy disk is assumed to write a snapshot.
SNAPSHOT_RATE_MIN = 10_000_000


class DiskWatch:
    """Detects that the leader's disk has stalled while the followers' disks still make progress.

    The disk is considered stalled only while there are committed entries that are not yet durable
    on the leader. Such entries prove that the followers form a quorum without the leader, so the
    followers can elect a new leader. A cluster whose disks are all equally slow normally keeps its
    leader.
    """

    def __init__(self, core: Core, durability: Durability) -> None:
        self._core = core
        self._durability = durability
        # The last durable `seq` when the disk was first seen to lag, and the time of that check.
        self._confirmed = -1
        self._since = 0.0

    def has_stalled(self) -> bool:
        """Return whether the leader's disk has stalled.

        While a snapshot from `Raft.compact` is being written, the limit grows with its size.
        """
        core, durability = self._core, self._durability
        if durability.index >= core.commit:
            return False
        if durability.confirmed != self._confirmed:
            self._confirmed, self._since = durability.confirmed, core.now
        allowance = durability.compaction_size / SNAPSHOT_RATE_MIN
        return core.now - self._since >= core.config.disk_limit + allowance


class Preference:
    """Chooses a follower whose priority exceeds the leader's, as a leadership transfer target."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # The best follower at the last heartbeat, and the time at which it became the best.
        self._candidate: Progress | None = None
        self._since = 0.0
        # The commit index at the last heartbeat. A follower keeps up if its match index has reached
        # this index by the next heartbeat.
        self._commit = 0
        self._wait_timeouts = STABLE_TIMEOUTS

    def outranks(self, peer: Progress) -> bool:
        """Return whether `peer` has a higher priority than this server, and may take over."""
        core = self._core
        return (
            peer.priority > core.config.priority
            and core.config.priority_transfer
            and not peer.is_regressed
            and peer.id not in core.down
            and core.configuration.is_electable(peer.id)
        )

    def successor(self, peers: Iterable[Progress]) -> str | None:
        """Return the ID of a higher-priority follower to transfer leadership to now, or None."""
        core = self._core
        timeout = core.config.election_timeout
        best: Progress | None = None
        for peer in peers:
            if (
                self.outranks(peer)
                and peer.match >= self._commit
                and core.now - peer.heard_at < timeout
                and (best is None or peer.priority > best.priority)
            ):
                best = peer
        self._commit = core.commit
        if best is not self._candidate:
            self._candidate, self._since = best, core.now
        if best is None or core.now - self._since < self._wait_timeouts * timeout:
            return None
        # A transfer blocks proposals, so back off in case this transfer fails.
        self._since = core.now
        self._wait_timeouts = min(2 * self._wait_timeouts, _WAIT_TIMEOUTS_MAX)
        return best.id
