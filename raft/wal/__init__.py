"""A sans-I/O write-ahead log, which encodes a server's persistent state as bytes for files.

`WalStorage` implements all the rules below, and accepts any object with the six methods of `Files`
as its disk. At a lower level, `WalWriter` turns `Persist`s into bytes to append. `Recovery` turns
the bytes back into the state that a server starts from, and distinguishes corruption from a torn
last write. `read_log` verifies a directory without writing to it, and `salvage` returns the
readable part of a damaged log.

The driver is the code that does the file I/O for a `WalWriter`. A driver must follow these rules
for recovery to be correct after a crash at any moment:

1. The log is a sequence of files called segments. Create each segment as a new file, named by its
   number, and first write the bytes that `WalWriter.begin_segment` returns. Sync the previous
   segment, and then sync the new file and its directory. Then call `WalWriter.synced`. The writer
   rejects appends until `synced` is called.
2. Append the bytes from `WalWriter.append` and `WalWriter.mark` only to the latest segment, in the
   order of the calls.
3. Call `synced(number)` and `Raft.persisted(seq)` only after syncing the corresponding record and
   all earlier records. Any number of records may share one sync.
4. A snapshot's data is a separate file. Sync that file and its directory before appending the
   `Persist` with the snapshot. Keep the file until a later snapshot's record is durable.
5. After each sync, append `watermark()` to a separate file, without syncing that file. After a
   restart, replace the watermark file instead of appending to the old file. The watermark records
   how far the log is durable, so `Recovery` can distinguish the loss of durable records from a torn
   last write. A driver without a watermark file can instead append `mark()`, an empty record that
   reports the last durable record, to the segment. Recovery can then detect a damaged last record,
   but cannot detect that the last segment was truncated or deleted.
6. At startup, pass the watermark file and all segments, in order, to `Recovery`. Before creating
   the `Raft`, sync every file that was read, because `Raft` treats all recovered data as durable.
   Then begin a new segment. Never append to, truncate or repair an old segment.
7. Delete only the segments that `WalWriter.release` returned, oldest first, and sync the directory
   after each deletion. Otherwise, a crash could undo the deletion of an older segment but not of
   its successor, and leave a gap in the log.
8. Stop at the first write or sync error, and reopen the log with `Recovery`. Never retry a failed
   sync, because the system may have dropped the data, and the retry may succeed without writing the
   data. For the same reason, `Recovery` must read what the disk has, not what the page cache has.

>>> from raft import Entries, HardState, Persist
>>> writer = WalWriter(Recovery().finish(), log_id=bytes(16))
>>> file = writer.begin_segment()  # appended, and synced with its directory
>>> writer.synced(writer.last_number)
>>> file += writer.append(Persist(1, HardState(1, "n1"), Entries(1, ((1, 1),), (b"set x 1",))))
>>> writer.synced(writer.last_number)  # after the sync; then call `persisted(1, now)`
>>> recovery = Recovery(writer.watermark())
>>> recovery.begin(1)
>>> recovery.feed(file)
>>> recovery.finish().stored().entries
<Entries 1/1>
"""

from __future__ import annotations

from raft.wal.errors import (
    SnapshotMissing,
    WalCorrupted,
    WalDamaged,
    WalFailed,
    WalForeign,
    WriteRefused,
)
from raft.wal.files import Files
from raft.wal.groups import GroupStorage
from raft.wal.guard import WriteGuard
from raft.wal.reading import LogContents, read_log, salvage
from raft.wal.records import SnapshotMarker
from raft.wal.recovered import Recovered, TornTail
from raft.wal.recovery import Recovery
from raft.wal.storage import WalStorage
from raft.wal.streaming import SnapshotFiles, StreamingStorage
from raft.wal.writer import SEGMENT_BYTES, WalWriter

__all__ = [
    "SEGMENT_BYTES",
    "Files",
    "GroupStorage",
    "LogContents",
    "Recovered",
    "Recovery",
    "SnapshotFiles",
    "SnapshotMarker",
    "SnapshotMissing",
    "StreamingStorage",
    "TornTail",
    "WalCorrupted",
    "WalDamaged",
    "WalFailed",
    "WalForeign",
    "WalStorage",
    "WalWriter",
    "WriteGuard",
    "WriteRefused",
    "read_log",
    "salvage",
]
