"""Takes a server's snapshots, repeats those that fail, and takes the last one at a clean stop.

The application's thread produces the chunks in steps. A thread of its own stores them, and asks for
each step. Other tasks run between the steps if the application has `concurrent_snapshots`.

An application has one open view of its state. A second would make it serialize the rest of the
first in one step, so snapshots and backups take turns.
"""

from __future__ import annotations

import asyncio
import queue
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

from raft.statemachine import Applier, FailureCode, ReplicatedStateMachine, TakeSnapshot
from raft.statemachine.applying.chunks import OpenSnapshot, SnapshotCancelled
from shoal.base import timeouts
from shoal.drivers.raft_common.log_messages import SnapshotFailed
from shoal.drivers.raft_common.workers import Callback, Worker, ignore

if TYPE_CHECKING:
    from raft.wal.streaming import SnapshotFiles

#: A step lasts this long, or a quarter of its wait, so that a backlog cannot starve the snapshot.
_STEP_SECONDS: Final = 0.005
_STEP_BYTES_MAX: Final = 16 << 20
#: The interval at which a backup checks whether the snapshot before it has ended.
_POLL_SECONDS: Final = 0.02
#: The delay after a failure doubles within this range, but is at least ten times the failed work.
_RETRY_MIN, _RETRY_MAX = 1.0, 60.0


class _Runner(Protocol):
    machine: ReplicatedStateMachine
    applier: Applier[Any]
    worker: Worker
    is_running: bool
    is_removed: bool

    def request(
        self, future: asyncio.Future[Any], method: Callable[..., int], argument: object
    ) -> object: ...

    def wake(self) -> None: ...


def read_step(source: Iterator[bytes], asked_at: float) -> list[bytes | None]:
    """On the application thread, return the chunks of one step. None follows the last chunk."""
    start, size, chunks = time.monotonic(), 0, list[bytes | None]()
    until = start + max(_STEP_SECONDS, (start - asked_at) / 4)
    for chunk in source:
        chunks.append(chunk)
        size += len(chunk)
        if size >= _STEP_BYTES_MAX or time.monotonic() >= until:
            return chunks
    return [*chunks, None]


class _Attempt:
    """One `TakeSnapshot` task, on its way from the application's thread to the writer's.

    The steps travel through `_steps`. The writer asks for the next one with a new job if the
    snapshot is concurrent, and otherwise through `_demand`, for which `begin` waits. The loop
    calls `cancel`, which ends both waits, and reads the attributes.

    Attributes:
        is_serializing: Whether a step is running on the application thread.
        cost: The seconds that the steps have taken there.
        writing_since: When the writer received its latest chunks, or None while it waits.
    """

    def __init__(self, runner: _Runner, task: TakeSnapshot) -> None:
        self._applier, self._worker, self.task = runner.applier, runner.worker, task
        # The application thread sets these two before it queues the first step.
        self._snapshot: OpenSnapshot | None = None
        self._is_concurrent = False
        # A step's chunks, which end with None after the last one.
        self._steps: queue.SimpleQueue[list[bytes | None] | Exception] = queue.SimpleQueue()
        self._demand: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._error: Exception | None = None  # belongs to the writer
        self.is_serializing = False
        self.writing_since: float | None = None
        self.cost = 0.0

    def cancel(self) -> None:
        self._steps.put(SnapshotCancelled())
        self._demand.put(False)

    # --- on the application's thread

    def begin(self) -> None:
        has_more = self._step(self._open)
        while has_more and not self._is_concurrent and self._demand.get():
            has_more = self._step(partial(self._read, time.monotonic()))

    def _step(self, read: Callable[[], list[bytes | None]]) -> bool:
        start, self.is_serializing = time.monotonic(), True
        step: list[bytes | None] | Exception
        try:
            step = read()
        except Exception as error:  # noqa: BLE001  # A snapshot changes no state.
            step = error
        self.cost, self.is_serializing = self.cost + time.monotonic() - start, False
        self._steps.put(step)
        return isinstance(step, list) and step[-1] is not None

    def _open(self) -> list[bytes | None]:
        self._snapshot = snapshot = self._applier.open_snapshot(self.task)
        if snapshot is None:
            raise SnapshotCancelled
        self._is_concurrent = snapshot.is_concurrent
        return [snapshot.read()]

    def _read(self, asked_at: float) -> list[bytes | None]:
        assert self._snapshot is not None
        return read_step(iter(self._snapshot.read, None), asked_at)

    def close(self) -> None:
        if self._snapshot is not None:
            self._snapshot.close()

    # --- on the writer's thread

    def write(self, files: SnapshotFiles | None) -> object:
        """Return the snapshot, the application's exception, or None if skipped or cancelled.

        An exception from the storage is raised.
        """
        self.writing_since = time.monotonic()
        try:
            return b"".join(self._chunks()) if files is None else files.write(self._chunks())
        except SnapshotCancelled:
            return self._error

    def _chunks(self) -> Iterator[bytes]:
        while True:
            self.writing_since = None
            step = self._steps.get()
            self.writing_since = time.monotonic()
            if isinstance(step, Exception):
                self._error = None if isinstance(step, SnapshotCancelled) else step
                raise SnapshotCancelled
            if step[-1] is None:
                yield from filter(None, step)
                return
            if self._is_concurrent:
                self._worker.run(partial(self._step, partial(self._read, time.monotonic())), ignore)
            else:
                self._demand.put(True)
            yield from filter(None, step)


