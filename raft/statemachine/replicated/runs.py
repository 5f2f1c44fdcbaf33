"""Finds runs of commands, whose bookkeeping a replica does once.

The commands of a run are adjacent in the log. They have consecutive serial numbers, and the same
session, acknowledgement and timestamps. Applying the first one validates all that they share.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Final, NamedTuple

from raft.sessions.requests import OUTSTANDING_MAX, read_request, read_run
from raft.statemachine.replicated.clock import STAMP, STAMP_SIZE, unstamped
from raft.statemachine.replicated.state import REQUEST_OFFSET

#: Fewer commands are cheaper one by one.
RUN_MIN: Final = 4


class Run(NamedTuple):
    """The commands of a run after its first; `start` is the position of the second."""

    start: int
    session: int
    serials: range
    commands: Sequence[bytes]


def find_runs(entries: Sequence[bytes]) -> Iterator[Run]:
    """Yield runs in order. The search skips the places where it is unlikely to pay."""
    end = 0
    offset = REQUEST_OFFSET + (STAMP_SIZE if entries[-1][:1] == STAMP else 0)
    for header, group in groupby([entry[:offset] for entry in entries]):
        start, end = end, end + len(list(group))
        if end - start < RUN_MIN or len(unstamped(header)) != REQUEST_OFFSET:
            continue
        with suppress(ValueError):
            while (
                end - start >= RUN_MIN
                and type(first := read_request(entries[start][offset:])) is tuple
            ):
                start += 1
                following = entries[start : min(end, start + OUTSTANDING_MAX)]
                if not (commands := read_run(following, offset, first)):
                    break  # Remote clients have a session each, so further attempts would fail.
                serial = first[1] + 1
                yield Run(start, first[0], range(serial, serial + len(commands)), commands)
                start += len(commands)
