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
    """A client's history, in a file that may be read while it grows.

    All test hosts share one system clock, so their timestamps are comparable.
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
        """Record the start of a request, and return the request's number."""
        self._calls += 1
        self.note("call", call=self._calls, kind=kind, **details)
        return self._calls


@frozen
class Note:
    """One line of a history."""

    at: float
    client: str
    what: str
    details: dict[str, Any]


@frozen
class Change:
    """A change that a watch delivered."""

    revision: int
    key: str
    value: str | None


@frozen
class Held:
    """An interval during which `is_held` reported that a client held the lock."""

    client: str
    fencing: int
    begin: float
    end: float


@frozen
class History:
    """The combined observations of all clients.

    Attributes:

        registers: Reads, writes and compare-and-sets, for `kvstore.testing.Registers`.
        added: Acknowledged additions to the list, with their times.
        unsure: Additions whose outcome is unknown.
        repeated: Additions that were refused, because an earlier attempt had been applied.
        final: The final contents of the list.
        held: The locks' holders and their intervals.
        watches: The changes that each watch delivered.
        lost_watches: The clients that were notified that they had missed changes.
        writes: The start and response times of each acknowledged write.
        orders: The numbers of one session's writes, in the order in which they were applied.
        expired_leases: For each client that renewed its leases in time, how many expired.
    """

    registers: tuple[Operation, ...] = ()
    added: frozenset[str] = frozenset()
    unsure: frozenset[str] = frozenset()
    repeated: frozenset[str] = frozenset()
    final: tuple[str, ...] = ()
    held: tuple[Held, ...] = ()
    watches: tuple[tuple[Change, ...], ...] = ()
    lost_watches: tuple[str, ...] = ()
    writes: tuple[tuple[float, float], ...] = field(default=(), repr=False)
    orders: tuple[tuple[int, ...], ...] = field(default=(), repr=False)
    expired_leases: tuple[int, ...] = ()


def read_notes(folder: Path) -> Iterator[Note]:
    """Yield the records of all clients, skipping any truncated last line."""
    for path in sorted(folder.glob("*.notes")):
        for text in path.read_text().splitlines(keepends=True):
            if text.endswith("\n"):
                line = json.loads(text)
                yield Note(line.pop("at"), line.pop("client"), line.pop("what"), line)
