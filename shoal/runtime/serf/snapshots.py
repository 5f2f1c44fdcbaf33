"""The Serf-format snapshot file from which an agent recovers its state after a restart.

`serfevents` does no I/O: it generates the file's lines, and requests operations on the file. This
module writes the lines and performs the requested operations, in order. Writes are small and rare
(normally at most one every half second), so they run directly on the event loop.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from serfevents import Recovered
from serfevents.records import Leave, Record
from serfevents.snapshots.snapshot import FLUSH_INTERVAL, RETRY_INTERVAL, Snapshot
from serfevents.snapshots.steps import (
    replacing_steps,
)
from shoal.base.platforms import RENAMES_OPEN_FILES, sync_file
from shoal.disk.serf_snapshot import carry_out, recover
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.journal import Journal


class SnapshotFile:
    """One agent's snapshot file, which stays open while the agent runs.

    Args:
        path: The file; created if it doesn't exist.
        rejoin_after_leave: Whether to recover the list of known members even if the agent had left
            the cluster.
        journal: The log to which corrupt snapshot lines and disk errors are reported.

    Attributes:
        recovered: The state that was read from the snapshot file when the file was opened.

    Raises:
        FileError: The file can't be read or created.
    """

    def __init__(self, path: Path, *, rejoin_after_leave: bool, journal: Journal) -> None:
        self._path = str(path)
        self._journal = journal
        self._loop = asyncio.get_running_loop()
        self._lines = bytearray()
        self._timer: asyncio.TimerHandle | None = None
        self._retry_at = 0.0
        try:
            restored = recover(path, rejoin_after_leave=rejoin_after_leave)
            self._file = path.open("ab", buffering=0)  # a failed write must not stay buffered
        except OSError as error:
            raise FileError(f"can't open the snapshot {path}: {error.strerror}") from None
        for damage in restored.damages:
            text = f"line {damage.line} of the snapshot was skipped: {damage.reason}"
            journal.warn("serf", f"{text} {damage.excerpt!r}")
        self.recovered: Recovered = restored.recovered
        self._snapshot = Snapshot(restored, rejoin_after_leave=rejoin_after_leave)

    def append(self, record: Record) -> None:
        """Buffer a record, which is normally written to the file within `FLUSH_INTERVAL` seconds.

        A record that would not change the saved state is dropped. A `Leave` record, which marks a
        graceful leave, is written and synced immediately. After a `Leave`, only `Clock` records
        (the membership Lamport clock) are saved, until `resume` is called.
        """
        lines = self._snapshot.append(record)
        if not self._snapshot.is_incomplete:  # otherwise the whole file is rewritten
            self._lines += lines
        if isinstance(record, Leave):
            self._flush(sync=True)
        elif self._lines and self._timer is None:
            self._timer = self._loop.call_later(FLUSH_INTERVAL, self._flush)

    def resume(self) -> None:
        """Resume normal writing to the snapshot file after this member has left the cluster.

        After a `Leave` record, only the membership Lamport clock is written, until this method is
        called. Call this method before the member rejoins.
        """
        self._snapshot.resume()

    def close(self) -> None:
        """Write the remaining lines, and close the file. A second call does nothing."""
        if not self._file.closed:
            self._flush(sync=True)
            self._cancel_timer()
            self._file.close()

    def _flush(self, *, sync: bool = False) -> None:
        """Append the buffered lines to the snapshot file.

        If the file is too large or an append has failed, rewrite the whole file. After a failed
        rewrite, the next attempt waits for `RETRY_INTERVAL` seconds. If `sync` is true, the file is
        synced to disk, and a rewrite is retried without that delay.
        """
        self._cancel_timer()
        snapshot, now = self._snapshot, self._loop.time()
        if not snapshot.is_incomplete:
            try:
                self._write(sync=sync)
            except OSError as error:
                self._complain(error)
                snapshot.append_failed()
        if snapshot.is_large and (sync or now >= self._retry_at):
            try:
                self._replace()
            except OSError as error:
                self._complain(error)
                self._retry_at = now + RETRY_INTERVAL
        if snapshot.is_incomplete:
            self._timer = self._loop.call_at(self._retry_at, self._flush)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _complain(self, error: OSError) -> None:
        self._journal.error("serf", f"Failed to update snapshot: {error}")

    def _write(self, *, sync: bool) -> None:
        """Append the buffered lines to the file.

        After an `OSError`, the file may contain only some of the lines.
        """
        lines, self._lines = memoryview(bytes(self._lines)), bytearray()
        while lines:
            lines = lines[self._file.write(lines) :]
        if sync:
            sync_file(self._file.fileno())

    def _replace(self) -> None:
        if not RENAMES_OPEN_FILES:
            self._file.close()
        try:
            for step in replacing_steps(self._path, self._snapshot.compacted()):
                carry_out(step)
        finally:
            self._reopen()  # a step may also fail after the rename
        self._snapshot.replaced()
        self._journal.debug("serf", "Compacted the snapshot")

    def _reopen(self) -> None:
        file = Path(self._path).open("ab", buffering=0)  # noqa: SIM115 - open from now on
        self._file.close()
        self._file = file
