"""What the story of a simulation says, and who holds what by it."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

#: What the story says of a process, beside what it prints.
STARTS: Final = "starts"
STOPS: Final = "stands still"
GOES_ON: Final = "goes on"
ENDS: Final = "is killed"
FAILS: Final = "ends with"
PRINTS: Final = "prints "
REPORTS: Final = "reports "

#: Seconds that a process gets to notice that it has lost a lock while it stood still.
NOTICE: Final = 0.1


def named(match: re.Match[str]) -> str:
    """Return what a pattern finds: its first group, or all."""
    return match[0] if not match.re.groups or match[1] is None else match[1]


class Holders:
    """Who holds what, from when to when, without the times in which it stands still."""

    def __init__(self, begins: str, ends: str) -> None:
        self._begins, self._ends = re.compile(begins), re.compile(ends)
        self.spans: dict[str, list[tuple[str, float, float]]] = {}
        self._held: dict[str, dict[str, float]] = {}  # what each host holds, and since when
        self._stopped: set[str] = set()

    def hear(self, at: float, host: str, event: str) -> None:
        """Note an event of the story."""
        held = self._held.setdefault(host, {})
        if event.startswith(PRINTS):
            self._read(at, host, event.removeprefix(PRINTS))
        elif event == STOPS:
            self.close(at, host, held)
            self._stopped.add(host)
        elif event == GOES_ON:
            self._stopped.discard(host)
            held.update(dict.fromkeys(held, at + NOTICE))
        elif event == ENDS or event.startswith(FAILS):
            self.close(at, host, held)
            self._stopped.discard(host)
            held.clear()

    def _read(self, at: float, host: str, line: str) -> None:
        held = self._held[host]
        if match := self._ends.search(line):
            over = [named(match)] if match.re.groups else list(held)
            self.close(at, host, over)
            for what in over:
                held.pop(what, None)
        elif match := self._begins.search(line):
            held.setdefault(named(match), at + NOTICE)

    def close(self, at: float, host: str, over: Iterable[str]) -> None:
        """Note that a host holds some things no more, or stands still."""
        for what in over:
            since = self._held[host].get(what, at)
            if since < at and host not in self._stopped:
                self.spans.setdefault(what, []).append((host, since, at))

    def are_named(self) -> bool:
        """Return whether all that is held has the name of its holder."""
        return all(
            re.search(rf"\b{re.escape(host)}\b", what)
            for what, of in self.spans.items()
            for host, _, _ in of
        )

    def end(self, now: float) -> None:
        """Note that the story is over."""
        for host, held in self._held.items():
            self.close(now, host, held)


class Threads:
    """Threads and tasks of one process that hold the same thing.

    Only who says both that it begins and that it ends counts: others may tell of their process.

    Attributes:
        both: The host, what two of it held, and from when to when.
    """

    def __init__(self, begins: str, ends: str, notice: float) -> None:
        self._begins, self._ends, self._notice = re.compile(begins), re.compile(ends), notice
        # Each moment is one of the time in which the process has not stood still, and the real one.
        self._since: dict[tuple[str, str], dict[int, tuple[float, float]]] = {}
        self._last: dict[tuple[str, str], dict[int, tuple[tuple[float, float], ...]]] = {}
        self._stopped: dict[str, float] = {}
        self._slept: dict[str, float] = {}
        self.both: list[tuple[str, str, float, float]] = []

    def hear(self, at: float, host: str, event: str, speaker: int | None) -> None:
        """Note an event of the story."""
        if event == STOPS:
            self._stopped.setdefault(host, at)
        elif event == GOES_ON:
            self._slept[host] = self._slept.get(host, 0.0) + at - self._stopped.pop(host, at)
        elif event == ENDS or event.startswith(FAILS):
            self._stopped.pop(host, None)
        if speaker is None:
            return
        now = at - self._slept.get(host, 0.0), at
        line = event.removeprefix(PRINTS)
        if match := self._ends.search(line):
            if match.re.groups:
                self._end(now, (host, named(match)), speaker)
        elif (match := self._begins.search(line)) and match.re.groups:
            self._since.setdefault((host, named(match)), {}).setdefault(speaker, now)

    def _end(self, now: tuple[float, float], held: tuple[str, str], speaker: int) -> None:
        since = self._since.get(held, {}).pop(speaker, None)
        if since is None:
            return
        last = self._last.setdefault(held, {})
        for start, end in last.values():
            first = max(start, since)
            if first[0] + self._notice < end[0]:
                self.both.append((*held, first[1], end[1]))
        last[speaker] = since, now
