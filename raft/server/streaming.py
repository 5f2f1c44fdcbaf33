"""Decides when a snapshot file may be deleted.

This module applies to a server that keeps its snapshots in files instead of in memory
(`Stored.streaming`).

A file is needed while it holds the current snapshot, while it is being sent to a follower, and
while the application may be restoring it. A `Persist` output lists the files that the driver must
delete. A stored snapshot's file is listed only in the `Persist` that stores the next snapshot, or
in a later `Persist`. The stored snapshot therefore never refers to a deleted file.
"""

from __future__ import annotations

from collections.abc import Collection

from raft.server.core import Core
from raft.server.durability import Durability


class SnapshotRetention:
    """The snapshot files that this server has created or received, and has not deleted yet.

    Attributes:
        files: The names of these files, oldest first.
    """

    def __init__(self, core: Core, durability: Durability) -> None:
        self._core = core
        self._durability = durability
        self.files: list[str] = []
        # The index of each snapshot that the application may still be restoring, by file name.
        self._restoring: dict[str, int] = {}

    def track(self, *, is_restoring: bool) -> None:
        """Start tracking the current snapshot's file, so that the file can be deleted later.

        If `is_restoring` is true, the file is kept until the application has restored the snapshot.
        """
        snapshot = self._core.snapshot
        file = None if snapshot is None else snapshot.file
        if snapshot is None or file is None:
            return
        if file.name not in self.files:
            self.files.append(file.name)
        if is_restoring:
            self._restoring[file.name] = snapshot.index

    def restored(self, index: int) -> None:
        """Record that the application no longer needs the snapshot at `index`, or older ones."""
        self._restoring = {name: at for name, at in self._restoring.items() if at > index}

    def collect(self, sending: Collection[str]) -> None:
        """Request the deletion of unneeded snapshot files. Those in `sending` are still needed."""
        snapshot = self._core.snapshot
        current = None if snapshot is None else snapshot.file
        for name in list(self.files):
            is_current = current is not None and name == current.name
            if not (is_current or name in sending or name in self._restoring):
                self.files.remove(name)
                self._durability.discard_file(name)
