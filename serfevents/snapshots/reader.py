"""Parse a snapshot file incrementally, skipping malformed lines.

The reader recovers the state by applying the lines in file order, and reports the skipped lines.
The reader does no file I/O: the caller reads the file and passes in the bytes. The reader never
raises for malformed content, and `LINE_MAX` and `MEMBERS_MAX` bound its memory use.

If a crash left an incomplete last line, the reader ignores everything after the last line break.
Truncate the file at `Restored.end` before appending. A damaged line in the middle is skipped, as in
Serf. All damaged lines are counted, and the first `DAMAGES_MAX` are reported individually.

Source: serf/snapshot.go replay.
"""

from __future__ import annotations

from typing import Final, assert_never

from attrs import field, frozen

from serfevents.errors import DecodeError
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
    Recovered,
)
from serfevents.snapshots.lines import LINE_MAX, decode_line

# The maximum number of members read from one file; that many members take about 30 MB. Further
# members are skipped and reported.
MEMBERS_MAX: Final = 100_000

# Maximum number of damaged lines reported individually, and the maximum number of bytes quoted from
# each line.
DAMAGES_MAX: Final = 32
EXCERPT_MAX: Final = 64


@frozen
class Damage:
    """A line of the snapshot file that the reader skipped, and the reason.

    Attributes:
        line: The line number, starting at 1.
        offset: The byte offset of the line, starting at 0.
        reason: `torn` (the last line has no line break), `too-long`, `address` (an invalid
            address), `number` (an invalid Lamport time), `unknown` (an unknown record type), or
            `too-many-members`.
        excerpt: The beginning of the line, at most `EXCERPT_MAX` bytes.
    """

    line: int
    offset: int
    reason: str
    excerpt: bytes


@frozen
class Restored:
    """The content of a snapshot file.

    Attributes:
        recovered: The alive members and Lamport clocks to pass to `SerfEvents(recovered=)`.
        left: Whether the file has a `leave` line (a graceful leave) with no `alive` line after it.
        lines: The number of complete lines.
        end: The byte offset after the last complete line. Truncate the file to this size before
            appending.
        size: The number of bytes read.
        damages: The first `DAMAGES_MAX` lines that the reader skipped as damaged, in file order.
        damage_count: The total number of skipped lines.
    """

    recovered: Recovered = field(factory=Recovered)
    left: bool = False
    lines: int = 0
    end: int = 0
    size: int = 0
    damages: tuple[Damage, ...] = ()
    damage_count: int = 0


class SnapshotReader:
    r"""Parses one snapshot file: pass the file's bytes to `receive`, then call `restored`.

    Args:
        rejoin_after_leave: Determines the effect of a `leave` line, which records that the local
            member left the cluster. If False, the line discards the members and Lamport clocks of
            all earlier lines. If True, that data is kept.

    >>> reader = SnapshotReader()
    >>> reader.receive(b"alive: n1 127.0.0.1:79")
    >>> reader.receive(b"46\nclock: 5\nclock: 1")
    >>> restored = reader.restored()
    >>> restored.recovered.alive, restored.recovered.clock
    ((Alive(name='n1', address=('127.0.0.1', 7946)),), 5)
    >>> restored.damages
    (Damage(line=3, offset=34, reason='torn', excerpt=b'clock: 1'),)
    """

    def __init__(self, *, rejoin_after_leave: bool = False) -> None:
        self._rejoin_after_leave = rejoin_after_leave
        self._alive: dict[str, Address] = {}
        self._ltimes: dict[type[Record], int] = dict.fromkeys((Clock, EventClock, QueryClock), 0)
        self._left = False
        self._lines = self._end = 0
        self._damages: list[Damage] = []
        self._damage_count = 0
        # The incomplete current line. Invariant: at most LINE_MAX + 1 of its bytes are buffered.
        self._held = bytearray()
        self._held_size = 0

    def restored(self) -> Restored:
        """Return the state parsed so far, as if the snapshot file ended at this point.

        The call has no side effects and costs O(members).
        """
        damages, count = tuple(self._damages), self._damage_count
        if self._held_size:
            damages = (*damages, self._damage("torn", bytes(self._held)))[:DAMAGES_MAX]
            count += 1
        alive = tuple(Alive(name, address) for name, address in self._alive.items())
        return Restored(
            recovered=Recovered(alive, *self._ltimes.values()),
            left=self._left,
            lines=self._lines,
            end=self._end,
            size=self._end + self._held_size,
            damages=damages,
            damage_count=count,
        )

    def receive(self, data: bytes) -> None:
        """Parse `data`, the next chunk of the file, which may end in the middle of a line."""
        start = 0
        while (end := data.find(b"\n", start)) >= 0:
            if self._held_size or end - start > LINE_MAX:
                self._hold(data, start, end)
                self._read_line(bytes(self._held), self._held_size)
                self._held.clear()
                self._held_size = 0
            else:
                self._read_line(bytes(data[start:end]), end - start)
            start = end + 1
        self._hold(data, start, len(data))

    def _hold(self, data: bytes, start: int, end: int) -> None:
        """Append `data[start:end]` to the buffer that holds the current, incomplete line.

        The buffer keeps at most `LINE_MAX + 1` bytes. Further bytes are counted but not stored.
        """
        room = LINE_MAX + 1 - len(self._held)
        self._held += data[start : min(end, start + room)]
        self._held_size += end - start

    def _read_line(self, line: bytes, size: int) -> None:
        """Apply a line, or record it as damaged. `line` may be truncated; `size` is its length."""
        try:
            record = decode_line(line)
        except DecodeError as refused:
            self._drop(refused.reason, line)
        else:
            if record is not None and not self._add(record):
                self._drop("too-many-members", line)
        self._lines += 1
        self._end += size + 1

    def _add(self, record: Record) -> bool:
        """Apply a record to the recovered state; return False if it exceeds `MEMBERS_MAX`."""
        match record:
            case Alive(name, address):
                if name not in self._alive and len(self._alive) >= MEMBERS_MAX:
                    return False
                self._alive[name] = address
                self._left = False
            case NotAlive(name):
                self._alive.pop(name, None)
            case Clock(ltime) | EventClock(ltime) | QueryClock(ltime):
                self._ltimes[type(record)] = ltime
            case Leave():
                self._leave()
            case Coordinate():
                pass
            case _:
                assert_never(record)
        return True

    def _leave(self) -> None:
        self._left = True
        if not self._rejoin_after_leave:
            self._alive.clear()
            self._ltimes = dict.fromkeys(self._ltimes, 0)

    def _drop(self, reason: str, line: bytes) -> None:
        self._damage_count += 1
        if len(self._damages) < DAMAGES_MAX:
            self._damages.append(self._damage(reason, line))

    def _damage(self, reason: str, line: bytes) -> Damage:
        return Damage(self._lines + 1, self._end, reason, line[:EXCERPT_MAX])