class Snapshotter:
    """The snapshots of one server. The loop owns the fields, and runs the methods.

    Attributes:
        files: Where the writer stores a streamed snapshot. Without it, the state machine gets the
            snapshot as bytes.
    """

    def __init__(
        self,
        runner: _Runner,
        writer: Worker,
        on_finished: Callback,
        on_event: Callable[[object], None],
    ) -> None:
        self._runner, self._writer = runner, writer
        self.files: SnapshotFiles | None = None
        self._on_finished, self._on_event = on_finished, on_event
        self._loop = asyncio.get_running_loop()
        self._attempt: _Attempt | None = None
        # The state machine starts no other snapshot until it learns of the failure.
        self._failed: tuple[asyncio.TimerHandle, TakeSnapshot, Exception] | None = None
        self._delay = _RETRY_MIN
        self._problem = ""
        self._last: asyncio.Future[Any] | None = None  # the request of `take_last`
        self._turn = asyncio.Lock()  # held by the backup that runs, or that waits for `_attempt`
        self._close_backup: Callable[[], object] | None = None  # closes that backup
        self._postponed: TakeSnapshot | None = None  # It came due during that backup's turn.

    def problems(self, limit: float) -> Iterator[str]:
        """Yield why the log is not being compacted. A write may take `limit` seconds."""
        if self._problem:
            yield self._problem
        if self.is_write_stalled(limit):
            yield f"a write of the snapshot has not returned for over {limit:g} s"

    def is_write_stalled(self, limit: float) -> bool:
        since = None if self._attempt is None else self._attempt.writing_since
        return since is not None and time.monotonic() - since > limit

    def take(self, task: TakeSnapshot) -> None:
        if self._close_backup is not None and self._last is None:
            self._postponed = task
            return
        runner = self._runner
        self._attempt = attempt = _Attempt(runner, task)
        runner.worker.run(attempt.begin, ignore)
        self._writer.run(partial(attempt.write, self.files), partial(self._on_written, attempt))

    @asynccontextmanager
    async def paused(
        self, close: Callable[[], object], is_stalled: Callable[[], bool]
    ) -> AsyncIterator[None]:
        """Postpone snapshots during a backup, and then call `close` on the application thread.

        It waits for the snapshot in progress, unless `is_stalled` says that it may never end.
        """
        runner = self._runner
        async with self._turn:
            self._close_backup = close
            try:
                while self._attempt and runner.is_running and not is_stalled():  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_SECONDS)
                yield
            finally:
                self._close_backup = None
                runner.worker.run(close, ignore)
                if self._resume():
                    with timeouts.shield_from_anyio():
                        await asyncio.sleep(0)  # The snapshot starts before the next backup.

    def _resume(self) -> bool:
        """Fail any postponed task, and return whether there was one.

        Its index has passed, and the state machine emits a new task at once.
        """
        task, self._postponed = self._postponed, None
        if task is not None:
            self._on_finished((task, SnapshotCancelled(), 0.0))
            self._runner.wake()
        return task is not None

    def _on_written(self, attempt: _Attempt, result: object) -> None:
        self._attempt = None
        if not isinstance(result, Exception):
            self._delay, self._problem = _RETRY_MIN, ""
            self._on_finished((attempt.task, result, attempt.cost))
            return
        self._problem = (
            f"the application's snapshot raised {type(result).__name__}, so the log keeps growing:"
            " correct the state or the code"
        )
        if self._last is not None:
            self._last.cancel()
        timer = self._loop.call_later(max(self._delay, 10 * attempt.cost), self._retry)
        self._failed, self._delay = (timer, attempt.task, result), min(2 * self._delay, _RETRY_MAX)
        self._on_event(SnapshotFailed(result))

    def _retry(self) -> None:
        if self._failed is not None:
            (timer, task, error), self._failed = self._failed, None
            timer.cancel()
            self._on_finished((task, error, 0.0))
            self._runner.wake()

    def fail_last(self, error: OSError) -> bool:
        """Make `take_last` report an error of the storage, and return whether it is running."""
        if self._last is None or self._last.done():
            return False
        self._last.set_exception(error)
        return True

    async def take_last(self) -> None:
        """Take a snapshot, so that the next start does not replay the log under changed code."""
        runner, machine = self._runner, self._runner.machine
        raft, timeout = machine.raft, machine.settings.request_timeout
        deadline = self._loop.time() + timeout
        # Another server may have acknowledged entries whose commit index is still on its way.
        last, interval = raft.last_index, raft.config.heartbeat_interval
        until = min(deadline, self._loop.time() + 2 * interval)
        while self._needs_last() and raft.leader:
            if raft.applied_index >= last or self._loop.time() >= until:
                break
            await asyncio.sleep(interval / 20)
        if not self._needs_last() or raft.applied_index <= 1:
            return
        self._retry()
        self._last = outcome = self._loop.create_future()
        self._resume()
        runner.request(
            outcome, lambda _, now, context: machine.take_snapshot(now, context=context), b""
        )
        try:
            await asyncio.wait([outcome], timeout=deadline - self._loop.time())
        finally:
            is_late = outcome.cancel()
        error = None if outcome.cancelled() else outcome.exception()
        if is_late:
            error = TimeoutError(f"the last snapshot was not stored within {timeout:g} s")
        if error is not None and getattr(error, "code", None) is not FailureCode.SNAPSHOT_SKIPPED:
            self._on_event(SnapshotFailed(error))

    def _needs_last(self) -> bool:
        """A snapshot of a doubtful state would destroy the log from which it can be rebuilt."""
        runner = self._runner
        is_durable = hasattr(runner.applier.application, "load_checkpoint")
        machine = runner.machine
        has_mismatch = machine.control.disputed or machine.digest_comparison.differing
        is_doubtful = machine.problem or has_mismatch
        return runner.is_running and not (is_durable or is_doubtful or runner.is_removed)

    def stop(self, then: Callable[[], object]) -> None:
        """Stop the application thread and the writer, whose last job calls `then`."""
        if self._failed is not None:
            self._failed[0].cancel()
        attempt, worker = self._attempt, self._runner.worker
        stop_writer = partial(self._writer.stop, then)
        closes = [] if self._close_backup is None else [self._close_backup]
        if attempt is not None:
            attempt.cancel()
            closes.append(attempt.close)
        if attempt is not None and self._last is not None and attempt.is_serializing:
            # The last snapshot is overdue. Its call may never return, but does not use the storage.
            worker.stop(partial(_call_all, *closes))
            stop_writer()
        else:
            worker.stop(partial(_call_all, *closes, stop_writer))


def _call_all(*functions: Callable[[], object]) -> None:
    for function in functions:
        function()
