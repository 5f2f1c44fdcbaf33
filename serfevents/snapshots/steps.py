"""How a driver starts from a snapshot file and how it replaces one, step by step.

Owns the order of the steps, so that a crash never loses both the file and its replacement. Does
nothing itself: a driver carries the steps out, and so do tests, on a disk that crashes after any
step and loses whatever was not synced.

The order: the replacement is written next to the file and synced; then it is renamed to the file's
name, in one step; then the folder is synced. At every moment the name belongs to the old file or to
the whole new one.

Deviation: Serf deletes the file before it renames the replacement (for Windows; `os.replace` is one
step there too). After a crash in between there is only the replacement, and at its next start Serf
makes an empty file next to it. `starting_steps` finds the replacement in both cases.

Source: serf/snapshot.go compact.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from attrs import frozen

from serfevents.snapshots.reader import Restored

# What Serf appends to the file's name for its replacement.
REPLACEMENT_SUFFIX: Final = ".compact"


@frozen
class WriteFile:
    """Write a file with this content, replacing any file of that name, and close it."""

    path: str
    content: bytes


@frozen
class TruncateFile:
    """Cut a file to `size` bytes."""

    path: str
    size: int


@frozen
class SyncFile:
    """Wait until the content of a file is on the disk (`os.fsync`)."""

    path: str


@frozen
class RenameFile:
    """Rename a file atomically, replacing any file of the new name (`os.replace`)."""

    path: str
    target: str


@frozen
class RemoveFile:
    """Remove a file, if it exists."""

    path: str


@frozen
class SyncFolder:
    """Wait until the names in a file's folder are on the disk (`os.fsync` of the folder).

    Skip this step if folders can't be synced, as on Windows.
    """

    path: str


Step: TypeAlias = WriteFile | TruncateFile | SyncFile | RenameFile | RemoveFile | SyncFolder


def replacing_steps(path: str, content: bytes) -> tuple[Step, ...]:
    """Return the steps that replace the file with a compacted one.

    Args:
        path: The path of the snapshot file.
        content: `Snapshot.compacted()`.
    """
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
    """Return the content to start from, and the steps that leave the file with just that.

    The replacement is chosen only if the file is missing or has no complete line. Serf can leave
    the file in that state; these steps never do.

    Args:
        path: The path of the snapshot file.
        current: The file's content; None if there is no file.
        replacement: The content of the file at `path` + `REPLACEMENT_SUFFIX`, if there is one.

    Returns:
        The content, and the steps after which lines may be appended to the file.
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
    """Return the step that cuts off a torn line, to which the next one would be appended."""
    return (TruncateFile(path, restored.end),) if restored.size > restored.end else ()
