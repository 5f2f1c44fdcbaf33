"""The snapshot file for crash recovery: the lines to append, and when to compact the file.

`Snapshot` tracks the alive members and Lamport clocks that the file records, and the file size at
which compaction is due. `Snapshot` does no I/O. Its methods return the lines to append and the
content of the compacted file, and the driver writes those bytes.

A driver must follow these steps:

1. At startup, use `SnapshotReader` to read the snapshot file and any replacement file that an
   interrupted compaction left behind. Call `starting_steps` and perform the returned steps. Create
   the `Snapshot` and the state machine from the `Restored` object that `starting_steps` returns.
2. For each `Remember(record)` that the state machine emits, call `Snapshot.append(record)` and
   append the returned line to the file. Buffer lines for at most `FLUSH_INTERVAL` seconds before
   they are written. After a `Leave`, and at shutdown, write immediately and sync the file.
3. When `Snapshot.is_large` is true, write the buffered lines. Then pass `Snapshot.compacted()` to
   `replacing_steps`, and perform the returned steps in order, without appending a line in between.
   When all steps are done, call `Snapshot.replaced()` and append to the new file from then on.
4. If a step that `replacing_steps` returned fails, continue appending to the file that is currently
   at the snapshot's path, and try again after `RETRY_INTERVAL` seconds; `is_large` stays true until
   the file has been replaced.
5. If an append fails, call `Snapshot.append_failed()`. The file is now missing records and may end
   in a partial line. While `is_incomplete` is true, keep calling `Snapshot.append`, but do not
   write the returned lines. Steps 3 and 4 then repair the file by rewriting it.
6. Call `Snapshot.resume()` before you call the state machine's `rejoin` after a `leave`.

Source: serf/snapshot.go.
"""

from __future__ import annotations

from typing import Final, assert_never

from serfevents.records import (
    Address,
    Alive,
    Clock,
    Coordinate,
    EventClock,
    Leave,
    NotAlive,
    QueryClock,
    Record,
)
from serfevents.snapshots.lines import encode_record
from serfevents.snapshots.reader import Restored

# Serf's values: the minimum file size for compaction, and the estimated bytes per member.
SIZE_MIN: Final = 128 * 1024
BYTES_PER_MEMBER: Final = 128
GROWTH: Final = 2

# Serf's values in seconds: the flush interval, and the retry interval after a failed compaction.
FLUSH_INTERVAL: Final = 0.5
RETRY_INTERVAL: Final = 30.0


