"""The names of a log's files.

- `00000001.wal`, `00000002.wal` and so on are the segments of the log.
- `00000000000000000042.snapshot` holds a snapshot's data. The number in the name identifies the log
  record (here 42) that refers to the snapshot.
- `watermark` records how far the log is known to be durable.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

WATERMARK: Final = "watermark"
#: The suffix of the files of `SnapshotFiles`.
CHUNKS_SUFFIX: Final = ".chunks"


def segment_name(segment: int) -> str:
    return f"{segment:08}.wal"


def snapshot_name(record: int) -> str:
    """Return the file name of the snapshot that the record with number `record` refers to."""
    return f"{record:020}.snapshot"


def segment_numbers(names: Iterable[str]) -> list[int]:
    """Extract the segment numbers from file names, and return the numbers in ascending order.

    >>> segment_numbers(["00000002.wal", "00000002 (copy).wal", "lock", "00000001.wal"])
    [1, 2]
    """
    stems = {name.removesuffix(".wal") for name in names if name.endswith(".wal")}
    return sorted(int(stem) for stem in stems if stem.isdecimal())


def snapshot_names(names: Iterable[str]) -> list[str]:
    """Select the snapshot files from a list of file names, and return them oldest first."""
    snapshots = (name for name in names if name.endswith(".snapshot"))
    return sorted(name for name in snapshots if name.removesuffix(".snapshot").isdecimal())


def settled_names(names: Sequence[str]) -> set[str]:
    """Select the files that recovery uses only if their last sync has succeeded.

    A snapshot is synced before the log refers to it, and a segment before the next one begins.
    """
    return {
        *map(segment_name, segment_numbers(names)[:-1]),
        *snapshot_names(names),
        *(name for name in names if name.endswith(CHUNKS_SUFFIX)),
    }
