"""A replicated state machine that calls the application synchronously, from within `poll`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raft.arguments import check_stored
from raft.outputs import SnapshotChunkRequested
from raft.statemachine.applier import Application, Applier, ChunkedApplication
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.outputs import Apply, Output, Query, Restore, TakeSnapshot
from raft.stored import NOTHING_STORED, SnapshotData, SnapshotFile
from raft.wal.streaming import SnapshotFiles

_TASKS = frozenset({Apply, Query, TakeSnapshot, Restore})


class InlineStateMachine(ReplicatedStateMachine):
    """A `ReplicatedStateMachine` whose `poll` runs every task, instead of returning the task.

    A task is work for the application: an `Apply`, `Query`, `TakeSnapshot` or `Restore` output.

    Use this class if applying commands and taking or restoring snapshots take much less time than
    an election timeout. `poll` calls the application, so `poll` propagates the application's
    exceptions. However, an exception from the application's `query` method only fails that query.
    The completion of a task can start a timer, so call `next_timeout` after `poll`.

    Args:
        application: The application; see `Application`.
        arguments: The positional arguments of `ReplicatedStateMachine`.
        snapshots: If you use a `raft.wal.StreamingStorage`, pass `snapshots=storage.snapshots`
            together with `stored=storage.stored`. `poll` then also reads the snapshot files, in
            order to send snapshot chunks to followers.
        options: The keyword arguments of `ReplicatedStateMachine`.

    Raises:
        StoredInvalid: The application's checkpoint does not belong to the stored log.

    Attributes:
        applier: Runs the tasks; `applier.application` is the application.
    """

    def __init__(
        self,
        application: Application | ChunkedApplication,
        /,
        *arguments: Any,
        snapshots: SnapshotFiles | None = None,
        **options: Any,
    ) -> None:
        if (snapshots is not None) != getattr(options.get("stored"), "streaming", False):
            raise ValueError(
                "pass both `stored=storage.stored` and `snapshots=storage.snapshots` of a"
                " StreamingStorage, or neither"
            )
        self.applier = Applier(application, snapshots)
        self.applier.check(check_stored(options.get("stored", NOTHING_STORED)))
        self._files = snapshots
        super().__init__(*arguments, status=self.applier.status(), **options)

    def _keep(self, chunks: Iterator[bytes]) -> SnapshotData | SnapshotFile:
        return super()._keep(chunks) if self._files is None else self._files.write(chunks)

    def poll(self) -> Output | None:
        """Return the next output for the driver, or None.

        This method runs `Apply`, `Query`, `TakeSnapshot` and `Restore` outputs itself, instead
        of returning them.
        """
        while True:
            output: Any = super().poll()
            if type(output) in _TASKS:
                self.finished(output, self.applier.run(output), self.now)
            elif type(output) is SnapshotChunkRequested and self._files is not None:
                self.snapshot_chunk_read(output, self._files.read_chunk(output), self.now)
            else:
                return output  # type: ignore[no-any-return]
