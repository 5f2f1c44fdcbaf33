"""Raft's log and Serf's snapshot on disk, for your own driver. Nothing here starts a thread."""

from shoal.storage.directory_lock import DirectoryInUse
from shoal.storage.log_directory import ROOM_BYTES, SYNCS_BEFORE_ROOM, Directory, LogDirectory
from shoal.storage.serf_snapshot import SerfSnapshot

__all__ = [
    "ROOM_BYTES",
    "SYNCS_BEFORE_ROOM",
    "Directory",
    "DirectoryInUse",
    "LogDirectory",
    "SerfSnapshot",
]
