"""What became of the entries that this server proposed while it led: lost, or unknown.

Owns the ranges of these entries whose outcome is still open. Committed ones are reported by
`EntriesCommitted`. Knows nothing of how entries come to be.

An entry is not lost yet when the next leader removes it from this server's log: another server may
keep it, be elected after that leader's own entries got nowhere, and commit it after all. It is lost
once another entry is committed in its place, or one of a later term before it.
"""

from __future__ import annotations

from raft.entries import LogIds
from raft.outputs import ProposalsExpired, ProposalsLost
from raft.server.core import Core


class OpenProposals:
    """Entries of our former leaderships whose outcome is not known yet.

    Attributes:
        ranges: Where they stand, a range for each term that has some.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.ranges: list[LogIds] = []

    def add(self, term: int, first: int) -> None:
        """Note the end of a leadership whose own entries begin at `first`."""
        core = self._core
        first = max(first, core.commit + 1)
        if first <= core.log.last_index:
            self.ranges.append(LogIds(term, first, core.log.last_index))

    def on_applied(self) -> None:
        """Report entries as lost if others were applied in their places."""
        ranges, self.ranges = self.ranges, []
        for ids in ranges:
            self._decide(ids)

    def _decide(self, ids: LogIds) -> None:
        """Keep the part of a range that is still open; behind a lost entry all are lost."""
        core, applied = self._core, self._core.applied
        term_at = core.log.term_at
        if ids.first > applied:
            # Terms never fall along a log, so that an entry of this term cannot follow a committed
            # one of a later term.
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
        """Report that the outcome of all open entries stays unknown here.

        A server that was removed is sent no more entries, so it would never learn the outcome.
        """
        ranges, self.ranges = self.ranges, []
        for ids in ranges:
            self._core.emit(ProposalsExpired(ids))

    def abandon(self, term: int, first: int) -> None:
        """Report all unapplied entries of a leadership that ended because the disk stalled.

        Even the committed ones cannot be applied here until the disk recovers, so their clients
        must retry at the next leader.
        """
        core = self._core
        self.ranges = [ids for ids in self.ranges if ids.term != term]
        first = max(first, core.applied + 1)
        if first <= core.log.last_index:
            core.emit(ProposalsExpired(LogIds(term, first, core.log.last_index)))

    def replaced(self, index: int, term: int) -> None:
        """Report the outcome of our entries as far as the snapshot that replaces the log shows it.

        Args:
            index: Last index of the snapshot. The outcome of entries before it stays unknown.
            term: Term of the entry at `index`. If ours there has another term, or that term is
                later than ours, ours are lost from there on.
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
