"""Stores a server's bootstrap state in the files `cluster` and `cluster.copy`, next to its log."""

from __future__ import annotations

from typing import Final

from raft.discovery.bootstrap import BootstrapState
from raft.wal.files import Files
from raft.wal.record_file import RecordFile

NAME: Final = "cluster"


class BootstrapFile:
    """Persists one server's bootstrap state: its ID, cluster ID and bootstrap promises.

    A bootstrap promise is the server's agreement to form a new cluster with a specific set of
    servers.

    Args:
        files: Provides access to the directory that holds the server's Raft log.
        name: The member's name. The ID of a new server begins with this name.
        log_id: The random ID of the server's Raft log. If the directory has no bootstrap state for
            this log ID, a new initial state is written.

    Raises:
        OSError: The disk failed. `write` can also raise this error.

    Attributes:
        memory: The most recently written bootstrap state.
        was_there: Whether the directory already contained a bootstrap state for `log_id`.
    """

    def __init__(self, files: Files, name: str, log_id: bytes) -> None:
        self._file = RecordFile(files, NAME)
        data = self._file.load()
        self.memory = BootstrapState("") if data is None else BootstrapState.decode(data)
        self.was_there = self.memory.id.endswith(id_suffix(log_id))
        if not self.was_there:
            self.write(BootstrapState(f"{name}{id_suffix(log_id)}"))

    def write(self, memory: BootstrapState) -> None:
        """Make `memory` durable."""
        self._file.save(memory.encode())
        self.memory = memory


def id_suffix(log_id: bytes) -> str:
    """Return the suffix of a server ID: a dot and the first 12 hexadecimal digits of `log_id`."""
    return f".{log_id.hex()[:12]}"


def read_bootstrap_state(files: Files) -> BootstrapState | None:
    """Return the latest persisted bootstrap state, or None, without modifying the files."""
    data = RecordFile(files, NAME).peek()
    return None if data is None else BootstrapState.decode(data)
