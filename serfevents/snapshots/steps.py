"""The file operations with which a driver opens and replaces a snapshot file.

Compaction replaces the snapshot file with a new file. The order of the steps ensures that a crash
never loses both files. This module performs no I/O. A driver carries out the steps, and the tests
run the steps on a simulated disk that can crash after any step and lose unsynced data.

The replacement (the compacted file) is written to the same directory as the snapshot file, and
synced. The replacement is then renamed atomically over the snapshot file, and the directory is
synced. At every moment, the path refers to the old file or to the complete new file.

Deviation from Serf: to support Windows, Serf deletes the snapshot file before it renames the
replacement. Shoal does not delete the file first, because `os.replace` is a single step on Windows
too. A crash between Serf's two steps leaves only the replacement, and Serf's next start creates an
empty snapshot file next to it. `starting_steps` therefore chooses the replacement both when the
snapshot file is missing and when it is empty.

Source: serf/snapshot.go compact.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from attrs import frozen

from serfevents.snapshots.reader import Restored

# The suffix that Serf appends to the file's name for the replacement file.
REPLACEMENT_SUFFIX: Final = ".compact"


@frozen
class WriteFile:
    """Create or overwrite the file at `path`, write `content` to it, and close it."""

    path: str
    content: bytes


@frozen
class TruncateFile:
    """Truncate a file to `size` bytes."""

    path: str
    size: int


@frozen
class SyncFile:
    """Wait until the content of a file is on the disk (`os.fsync`)."""

    path: str


@frozen
class RenameFile:
    """Rename `path` to `target` atomically, replacing `target` if it exists (`os.replace`)."""

    path: str
    target: str


@frozen
class RemoveFile:
    """Remove a file, if it exists."""

    path: str


@frozen
class SyncFolder:
    """Sync the directory that contains the file `path`, to make renames and removals durable.

    Skip this step if directories cannot be synced, as on Windows.
    """

    path: str


Step: TypeAlias = WriteFile | TruncateFile | SyncFile | RenameFile | RemoveFile | SyncFolder


def replacing_steps(path: str, content: bytes) -> tuple[Step, ...]:
    """Return the file operations that atomically replace the snapshot file with `content`."""
    replacement = path + REPLACEMENT_SUFFIX
    return (
        WriteFile(replacement, content),
        SyncFile(replacement),
        RenameFile(replacement, path),
        SyncFolder(path),
    )


def starting_steps(
    path: str, current: Restored | None, replacement: Restored | None
) -> tuple[Restored, tuple[Step, ...]]:
    """Choose between the snapshot file and its replacement at startup, and plan the cleanup.

    The replacement is the temporary file that an interrupted compaction left behind. The
    replacement is chosen only if the snapshot file is missing or has no complete line. A crash of
    HashiCorp's Serf can leave the snapshot file in that state, because Serf's compaction deletes
    the file before it renames the replacement.

    Args:
        path: The path of the snapshot file.
        current: The parsed content of the snapshot file; None if the file does not exist.
        replacement: The content of the file at `path` + `REPLACEMENT_SUFFIX`, if there is one.

    Returns:
        The chosen content, and the steps that the driver must perform before it appends to the
        file.
    """
    spare = path + REPLACEMENT_SUFFIX
    if replacement is not None and replacement.end and not (current and current.end):
        cut: tuple[Step, ...] = _cut(spare, replacement)
        return replacement, (*cut, SyncFile(spare), RenameFile(spare, path), SyncFolder(path))
    steps: list[Step] = []
    if current is None:
        steps += [WriteFile(path, b""), SyncFile(path)]
    elif cut := _cut(path, current):
        steps += [*cut, SyncFile(path)]
    if replacement is not None:
        steps.append(RemoveFile(spare))
    if current is None or replacement is not None:
        steps.append(SyncFolder(path))
    return current or Restored(), tuple(steps)


def _cut(path: str, restored: Restored) -> tuple[Step, ...]:
    """Return a step that removes an incomplete last line, or no steps if there is none.

    An incomplete line would corrupt the next line that is appended.
    """
    return (TruncateFile(path, restored.end),) if restored.size > restored.end else ()