class Snapshot:
    r"""Tracks the content and size of one member's snapshot file, and encodes the lines to write.

    Args:
        restored: The file's content. The caller must already have truncated the file to
            `restored.end`.
        size_min: A file of at most this many bytes needs no compaction, except after a failed
            append. The value must not be negative.
        rejoin_after_leave: Whether the file keeps its list of alive members after this member
            leaves gracefully, so that this member rejoins them after a restart. Pass the same value
            to `SnapshotReader`.

    >>> snapshot = Snapshot()
    >>> snapshot.append(Alive("n1", ("127.0.0.1", 7946)))
    b'alive: n1 127.0.0.1:7946\n'
    >>> snapshot.append(Clock(7))
    b'clock: 7\n'
    >>> snapshot.compacted().splitlines()[1:]
    [b'clock: 7', b'event-clock: 0', b'query-clock: 0']
    """

    def __init__(
        self,
        restored: Restored | None = None,
        *,
        size_min: int = SIZE_MIN,
        rejoin_after_leave: bool = False,
    ) -> None:
        restored = Restored() if restored is None else restored
        recovered = restored.recovered
        self._size = restored.end
        self._size_min = size_min
        self._rejoin_after_leave = rejoin_after_leave
        self._alive: dict[str, Address] = {each.name: each.address for each in recovered.alive}
        self._ltimes: dict[type[Record], int] = {
            Clock: recovered.clock,
            EventClock: recovered.event_clock,
            QueryClock: recovered.query_clock,
        }
        # The file's size after the last compaction; 0 if there has been none.
        self._compacted_size = 0
        # False even if the file ends with a leave, because members are recorded again after a
        # restart.
        self._is_leaving = False
        self._is_incomplete = False
        self._unwritable = 0

    @property
    def size(self) -> int:
        """The file size in bytes, including all appended lines."""
        return self._size

    @property
    def size_max(self) -> int:
        """The file size in bytes above which the file should be compacted.

        Source: serf/snapshot.go snapshotMaxSize. Unlike in Serf, the limit is at least twice the
        file's size after the last compaction. Otherwise, if member names were hundreds of bytes
        long, every appended line could trigger a compaction.
        """
        estimate = len(self._alive) * BYTES_PER_MEMBER
        return max(self._size_min, GROWTH * estimate, GROWTH * self._compacted_size)

    @property
    def is_large(self) -> bool:
        """Whether the file needs rewriting, because it exceeds `size_max` or an append failed."""
        return self._is_incomplete or self._size > self.size_max

    @property
    def is_incomplete(self) -> bool:
        """Whether lines are missing from the snapshot file because an append failed.

        If so, the caller must not append more lines until the file has been rewritten.
        """
        return self._is_incomplete

    @property
    def unwritable(self) -> int:
        """The number of `Alive` and `NotAlive` records that `append` skipped as unencodable.

        For example, a record is unencodable if its name contains a line break, or if its address is
        not an IP address.
        """
        return self._unwritable

    def append(self, record: Record) -> bytes:
        """Return the line to append to the file for `record`, or `b""` if no line is needed.

        As in Serf, once a `Leave` has been appended, all later records except `Clock` records are
        skipped. Unless `rejoin_after_leave` is set, a `Leave` also clears the list of alive
        members, so that this member does not rejoin after a restart. A new `Alive` record that
        cannot be encoded as a line is omitted, and counted in `unwritable`. No exception is raised
        in that case, because the name and address came from a peer.

        Raises:
            ValueError: A Lamport time exceeds 64 bits.
        """
        if not self._is_news(record):
            return b""
        try:
            line = encode_record(record)
        except ValueError:
            if not isinstance(record, Alive | NotAlive):
                raise
            self._unwritable += 1
            return b""
        self._add(record)
        self._size += len(line)
        return line

    def resume(self) -> None:
        """End the effect of a `Leave` record, after which `append` accepts only `Clock` records.

        Call this method before the member rejoins the cluster.
        """
        self._is_leaving = False

    def compacted(self) -> bytes:
        """Return the content that the snapshot file has after compaction.

        The content lists the tracked members and the Lamport clocks. The call has no side effects,
        and takes O(members) time.

        If a `Leave` record was appended and `resume` has not been called since, the content also
        includes a `leave` line. (Serf's compaction drops that line.) The `leave` line precedes the
        clock lines, because code that replays the file may reset the clocks at the `leave` line.
        """
        records: list[Record] = [Alive(name, address) for name, address in self._alive.items()]
        if self._is_leaving:
            records.append(Leave())
        records += [
            Clock(self._ltimes[Clock]),
            EventClock(self._ltimes[EventClock]),
            QueryClock(self._ltimes[QueryClock]),
        ]
        return b"".join(map(encode_record, records))

    def append_failed(self) -> None:
        """Record that the caller failed to write lines from `append`, for example on a full disk.

        `is_incomplete` is then true until the file has been rewritten.
        """
        self._is_incomplete = True

    def replaced(self) -> None:
        """Record that the caller has replaced the file's content with the bytes from `compacted()`.

        The caller must not call `append` between its call to `compacted` and its call to this
        method.
        """
        self._is_incomplete = False
        self._size = self._compacted_size = len(self.compacted())

    def _is_news(self, record: Record) -> bool:
        """Return whether `record` changes the saved state, and must therefore be written."""
        if self._is_leaving and not isinstance(record, Clock):
            return False
        match record:
            case Alive(name, address):
                return self._alive.get(name) != address
            case NotAlive(name):
                return name in self._alive
            case Clock(ltime) | EventClock(ltime) | QueryClock(ltime):
                return ltime > self._ltimes[type(record)]
            case Leave() | Coordinate():
                return isinstance(record, Leave)
            case _:
                assert_never(record)

    def _add(self, record: Record) -> None:
        """Update the tracked members and clocks with a record that is written to the file."""
        match record:
            case Alive(name, address):
                self._alive[name] = address
            case NotAlive(name):
                del self._alive[name]
            case Clock(ltime) | EventClock(ltime) | QueryClock(ltime):
                self._ltimes[type(record)] = ltime
            case _:
                self._is_leaving = True
                if not self._rejoin_after_leave:
                    self._alive.clear()
