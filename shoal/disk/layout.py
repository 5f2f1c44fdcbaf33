"""Tells the directories of the toolkit's servers from those of the runtime's.

A toolkit server has its log in the directory itself. A runtime server has it in `store/`, or for
ZooKeeper in `shoal/store/`, beside a file named `cluster`. Each would overlook the other's log, and
form an empty cluster.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raft.wal.names import WATERMARK, segment_numbers, snapshot_names

#: A file that says that no program but the ready server has written to the log since its check.
SERVER_MARK: Final = "shoal.server"


def has_log(path: Path) -> bool:
    """Return whether a directory has any file of a Raft log."""
    names = [each.name for each in path.glob("*")]
    return bool(WATERMARK in names or segment_numbers(names) or snapshot_names(names))


def check_not_runtimes(path: Path) -> None:
    """Raise `ValueError` if a new log in `path` would hide the data of a runtime server."""
    # The patterns include a store that is being replaced.
    found = [*path.glob("store*/cluster"), *path.glob("shoal/store*/cluster")]
    if any(has_log(each.parent) for each in found) and not has_log(path):
        raise ValueError(
            f"{path} belongs to a server of the runtime, such as `shoal serve`, whose log has"
            " another format: start that server, or pass another directory"
        )
