"""How long a server's disk, its writes and its elections take, which its machine can't know."""

from __future__ import annotations

from raft import LeaderChanged
from shoal.metrics import Distribution
from shoal.node.answers import Answer, Done


class Timings:
    """The times of one server, in seconds.

    Attributes:
        syncs: Until entries were durable on our disk.
        commits: From a request to its answer, which needs a majority. One request at a time is
            measured, as all that come together take as long.
        elections: From the loss of a leader until the next one was known.
        request: The request that is measured, or None.
    """

    def __init__(self, now: float) -> None:
        self.syncs = Distribution()
        self.commits = Distribution()
        self.elections = Distribution()
        self.request: int | None = None
        self._requested_at = now
        # Since when there is no leader; None while there is one.
        self._leaderless_since: float | None = now

    def requested(self, request: int, now: float) -> None:
        """Note that a write began."""
        if self.request is None:
            self.request, self._requested_at = request, now

    def answered(self, answer: Answer, now: float) -> None:
        """Note the answer to `request`."""
        self.request = None
        if isinstance(answer, Done):  # else the entry was not committed
            self.commits.observe(now - self._requested_at)

    def leader_changed(self, event: LeaderChanged, now: float) -> None:
        """Note that another server leads, or none."""
        if event.leader is None:
            self._leaderless_since = now
        elif self._leaderless_since is not None:
            self.elections.observe(now - self._leaderless_since)
            self._leaderless_since = None
