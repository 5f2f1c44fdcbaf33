"""Carries out the file operations of `serfevents.snapshots`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import assert_never

from serfevents import Recovered
from serfevents.records import Leave, Record
from serfevents.snapshots.reader import Restored, SnapshotReader
from serfevents.snapshots.snapshot import Snapshot
from serfevents.snapshots.steps import (
    REPLACEMENT_SUFFIX,
    RemoveFile,
    RenameFile,
    Step,
    SyncFile,
    SyncFolder,
    TruncateFile,
    WriteFile,
    replacing_steps,
    starting_steps,
)
from shoal.base.platforms import open_binary, sync_path

CHUNK = 1 << 16


class SerfSnapshot:
    """Serf's snapshot file, for the argument `snapshot` of `shoal.SerfAgent`.

    Each change of membership appends a line. Only a leave and a compaction wait for the disk. The
    file is not kept open, so there is nothing to close.

    Args:
        path: The file; it and its directory are created if they don't exist.
        rejoin_after_leave: Whether a member that left gracefully rejoins after a restart.

    Raises:
        OSError: The file can't be read or created.

    Attributes:
        recovered: The members and Lamport clocks that the file held.
    """

    def __init__(self, path: str | os.PathLike[str], *, rejoin_after_leave: bool = False) -> None:
        self._path = Path(path).absolute()
        self._path.parent.mkdir(parents=True, exist_ok=True)
        restored = recover(self._path, rejoin_after_leave=rejoin_after_leave)
        self.recovered: Recovered = restored.recovered
        self._snapshot = Snapshot(restored, rejoin_after_leave=rejoin_after_leave)

    def append(self, record: Record) -> None:
        """Write a record. After an `OSError`, the next call rewrites the whole file."""
        snapshot = self._snapshot
        line = snapshot.append(record)
        try:
            if snapshot.is_large or isinstance(record, Leave):
                for step in replacing_steps(str(self._path), snapshot.compacted()):
                    carry_out(step)
                snapshot.replaced()
            elif line:
                with self._path.open("ab") as file:
                    file.write(line)
        except OSError:
            snapshot.append_failed()
            raise

    def resume(self) -> None:
        """Record members again after a leave."""
        self._snapshot.resume()


def recover(path: Path, *, rejoin_after_leave: bool) -> Restored:
    """Read a snapshot file, and repair an interrupted append or compaction."""
    current = read(path, rejoin_after_leave=rejoin_after_leave)
    spare = path.with_name(path.name + REPLACEMENT_SUFFIX)
    replacement = read(spare, rejoin_after_leave=rejoin_after_leave)
    restored, steps = starting_steps(str(path), current, replacement)
    for step in steps:
        carry_out(step)
    return restored


def read(path: Path, *, rejoin_after_leave: bool) -> Restored | None:
    """Parse a snapshot file and return the saved state, or None if the file doesn't exist."""
    reader = SnapshotReader(rejoin_after_leave=rejoin_after_leave)
    try:
        with path.open("rb") as file:
            while data := file.read(CHUNK):
                reader.receive(data)
    except FileNotFoundError:
        return None
    return reader.restored()


def carry_out(step: Step) -> None:
    """Execute one file operation."""
    match step:
        case WriteFile(path, content):
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
            with os.fdopen(open_binary(Path(path), flags, 0o600), "wb") as file:
                file.write(content)
        case TruncateFile(path, size):
            os.truncate(path, size)
        case SyncFile(path):
            sync_path(Path(path))
        case RenameFile(path, target):
            Path(path).replace(target)
        case RemoveFile(path):
            Path(path).unlink(missing_ok=True)
        case SyncFolder(path):
            sync_path(Path(path).parent)
        case _:
            assert_never(step)
