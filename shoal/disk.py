"""Stores a Raft server's log in a directory, for programs that drive `raft` directly."""

from shoal.storage.directory_lock import DirectoryInUse
from shoal.storage.log_directory import ROOM_BYTES, SYNCS_BEFORE_ROOM, Directory, LogDirectory

__all__ = ["ROOM_BYTES", "SYNCS_BEFORE_ROOM", "Directory", "DirectoryInUse", "LogDirectory"]
