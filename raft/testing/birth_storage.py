"""`Birth.storage`: a simulated disk with the interface of a server's storage."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NoReturn

from raft.discovery.bootstrap import BootstrapState
from raft.discovery.identity import Identity
from raft.outputs import Persist
from raft.stored import NOTHING_STORED, Stored
from raft.wal.streaming import SnapshotFiles


class BirthStorage:
    """One server's storage, in which `server_id` finds the server's name as its ID."""

    def __init__(self, name: str, snapshots: SnapshotFiles | None) -> None:
        self.snapshots = snapshots
        self.stored = NOTHING_STORED
        self._discovery: bytes | None = None
        Identity(BootstrapState(name)).save(self)

    def load(self) -> Stored:
        return self.stored

    def write(self, _: Iterable[Persist], /) -> NoReturn:
        raise TypeError(
            "the simulator writes each `Persist` that `poll` returns: do not call `pump`, and"
            " test a driver that writes its own log with `shoal.testing`"
        )

    def load_discovery(self) -> bytes | None:
        return self._discovery

    def save_discovery(self, data: bytes, /) -> None:
        self._discovery = data
