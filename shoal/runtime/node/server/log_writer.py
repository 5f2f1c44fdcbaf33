"""Writes a server's log on a dedicated thread, with one fsync for all pending writes.

`LogWriter` never writes on the event loop, because a stalled disk would then block every `Member`
and `Node` in the process. A server that is the only node in its process can use `InlineLogWriter`,
which does write on the event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from time import perf_counter
from typing import Any, Final, TypeVar

from raft import Persist
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.node.cluster.outputs import SaveBootstrapState
from shoal.runtime.node.server.bootstrap_file import BootstrapFile
from shoal.runtime.node.server.metrics import Timings

_T = TypeVar("_T")

#: A disk is considered fast if one of its recent writes took at most this many seconds.
FAST: Final = 0.002

#: Seconds after which a write is considered stalled.
STALLED: Final = 0.1

#: The number of most recent writes whose durations are compared with `FAST` and `STALLED`.
WINDOW: Final = 8


class Worker:
    """A thread with a work queue.

    This class is used instead of a `ThreadPoolExecutor`, which would create a future and cause an
    extra thread wake-up for each call.
    """

    def __init__(self, name: str) -> None:
        self._work: SimpleQueue[tuple[Callable[[Any], None], Any] | None] = SimpleQueue()
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, function: Callable[[_T], None], argument: _T) -> None:
        """Schedule `function(argument)` on the worker thread; the function must not raise."""
        self._work.put((function, argument))

    def end(self) -> None:
        """Request that the thread exit after the calls submitted so far; return without waiting."""
        self._work.put(None)

    def join(self) -> None:
        """Wait until the thread has ended."""
        self._thread.join()

    def _run(self) -> None:
        while (item := self._work.get()) is not None:
            function, argument = item
            function(argument)


class LogWriter:
    """Writes a server's log and bootstrap state. All callbacks run on the event loop.

    Args:
        disk: The directory of the log.
        bootstrap_file: The file that stores the server's `BootstrapState`, such as its cluster ID.
        timings: Records the duration of each log write, including its fsync.
        on_written: Called with the sequence number `seq` when all `Persist` requests up to `seq`
            are durable.
        on_saved: Called with `number` when `SaveBootstrapState(number)` is durable.
        on_failure: Called with the error if a write fails.

    Attributes:
        pending: The log writes that are queued for the next `flush`.
    """

    def __init__(
        self,
        disk: LogDirectory,
        bootstrap_file: BootstrapFile,
        timings: Timings,
        on_written: Callable[[int], None],
        on_saved: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._disk = disk
        self._bootstrap_file = bootstrap_file
        self._timings = timings
        self._on_written = on_written
        self._on_saved = on_saved
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._worker = self._make_worker()
        self._is_writing = False
        self.pending: list[Persist] = []

    def append(self, persist: Persist) -> None:
        """Queue a log write for the next `flush`."""
        self.pending.append(persist)

    def flush(self) -> int | None:
        """Start writing the queued `Persist` requests as one batch with one fsync.

        Do nothing if an earlier batch is still being written.

        Returns:
            The highest durable `Persist` sequence number (`seq`) if the write completed during this
            call, and None otherwise. If a `seq` is returned, `on_written` is not called for that
            write.
        """
        if not self.pending or self._is_writing:
            return None
        persists, self.pending = self.pending, []
        self._is_writing = True
        return self._write(persists)

    def save(self, request: SaveBootstrapState) -> None:
        """Schedule a write of the server's cluster ID and bootstrap promises.

        A bootstrap promise is the server's agreement to form a new cluster with a specific set of
        servers. The write runs after the log writes that are already in flight.
        """
        self._worker.submit(self._save_on_thread, request)

    async def close(self) -> None:
        """Wait for the writes in flight, and close the directory.

        If the call is cancelled, the writer thread still finishes the writes and closes the
        directory.
        """
        self._worker.submit(LogDirectory.close, self._disk)
        self._worker.end()
        await asyncio.to_thread(self._worker.join)

    def _make_worker(self) -> Worker:
        """Return the worker thread that writes the log to disk; simulations override this."""
        return Worker("shoal-disk")

    def _write(self, persists: list[Persist]) -> int | None:
        self._worker.submit(self._write_on_thread, persists)
        return None

    def _write_on_thread(self, persists: list[Persist]) -> None:
        if (seq := self._write_now(persists)) is not None:
            self._report(self._written, seq)

    def _write_now(self, persists: list[Persist]) -> int | None:
        """Write and sync `persists`, and return the highest durable `seq`.

        If the write fails, report the error and return None.
        """
        began = perf_counter()
        try:
            seq = self._disk.write(persists)
        except BaseException as error:  # noqa: BLE001 - after any error the server must stop
            self._report(self._on_failure, error)
            return None
        self._synced(perf_counter() - began)
        return seq

    def _synced(self, seconds: float) -> None:
        self._timings.syncs.observe(seconds)

    def _written(self, seq: int) -> None:
        self._is_writing = False
        self._on_written(seq)

    def _save_on_thread(self, request: SaveBootstrapState) -> None:
        try:
            self._bootstrap_file.write(request.memory)
        except BaseException as error:  # noqa: BLE001 - as for the log
            self._report(self._on_failure, error)
        else:
            self._report(self._on_saved, request.number)

    def _report(self, function: Callable[..., None], argument: object) -> None:
        """Call a function on the event loop, unless the loop has closed."""
        try:  # noqa: SIM105 - faster than `suppress`
            self._loop.call_soon_threadsafe(function, argument)
        except RuntimeError:
            pass


class InlineLogWriter(LogWriter):
    """A log writer that writes on the event loop's thread while the disk is fast.

    Use this class only if the server is the only node in its process.

    On a fast disk, handing a write to a thread takes longer than the write itself, especially on a
    shared CPU. The drawback is that a write blocks the event loop if the disk stalls. After one
    stalled write, the writer thread handles all writes until the disk is fast again. Snapshots and
    the bootstrap state are always written by the writer thread.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._times = deque([0.0], WINDOW)

    def _write(self, persists: list[Persist]) -> int | None:
        if min(self._times) > FAST or max(self._times) > STALLED:
            return super()._write(persists)
        for persist in persists:
            if persist.snapshot is not None:
                return super()._write(persists)
        seq = self._write_now(persists)
        self._is_writing = seq is None  # nothing more is written after a failure
        return seq

    def _synced(self, seconds: float) -> None:
        super()._synced(seconds)
        self._times.append(seconds)
