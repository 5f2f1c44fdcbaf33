"""Raft's log and Serf's snapshot on disk, for your own driver. Nothing here starts a thread."""

from shoal.disk.directory_lock import DirectoryInUse
from shoal.disk.log_directory import Directory, LogDirectory
from shoal.disk.serf_snapshot import SerfSnapshot

__all__ = ["Directory", "DirectoryInUse", "LogDirectory", "SerfSnapshot"]
