"""A simulated disk that can lose unsynced data in a crash, and can corrupt chosen bytes.

The effect of a crash on the files is determined by a seed.

After a crash, each file keeps a random prefix of its unsynced bytes. Each sector of that prefix is
intact, zeroed or partly written. A file whose directory entry was not synced may disappear, even if
its content was synced. A deleted file may reappear if the directory was not synced after the
deletion. All other synced data survives, unless the test corrupts the data with
`SimulatedDisk.flip`.

Source: Pillai et al., All File Systems Are Not Created Equal (2014): appends are neither atomic nor
ordered across sectors, and a new file is durable only after its directory is synced.
"""

from __future__ import annotations

from random import Random

from raft.stored import SnapshotData
from raft.wal.files import Files


class DiskStopped(Exception):
    """Raised by a disk operation to simulate a process crash.

    The simulated disk raises this exception once its operation count has reached
    `SimulatedDisk.stop_at`.
    """


class _File:
    """A simulated file: its current content, and the length of the prefix that is durable."""

    __slots__ = ("content", "durable", "is_named")

    def __init__(self) -> None:
        self.content = bytearray()
        self.durable = 0
        # Whether the directory entry is durable.
        self.is_named = False


class SimulatedDisk(Files):
    """An in-memory `raft.wal.Files` that simulates crashes.

    Args:
        rng: The random generator that decides which unsynced data survives a crash.
        sector: The sector size in bytes. After a crash, each unsynced sector is independently
            intact, zeroed or partly written.

    Attributes:
        operations: Number of appends, syncs and deletions so far.
        stop_at: Once `operations` reaches this value, every further append, sync and deletion
            raises `DiskStopped`. None disables the limit.
    """

    def __init__(self, rng: Random, sector: int = 512) -> None:
        self.operations = 0
        self.stop_at: int | None = None
        self._rng = rng
        self._sector = sector
        self._files: dict[str, _File] = {}
        # Files that were deleted since the directory was last synced.
        self._deleted: dict[str, _File] = {}

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""
        return sorted(self._files)

    def read(self, name: str, begin: int = 0, size: int | None = None) -> bytes:
        """Return at most `size` bytes of a file from offset `begin`.

        If `size` is None, read to the end of the file.
        """
        end = None if size is None else begin + size
        return bytes(self._files[name].content[begin:end])

    def append(self, name: str, data: SnapshotData) -> None:
        """Write to the end of a file, which is created if it doesn't exist."""
        self._count()
        self._files.setdefault(name, _File()).content += data

    def sync(self, name: str) -> None:
        """Make a file's content durable."""
        self._count()
        file = self._files[name]
        file.durable = len(file.content)

    def sync_directory(self) -> None:
        """Make the creation and deletion of files durable."""
        self._count()
        self._deleted.clear()
        for file in self._files.values():
            file.is_named = True

    def delete(self, name: str) -> None:
        """Delete a file."""
        self._count()
        self._deleted[name] = self._files.pop(name)

    def crash(self) -> None:
        """Simulate a power loss, which may undo unsynced writes, file creations and deletions."""
        rng = self._rng
        self.stop_at = None
        for name, file in sorted(self._deleted.items()):
            if rng.random() < 0.5 and name not in self._files:
                self._files[name] = file
        self._deleted.clear()
        for name in self.names():
            file = self._files[name]
            if not file.is_named and rng.random() < 0.5:
                del self._files[name]
                continue
            file.content[file.durable :] = self._left_of(bytes(file.content[file.durable :]))
            # A file that survives the crash is durable from now on.
            file.durable, file.is_named = len(file.content), True

    def flip(self, name: str, position: int, mask: int) -> None:
        """Corrupt the byte at `position` in the file `name` by flipping the bits set in `mask`."""
        self._files[name].content[position] ^= mask

    def _left_of(self, data: bytes) -> bytes:
        """Return the unsynced bytes `data` as they appear on the disk after a crash."""
        rng = self._rng
        kept = data[: rng.randint(0, len(data))] if rng.random() < 0.7 else data
        left = bytearray()
        for begin in range(0, len(kept), self._sector):
            sector = kept[begin : begin + self._sector]
            fate = rng.random()
            if fate < 0.15:
                sector = bytes(len(sector))
            elif fate < 0.25:
                half = rng.randint(0, len(sector))
                sector = sector[:half] + bytes(len(sector) - half)
            left += sector
        return bytes(left)

    def _count(self) -> None:
        """Count one disk operation, or raise `DiskStopped` after `stop_at` operations."""
        if self.stop_at is not None and self.operations >= self.stop_at:
            raise DiskStopped
        self.operations += 1
