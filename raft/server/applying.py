"""Delivery of committed entries to the application, and activation of configurations.

Entries are delivered once they are committed and locally durable, so an application with durable
state is never ahead of its log.

A configuration takes effect when its entry is queued for delivery. Quorums of consecutive
configurations overlap, so an election is unsafe only if the candidate's configuration is at least
two changes out of date. The following argument shows that such a candidate cannot win. Let A and B
be the first two committed configuration entries that have not taken effect on the candidate, with A
before B.

1. A leader appends B only after A is committed and has taken effect on that leader.
2. Any message that carries B therefore also reports A as committed. The receiver stores B and the
   commit index in the same `Persist`.
3. A server that knows A to be committed does not campaign or become leader until A has taken
   effect. The candidate's log therefore cannot contain B.
4. B was committed by a quorum of configuration A. The candidate uses the configuration just before
   A, so any quorum that could elect the candidate overlaps the quorum that committed B. A server in
   both quorums has a more up-to-date log than the candidate, and therefore denies its vote.

Source: Raft paper 5.3 (commit and last applied); etcd-io/raft for activating a configuration when
it is applied. Deviation: the dissertation (4.1) activates a configuration as soon as the entry is
in the log.
"""

from __future__ import annotations

from collections.abc import Callable

from raft.entries import Entries
from raft.membership.configuration import NO_MEMBERS, Configuration
from raft.outputs import ConfigurationChanged, EntriesCommitted, SnapshotInstalled
from raft.server.core import Core
from raft.server.durability import Durability
from raft.stored import Snapshot, for_application


class Applying:
    """Delivers committed entries and installed snapshots to the application, in log order.

    `switched` is called with the previous configuration when a new one takes effect. `applied` is
    called after entries were queued for delivery.

    Attributes:
        fetched: The last log index that `poll` has returned in an `EntriesCommitted` or a
            `SnapshotInstalled`.
    """

    def __init__(
        self,
        core: Core,
        durability: Durability,
        switched: Callable[[Configuration], None],
        applied: Callable[[], None],
    ) -> None:
        self._core = core
        self._durability = durability
        self._switched = switched
        self._applied = applied
        self._busy = False
        self.fetched = core.applied
        # First and last index of the queued batch that can still grow; None if there is none.
        self._open: list[int] | None = None
        self._render: Callable[[list[int]], EntriesCommitted] = self._render_batch

    def commit(self, index: int) -> None:
        """Advance the commit index to `index`, and deliver the entries that are durable."""
        core = self._core
        assert core.commit < index <= core.log.last_index
        if core.log.last_mark > core.commit and core.log.has_configuration(core.commit + 1, index):
            self._durability.configuration_committed()
        core.commit = index
        self.apply()

    def apply(self) -> None:
        """Queue the committed, locally durable entries for delivery to the application."""
        core, durability = self._core, self._durability
        upto, applied = core.commit, core.applied
        if upto > durability.index:  # noqa: PLR1730  # hot path: avoids a call of `min`
            upto = durability.index
        if upto <= applied or self._busy or durability.snapshot_due is not None:
            # If `_busy` is set, the loop below is running and delivers any entries that a new
            # configuration commits.
            return
        if core.log.last_mark > applied:
            self._busy = True
            while (upto := min(core.commit, durability.index)) > core.applied:
                self._apply_up_to_configuration(upto)
            self._busy = False
        else:
            self._hand_out(upto)
        self._applied()

    def _apply_up_to_configuration(self, upto: int) -> None:
        """Deliver the entries up to index `upto`, but stop after the first configuration entry."""
        core = self._core
        for index, configuration in core.log.marks(core.applied + 1, upto):
            if configuration is not None:
                self._hand_out(index)
                self._switch(configuration, index, core.log.context_at(index))
                return
        self._hand_out(upto)

    def _hand_out(self, upto: int) -> None:
        """Queue the entries up to `upto`, by extending the queued range `_open` if there is one."""
        core = self._core
        if self._open is not None:
            self._open[1] = upto
        else:
            self._open = [core.applied + 1, upto]
            core.outputs.append((self._render, self._open))
        core.applied = upto

    def _switch(self, configuration: Configuration, index: int, context: bytes = b"") -> None:
        core = self._core
        # Entries after this one go into a new batch, after ConfigurationChanged.
        self._open = None
        previous = core.configuration
        core.configure(index, configuration)
        core.cluster_id = configuration.cluster_id or core.cluster_id
        core.emit(ConfigurationChanged(configuration, previous, index, context))
        self._switched(previous)

    def _render_batch(self, batch: list[int]) -> EntriesCommitted:
        """Return an `EntriesCommitted` for `[first, last]`, and requeue what does not fit."""
        core = self._core
        first, last = batch
        if self._open is batch:
            self._open = None
        most = core.config.committed_entries_max
        if last - first >= most:
            core.outputs.appendleft((self._render, [first + most, last]))
            last = first + most - 1
        self.fetched = last
        return EntriesCommitted(core.log.entries(first, last))

    def _fetch_entries(self, batch: tuple[Entries, int]) -> EntriesCommitted:
        """Like `_render_batch`, for a batch that `detach_batches` has copied from the log."""
        core = self._core
        entries, first = batch
        last = min(entries.last_index, first + core.config.committed_entries_max - 1)
        if last < entries.last_index:
            core.outputs.appendleft((self._fetch_entries, (entries, last + 1)))
        self.fetched = last
        return EntriesCommitted(entries.between(first, last))

    def _fetch_snapshot(self, snapshot: Snapshot) -> SnapshotInstalled:
        self.fetched = snapshot.index
        return SnapshotInstalled(for_application(snapshot))

    def detach_batches(self) -> None:
        """Give each `EntriesCommitted` event in the output queue its own copy of its log entries.

        A queued event normally stores only a range of log indexes, so call this method before a
        snapshot replaces the log.
        """
        outputs = self._core.outputs
        for at in range(len(outputs)):
            item: object = outputs[at]
            if type(item) is tuple and item[0] is self._render:
                first, last = item[1]
                outputs[at] = (self._fetch_entries, (self._core.log.entries(first, last), first))
        self._open = None

    def resume(self, applied: int) -> None:
        """At startup, emit `SnapshotInstalled` if the stored snapshot's index is above `applied`.

        `applied` is the last index that the application's durable state includes.
        """
        core, snapshot = self._core, self._core.snapshot
        if snapshot is not None and applied < snapshot.index:
            self.fetched = max(applied, 0)
            core.outputs.append((self._fetch_snapshot, snapshot))
            core.emit(
                ConfigurationChanged(core.configuration, NO_MEMBERS, core.configuration_index)
            )

    def installed(self, snapshot: Snapshot) -> None:
        """Queue `SnapshotInstalled` for the leader's snapshot, which must already be durable."""
        core = self._core
        self._open = None
        core.applied = snapshot.index
        core.stats.snapshots_installed += 1
        core.outputs.append((self._fetch_snapshot, snapshot))
        self._switch(snapshot.configuration, snapshot.configuration_index)

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        core = self._core
        assert self.fetched <= core.applied <= core.commit <= core.log.last_index
        assert core.configuration_index <= core.applied
        assert self._open is None or self._open[1] == core.applied
