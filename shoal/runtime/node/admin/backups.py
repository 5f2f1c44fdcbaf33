"""Holds the snapshots that clients are downloading as backups."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Final

from raft import Snapshot
from shoal.base.engine.release import release
from shoal.errors import Refused
from shoal.runtime.node.admin.backup_file import FORMAT, Header
from shoal.runtime.node.admin.errors import TryAgain

#: The size of the parts in which a snapshot is downloaded.
PART_BYTES: Final = 512 << 10

#: Each backup may keep an outdated snapshot in memory, so their number is limited.
BACKUPS_MAX: Final = 2

#: Seconds without a request after which a backup is abandoned.
IDLE_TIMEOUT: Final = 60.0


class Backups:
    """The backups in progress on one server, by an ID that the client chooses."""

    def __init__(self) -> None:
        self._open: dict[str, tuple[memoryview, asyncio.TimerHandle]] = {}

    def begin(self, backup: str, cluster: str, snapshot: Snapshot) -> Header:
        """Keep `snapshot` for a download, even if the server takes a newer one."""
        self.end(backup)
        data = memoryview(snapshot.data)
        held = {id(each.obj) for each, _ in self._open.values()} | {id(data.obj)}
        if len(held) > BACKUPS_MAX or len(self._open) >= 32 * BACKUPS_MAX:
            raise TryAgain("too many backups are in progress")
        self._keep(backup, data)
        return Header(
            format=FORMAT,
            cluster=cluster,
            release=release(),
            created=datetime.now(UTC).isoformat(timespec="seconds"),
            index=snapshot.index,
            term=snapshot.term,
            size=len(data),
        )

    def read(self, backup: str, offset: int) -> memoryview:
        """Return the part of a backup's snapshot that starts at `offset`."""
        if backup not in self._open:
            raise Refused(
                f"the server has restarted, or the backup stalled for {IDLE_TIMEOUT:g} seconds:"
                " run the backup again"
            )
        data, _ = self._open[backup]
        self._keep(backup, data)
        return data[offset : offset + PART_BYTES]

    def end(self, backup: str) -> None:
        """Release a backup's snapshot."""
        if backup in self._open:
            self._open.pop(backup)[1].cancel()

    def close(self) -> None:
        """Release all snapshots."""
        for backup in list(self._open):
            self.end(backup)

    def _keep(self, backup: str, data: memoryview) -> None:
        self.end(backup)
        timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self.end, backup)
        self._open[backup] = data, timer
