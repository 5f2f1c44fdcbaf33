"""Deciding when a learner has caught up and can be promoted to a voter.

Promoting a server before it has replicated the log reduces availability: if the server is needed
for a quorum, no entry can be committed until the server has caught up. The number of entries that
the server lacks at one moment is a poor measure of readiness, because the log keeps growing.
Progress is therefore measured in rounds. A round ends when the learner has all entries that the
leader had at the start of the round. Rounds get shorter if the learner replicates entries faster
than the leader appends them. The learner is ready once a round is shorter than the election
timeout. Any delay to commits that the promotion then causes is no worse than the delay after a
leader failure. In an overloaded cluster no round is that short, so the learner is also ready if it
ends a round with every committed entry while later entries wait for the voters.

`CatchUp` tracks one learner. Pass the leader's `Status` to `observe` regularly, for example after
each `AppendEntriesResponse` or on a timer.

Source: Raft dissertation 4.2.1.
"""

from __future__ import annotations

from enum import Enum

from raft.status import Status

ROUNDS_MAX = 10
"""The number of catch-up rounds after which a learner that is not ready counts as too slow.

The limit follows the Raft dissertation.
"""


class Readiness(Enum):
    """Whether a learner is ready for promotion. Only `READY` is truthy."""

    CATCHING_UP = "it lacks what the log had when the round began"
    READY = "its last round was shorter than an election timeout: promote it"
    TOO_SLOW = "no round was short enough: it can't keep up"
    SILENT = "the leader has not heard it for an election timeout"
    UNKNOWN = "this server does not lead, or the learner is no member"

    def __bool__(self) -> bool:
        return self is Readiness.READY


class CatchUp:
    """Decides when one learner has caught up with the leader and can be promoted.

    Progress is measured in rounds. A round ends when the learner has all entries that the leader
    had at the start of the round. The learner is ready for promotion once it completes a round in
    less than the election timeout.

    Args:
        learner: The learner's ID.
        election_timeout: The cluster's `Config.election_timeout`, in seconds.
        rounds_max: Number of rounds after which the learner is considered too slow.

    Attributes:
        rounds: Number of rounds under the current leader that took at least `election_timeout`.

    Raises:
        ValueError: `election_timeout` or `rounds_max` is not above 0.

    >>> from raft.testing import Cluster
    >>> from raft import AddLearner
    >>> cluster = Cluster(seed=1)
    >>> names = cluster.start(3)
    >>> leader = cluster.elect()
    >>> added = cluster.add("n4")
    >>> machine = cluster.machine(leader)
    >>> change = cluster.change(AddLearner("n4"))
    >>> catch_up = CatchUp("n4", machine.config.election_timeout)
    >>> cluster.run_until(
    ...     lambda: catch_up.observe(machine.status(), cluster.now) is Readiness.READY, within=5.0
    ... )
    True
    """

    __slots__ = ("_began", "_leading", "_learner", "_rounds_max", "_target", "_timeout", "rounds")

    def __init__(
        self, learner: str, election_timeout: float, *, rounds_max: int = ROUNDS_MAX
    ) -> None:
        if not election_timeout > 0:
            raise ValueError(f"election_timeout must be above 0, not {election_timeout}")
        if rounds_max < 1:
            raise ValueError(f"rounds_max must be at least 1, not {rounds_max}")
        self._learner = learner
        self._timeout = election_timeout
        self._rounds_max = rounds_max
        self.rounds = 0
        # The leader and its term for which rounds are counted. A new leader starts again with round
        # 1, because it does not yet know the learner's progress.
        self._leading: tuple[str, int] | None = None
        self._target = 0
        self._began = 0.0

    def observe(self, status: Status, now: float) -> Readiness:
        """Check the learner's progress, and return whether the learner is ready for promotion.

        Call this method frequently. The learner's catch-up time is measured only at these calls, so
        infrequent calls make the learner appear slower than it is.

        Args:
            status: The leader's status.
            now: The time of `status`, in seconds on the leader's clock; it must not decrease.

        Returns:
            `Readiness.READY` if the learner should be promoted now, and otherwise the reason why
            not. Once the result has been `TOO_SLOW`, the learner cannot become `READY` until the
            leader or the term changes.
        """
        peer = next((peer for peer in status.peers if peer.id == self._learner), None)
        if peer is None:
            return Readiness.UNKNOWN  # Only a leader has peers.
        if self._leading != (status.id, status.term):
            self._leading = status.id, status.term
            self.rounds = 0
            self._begin(status, now)
        if peer.silent_for >= self._timeout:
            return Readiness.SILENT
        while peer.match >= self._target and self.rounds < self._rounds_max:
            if now - self._began < self._timeout or self._keeps_up(peer.match, status):
                return Readiness.READY
            self.rounds += 1
            self._begin(status, now)
        return Readiness.TOO_SLOW if self.rounds == self._rounds_max else Readiness.CATCHING_UP

    def _keeps_up(self, match: int, status: Status) -> bool:
        """Return whether the round was as slow for the voters, which still lack later entries."""
        return self._target <= status.commit_index <= match < status.last_index

    def _begin(self, status: Status, now: float) -> None:
        """Begin a catch-up round, which ends when the learner reaches `status.last_index`."""
        self._target = status.last_index
        self._began = now
