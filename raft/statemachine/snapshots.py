"""Decides when a server takes a snapshot, and completes the requests for one.

Source: Raft dissertation 5.1.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from raft.callbacks import check_plain
from raft.raft import Raft
from raft.statemachine.outputs import FailureCode, Output, RequestCompleted, TakeSnapshot
from raft.statemachine.reasons import Failure
from raft.stored import SnapshotData, SnapshotFile


class Snapshots:
    """The snapshot schedule of one server.

    Attributes:
        task: The unfinished `TakeSnapshot` task, or None.
        size: Total size of the entries applied since the last snapshot.
        wanted: An index that a snapshot must cover, whatever the policy says.
        needed: The index at which a new server began to wait for a snapshot, or 0.
        requests: The pending requests, oldest first: the index to cover, the number, the context.
    """

    def __init__(
        self, raft: Raft, emit: Callable[[Output], None], is_due: Callable[[int, int, int], bool]
    ) -> None:
        check_plain(is_due, "snapshot_due")
        self._raft = raft
        self._emit = emit
        self._is_due = is_due
        self.task: TakeSnapshot | None = None
        self.size = self.wanted = self.needed = 0
        self.requests: deque[tuple[int, int, Any]] = deque()
        # The index and the size of the latest snapshot, cached because `Snapshot.size` is slow.
        self._index = self._size = 0
        self._stored_index = raft.last_index
        self._durable = 0 if raft.snapshot is None else raft.snapshot.index
        # The sequence number and snapshot index of each `Persist` that is not durable yet.
        self.writes: deque[tuple[int, int]] = deque()

    def request(self, number: int, context: Any, index: int) -> None:
        """Complete the request once a snapshot that covers `index` is durable."""
        self.wanted = max(self.wanted, index)
        self.requests.append((index, number, context))
        self._complete()

    def start_if_due(self, applied: int, dispatched: int) -> None:
        """Emit a `TakeSnapshot` task if the policy or a request calls for one."""
        if self.task is not None:
            return
        snapshot = self._raft.snapshot
        if snapshot is not None and snapshot.index != self._index:
            self._index, self._size = snapshot.index, snapshot.size
        entries = applied - self._index
        if self.wanted > self._index or (
            entries > 0 and self._is_due(entries, self.size, self._size)
        ):
            self.start(dispatched)

    def start(self, dispatched: int) -> None:
        """Emit a `TakeSnapshot` task, unless one is unfinished."""
        if self.task is None:
            self.task, self.size = TakeSnapshot(dispatched), 0
            self._emit(self.task)

    def retry(self, dispatched: int) -> None:
        """Replace a failed task. Requests and new servers keep waiting for a snapshot."""
        self.task = None
        self.start(dispatched)

    def finished(self, index: int, data: SnapshotData | SnapshotFile | None, now: float) -> None:
        """Compact the log with the task's result, unless a later snapshot has been installed."""
        if index < self._raft.compaction_index:
            if isinstance(data, SnapshotFile):
                self._raft.discard_snapshot(data, now)
        elif data is not None:
            self._raft.compact(index, data, now)
        else:
            if self.wanted <= index:
                reason = "the application did not take the snapshot"
                self.fail(Failure(FailureCode.SNAPSHOT_SKIPPED, reason))
            # New servers must not wait for a snapshot that may never come. While the stored log is
            # replayed, however, a durable application skips snapshots because it is ahead.
            is_replaying = 1 < index < self._stored_index
            was_awaited = 0 < self.needed <= index
            if was_awaited and not is_replaying:
                self._raft.may_replay = True
        self.task = None
        if self.needed <= index:
            self.needed = 0

    def fail(self, failure: Failure) -> None:
        """Fail the pending requests."""
        self.wanted = 0
        while self.requests:
            _, number, context = self.requests.popleft()
            self._emit(failure.of(number, context))

    def persisted(self, seq: int) -> None:
        """Record that every `Persist` up to `seq` is durable."""
        while self.writes and self.writes[0][0] <= seq:
            self._durable = self.writes.popleft()[1]
        self._complete()

    def _complete(self) -> None:
        while self.requests and self.requests[0][0] <= self._durable:
            _, number, context = self.requests.popleft()
            self._emit(RequestCompleted(number, self._durable, context))
