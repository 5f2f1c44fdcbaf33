"""The disk interface of the write-ahead log: six operations on the files of one directory.

`raft.testing.SimulatedDisk` provides only the durability guarantees that the methods of `Files`
document, so a simulated crash can reveal a missing sync.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Protocol

from raft.callbacks import check_plain_methods
from raft.stored import SnapshotData


class Files(Protocol):
    """The files of one directory, to which no other process writes.

    Every operation is synchronous, and raises an exception if it fails. After a failure, the
    write-ahead log that uses these files must be reopened.
    """

    def names(self) -> Sequence[str]:
        """Return the names of all files, sorted."""

    def read(self, name: str, begin: int = 0, size: int | None = None, /) -> bytes:
        """Return at most `size` bytes of a file, starting at the byte offset `begin`.

        If `size` is None, read to the end of the file.
        """

    def append(self, name: str, data: SnapshotData, /) -> None:
        """Write all of the data to the end of a file, which is created if it doesn't exist."""

    def sync(self, name: str, /) -> None:
        """Make a file's content durable.

        After a failure, `read` must not return data that the disk lacks, even in a later process.
        On Linux, drop that data from the page cache, as `shoal.disk.Directory` does.
        """

    def sync_directory(self) -> None:
        """Make the creation and deletion of files durable."""

    def delete(self, name: str, /) -> None:
        """Delete a file; until the directory is synced, a crash may undo the deletion."""


def check_files(disk: Files) -> None:
    check_plain_methods(disk, "names", "read", "append", "sync", "sync_directory", "delete")


def discard(disk: Files, names: Iterable[str]) -> None:
    """Delete the files of a failed write, which could keep the disk too full for a restart."""
    for name in names:
        with suppress(Exception):  # The caller raises the first error; recovery ignores the file.
            disk.delete(name)


@contextmanager
def creating(disk: Files, name: str) -> Iterator[None]:
    """Make the new file that the block writes durable, or else delete it."""
    try:
        yield
        disk.sync(name)
        disk.sync_directory()
    except BaseException:
        discard(disk, [name])
        raise
