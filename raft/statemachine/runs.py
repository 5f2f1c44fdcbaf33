"""Finds runs of commands, whose bookkeeping a replica does once.

The commands of a run are adjacent in the log. They have consecutive serial numbers, and the same
session, acknowledgement and timestamp. Applying the first one validates all that they share.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count, groupby
from operator import itemgetter, sub
from typing import Final, NamedTuple

from raft.sessions.requests import OUTSTANDING_MAX, read_columns
from raft.statemachine.clock import STAMP, STAMP_SIZE
from raft.statemachine.state import REQUEST, REQUEST_OFFSET

#: Fewer commands are cheaper one by one.
RUN_MIN: Final = 4


class Run(NamedTuple):
    """The commands of a run after its first; `start` is the position of the second."""

    start: int
    session: int
    serials: range
    commands: Sequence[bytes]


def find_runs(entries: Sequence[bytes]) -> Iterator[Run]:
    """Yield runs in order. Those near an entry that is no command may be missed."""
    for start in range(0, len(entries), OUTSTANDING_MAX):
        yield from _runs_in(entries[start : start + OUTSTANDING_MAX], start)


def _runs_in(entries: Sequence[bytes], position: int) -> Iterator[Run]:
    kinds = set(map(itemgetter(slice(1)), entries))
    if kinds not in ({REQUEST}, {STAMP}):
        return
    offset = STAMP_SIZE if STAMP in kinds else 0
    columns = read_columns(map(itemgetter(slice(offset + REQUEST_OFFSET, None)), entries))
    if columns is None:
        return
    sessions, serials, acknowledged, commands = columns
    headers, end = map(itemgetter(slice(offset + 1)), entries), 0
    shared = zip(headers, sessions, acknowledged, map(sub, serials, count()), strict=True)
    for _, group in groupby(shared):
        first, end = end, end + len(list(group))
        if end - first >= RUN_MIN:
            following = range(serials[first] + 1, serials[end - 1] + 1)
            yield Run(position + first + 1, sessions[first], following, commands[first + 1 : end])
