"""The counters of one server, for a metrics exporter. The counters never decrease."""

from __future__ import annotations

from attrs import Factory, define


@define
class Stats:
    """Counters since the `Raft` object was created.

    Attributes:
        elections: Elections started.
        pre_votes: Pre-vote rounds started.
        elections_won: Elections won.
        proposed: Commands that this server appended to the log as leader.
        appends_rejected: `AppendEntries` messages that this server rejected because of a log
            mismatch.
        truncated: Entries removed because they conflicted with a leader's log.
        snapshots_sent: Snapshot transfers that this server started as leader.
        snapshots_installed: Snapshots received and installed.
        reads: Linearizable read requests that succeeded.
        reads_failed: Linearizable read requests that failed.
        gated_dropped: Outgoing messages that were dropped because too many messages were already
            waiting for a disk write to finish.
        rejected: The number of received messages that this server rejected, keyed by reason.
    """

    elections: int = 0
    pre_votes: int = 0
    elections_won: int = 0
    proposed: int = 0
    appends_rejected: int = 0
    truncated: int = 0
    snapshots_sent: int = 0
    snapshots_installed: int = 0
    reads: int = 0
    reads_failed: int = 0
    gated_dropped: int = 0
    rejected: dict[str, int] = Factory(dict)

    def reject(self, reason: str) -> None:
        """Count one message that was rejected for `reason`."""
        self.rejected[reason] = self.rejected.get(reason, 0) + 1
