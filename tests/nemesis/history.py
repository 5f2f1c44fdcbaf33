"""Client histories, with one line of JSON for each operation or observation."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import field, frozen

from kvstore.testing import Operation

#: Keys that all clients read, write, compare and watch. Few, so that calls meet.
REGISTERS = ("register/a", "register/b")


class Notes:
    """A client's notes, in a file that is read while it grows.

    All hosts are on one machine, so that one clock orders what they note.
    """

    def __init__(self, path: Path, client: str) -> None:
        self._file = path.open("a", buffering=1)
        self._client = client
        self._calls = 0

    def note(self, what: str, **details: Any) -> None:
        """Write a line."""
        line = {"at": time.monotonic(), "client": self._client, "what": what, **details}
        self._file.write(json.dumps(line) + "\n")

    def call(self, kind: str, **details: Any) -> int:
        """Note that a request begins; return its number."""
        self._calls += 1
        self.note("call", call=self._calls, kind=kind, **details)
        return self._calls


@frozen
class Note:
    """A line."""

    at: float
    client: str
    what: str
    details: dict[str, Any]


@frozen
class Change:
    """A change that a watch told."""

    revision: int
    key: str
    value: str | None


@frozen
class Held:
    """A time in which a client was sure to hold a lock, by what `is_held` said."""

    client: str
    fencing: int
    begin: float
    end: float


@frozen
class History:
    """What all clients saw.

    Attributes:
        registers: Reads, writes and comparisons, for `kvstore.testing.Registers`.
        added: Acknowledged additions to the list, and when they were.
        unsure: Additions that may have happened.
        final: The list in the end.
        held: Who held the lock, and when.
        watches: What each watch told.
        lost_watches: Which clients were told that they had missed changes.
        writes: When each write that was acknowledged began, and when its answer came.
        orders: The numbers of one session's writes, in the order in which they were applied.
        expired_leases: For each client that renewed its leases in time, how many expired.
    """

    registers: tuple[Operation, ...] = ()
    added: frozenset[str] = frozenset()
    unsure: frozenset[str] = frozenset()
    final: tuple[str, ...] = ()
    held: tuple[Held, ...] = ()
    watches: tuple[tuple[Change, ...], ...] = ()
    lost_watches: tuple[str, ...] = ()
    writes: tuple[tuple[float, float], ...] = field(default=(), repr=False)
    orders: tuple[tuple[int, ...], ...] = field(default=(), repr=False)
    expired_leases: tuple[int, ...] = ()


def read_notes(folder: Path) -> Iterator[Note]:
    """Return the notes of all clients; a last line that is cut off is left out."""
    for path in sorted(folder.glob("*.notes")):
        for text in path.read_text().splitlines(keepends=True):
            if text.endswith("\n"):
                line = json.loads(text)
                yield Note(line.pop("at"), line.pop("client"), line.pop("what"), line)
