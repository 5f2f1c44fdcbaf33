"""A replicated state machine that calls the application synchronously, from within `poll`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from random import Random
from typing import Any, Generic

from raft.arguments import check_stored
from raft.config import Config
from raft.membership.configuration import Configuration
from raft.outputs import SnapshotChunkRequested
from raft.raft import DEFAULT_CONFIG
from raft.statemachine.application import A_co
from raft.statemachine.applying.applier import Applier
from raft.statemachine.draining import LoadableStorage, load
from raft.statemachine.errors import ServerFailed
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.outputs import Apply, Query, Restore, TakeSnapshot
from raft.statemachine.settings import DEFAULT_SETTINGS, Settings
from raft.stored import NOTHING_STORED, SnapshotData, SnapshotFile, Stored
from raft.wal.streaming import SnapshotFiles


class InlineStateMachine(ReplicatedStateMachine, Generic[A_co]):
    """A `ReplicatedStateMachine` whose `poll` runs every task, instead of returning the task.

    A task is work for the application: an `Apply`, `Query`, `TakeSnapshot` or `Restore` output.

    Use this class if applying commands and taking or restoring snapshots take much less time than
    an election timeout. An exception from the application's `query` fails only that query. Any
    other one propagates from `poll`, and the server then raises `ServerFailed`.
    The completion of a task can start a timer, so call `next_timeout` after `poll`.

    This class cannot measure the cost of `apply`. To keep completing submitted commands under
    overload, set a small `Settings.requests_max`, such as 16.

    The arguments that are not listed here are those of `ReplicatedStateMachine`.

    Args:
        application: The application; see `Application`.
        snapshots: The snapshot files, if `stored` is given and `Stored.streaming` is true.

    Raises:
        StoredInvalid: The application's checkpoint does not belong to the stored log.
        ValueError: `storage` is given together with `stored` or `snapshots`.

    Attributes:
        applier: Runs the tasks, and takes backups.
    """

    _INLINE = frozenset({Apply, Query, TakeSnapshot, Restore, SnapshotChunkRequested})

    def __init__(
        self,
        application: A_co,
        /,
        id: str,  # noqa: A002  # as in `Raft`
        config: Config = DEFAULT_CONFIG,
        *,
        rng: Random,
        now: float,
        storage: LoadableStorage | None = None,
        stored: Stored = NOTHING_STORED,
        snapshots: SnapshotFiles | None = None,
        settings: Settings = DEFAULT_SETTINGS,
        initial: Configuration | Iterable[str] = (),
        snapshot_due: Callable[[int, int, int], bool] | None = None,
        initial_state: bytes | Iterable[bytes] | None = None,
        first_index: int = 1,
        initial_version: int | None = None,
    ) -> None:
        if storage is not None and snapshots is not None:
            raise ValueError("pass `storage` or `snapshots`, not both")
        stored = check_stored(load(storage, stored))
        if stored.streaming:
            snapshots = getattr(storage, "snapshots", snapshots)
        if (snapshots is not None) != stored.streaming:
            raise ValueError(
                "pass a StreamingStorage as `storage`, or pass both `stored=storage.stored` and"
                " `snapshots=storage.snapshots`"
            )
        self.applier: Applier[A_co] = Applier(application, snapshots)
        self.applier.check(stored)
        self._files = snapshots
        super().__init__(
            id,
            config,
            rng=rng,
            now=now,
            stored=stored,
            settings=settings,
            initial=initial,
            snapshot_due=snapshot_due,
            status=self.applier.status(),
            initial_state=initial_state,
            first_index=first_index,
            initial_version=initial_version,
        )
        self._own_storage = storage

    @cached_property  # A subclass may assign an attribute of this name.
    def application(self) -> A_co:
        """The application. Its state may be stale; `query` is linearizable."""
        return self.applier.application

    def _keep(self, chunks: Iterator[bytes]) -> SnapshotData | SnapshotFile:
        return super()._keep(chunks) if self._files is None else self._files.write(chunks)

    def _run_inline(self, output: Any) -> None:
        if self.pump_state.failure is not None:
            raise ServerFailed(self.pump_state.failure)
        if type(output) is SnapshotChunkRequested:
            assert self._files is not None
            self.snapshot_chunk_read(output, self._files.read_chunk(output), self.now)
        else:
            self._log_tasks.busy_since = self.now  # `now` cannot show how long the task takes.
            self.finished(output, self.applier.run(output), self.now)
