"""Reports when entries that this server proposed as leader are lost or have an unknown outcome.

This module tracks the ranges of entries whose outcome is undecided. It does not report entries that
commit, because the application receives those in the `EntriesCommitted` output.

The next leader may remove an entry from this server's log, but that removal does not mean that the
entry is lost. Another server may still have the entry, win a later election, and commit the entry.
An entry is lost once a different entry is committed at its index, or an entry of a later term is
committed at a lower index.
"""

from __future__ import annotations

from raft.entries import LogIds
from raft.outputs import ProposalsExpired, ProposalsLost
from raft.server.core import Core


class OpenProposals:
    """Entries that this server proposed as leader, and whose outcome is not yet reported.

    Attributes:
        ranges: The log indexes of those entries, as one index range for each term.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.ranges: list[LogIds] = []

    def add(self, term: int, first: int) -> None:
        """Track the unapplied entries of `term` at or after index `first`.

        Call this method when this server stops being the leader of `term`. Committed entries are
        tracked too, because a snapshot may replace the entries before they are durable and applied.
        """
        core = self._core
        first = max(first, core.applied + 1)
        if first <= core.log.last_index:
            self.ranges.append(LogIds(term, first, core.log.last_index))

    def on_applied(self) -> None:
        """Emit `ProposalsLost` for the proposed entries that can no longer be committed."""
        ranges, self.ranges = self.ranges, []
        for ids in ranges:
            self._decide(ids)

    def _decide(self, ids: LogIds) -> None:
        """Report the entries in `ids` that are lost, and keep tracking the undecided ones."""
        core, applied = self._core, self._core.applied
        term_at = core.log.term_at
        if ids.first > applied:
            # Terms never decrease along a log, so an entry of this term cannot follow a committed
            # entry of a later term.
            if (core.log.term_at(applied) or 0) > ids.term:
                core.emit(ProposalsLost(ids))
            else:
                self.ranges.append(ids)
        elif term_at(min(ids.last, applied)) != ids.term:
            lost = next(
                index for index in range(ids.first, applied + 1) if term_at(index) != ids.term
            )
            core.emit(ProposalsLost(LogIds(ids.term, lost, ids.last)))
        elif ids.last > applied:
            self.ranges.append(LogIds(ids.term, applied + 1, ids.last))

    def expire(self) -> None:
        """Emit `ProposalsExpired` for the proposals above the commit index, and stop tracking them.

        This method is called when this server appears to have been removed from the cluster. A
        removed server is sent no more entries, so it would never learn the outcome of those
        proposals. Proposals up to the commit index remain tracked, because this server will still
        apply the entries at those indexes.
        """
        commit = self._core.commit
        ranges, self.ranges = self.ranges, []
        for ids in ranges:
            if ids.first <= commit:
                self.ranges.append(LogIds(ids.term, ids.first, min(ids.last, commit)))
            if ids.last > commit:
                expired = LogIds(ids.term, max(ids.first, commit + 1), ids.last)
                self._core.emit(ProposalsExpired(expired))

    def abandon(self, term: int, first: int) -> None:
        """Emit `ProposalsExpired` for the unapplied entries of `term` at or after index `first`.

        This method is called when this server steps down because its disk has stalled. Until the
        disk recovers, this server cannot apply the entries, even if they are committed. The clients
        that proposed the entries must therefore send their proposals to the next leader.
        """
        core = self._core
        self.ranges = [ids for ids in self.ranges if ids.term != term]
        first = max(first, core.applied + 1)
        if first <= core.log.last_index:
            core.emit(ProposalsExpired(LogIds(term, first, core.log.last_index)))

    def replaced(self, index: int, term: int) -> None:
        """Report tracked proposals as lost or expired when a leader's snapshot replaces the log.

        A proposal that the snapshot may include expires, because its outcome is unknown. A proposal
        that conflicts with the snapshot's last entry is lost.
        """
        ranges, self.ranges = self.ranges, []
        for ids in ranges:
            known = index if ids.term != term else index + 1
            if ids.first < known:
                expired = LogIds(ids.term, ids.first, min(ids.last, known - 1))
                self._core.emit(ProposalsExpired(expired))
            if ids.last < known:
                continue
            rest = LogIds(ids.term, max(ids.first, known), ids.last)
            if rest.first == index or term > ids.term:
                self._core.emit(ProposalsLost(rest))
            else:
                self.ranges.append(rest)
