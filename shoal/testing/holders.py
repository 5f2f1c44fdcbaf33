"""Infers from printed output when each simulated process holds a resource, such as a lock."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from attrs import frozen

from shoal.testing.sim.trace import ENDINGS, Event, Kind

#: The time in seconds, after a process acquires a resource or resumes from a pause, during which
#: the process does not count as a holder. A resumed process needs this time to notice a lost lock.
NOTICE: Final = 0.1


def named(match: re.Match[str]) -> str:
    """Return the first group of a regular expression match, or else the whole matched text."""
    return match[0] if not match.re.groups or match[1] is None else match[1]


@frozen
class Span:
    """A period in which a simulated process holds a resource, such as a lock.

    The period is inferred from the lines that the process prints.
    """

    what: str
    since: float
    until: float
    line: Event

    @property
    def host(self) -> str:
        """The name of the host whose process holds the resource."""
        return self.line.host


class Holders:
    """The periods in which each process holds a resource, such as a lock.

    The periods are derived from the lines that the processes print.

    A period starts `NOTICE` seconds after the process prints a line that matches the regular
    expression `begins`. The period ends at a line that matches `ends`, or when the process ends. A
    pause of the process also ends the period, and a new period starts `NOTICE` seconds after the
    process resumes. The delay gives a resumed process time to notice a lost lock.
    """

    def __init__(self, begins: str, ends: str, events: Iterable[Event], now: float) -> None:
        self._begins, self._ends = re.compile(begins), re.compile(ends)
        self.spans: list[Span] = []
        self._held: dict[str, dict[str, tuple[float, Event]]] = {}
        self._paused: set[str] = set()
        for event in events:
            self._handle(event)
        for host, held in self._held.items():
            self._close(now, host, held)

    def _handle(self, event: Event) -> None:
        at, host = event.at, event.host
        held = self._held.setdefault(host, {})
        if event.kind is Kind.STDOUT:
            if match := self._ends.search(str(event.detail)):
                released = [named(match)] if match.re.groups else list(held)
                self._close(at, host, released)
                for what in released:
                    held.pop(what, None)
            elif match := self._begins.search(str(event.detail)):
                held.setdefault(named(match), (at + NOTICE, event))
        elif event.kind is Kind.PAUSE:
            self._close(at, host, held)
            self._paused.add(host)
        elif event.kind is Kind.RESUME:
            self._paused.discard(host)
            held.update({what: (at + NOTICE, line) for what, (_, line) in held.items()})
        elif event.kind in ENDINGS:
            self._close(at, host, held)
            self._paused.discard(host)
            held.clear()

    def _close(self, at: float, host: str, released: Iterable[str]) -> None:
        for what in released:
            if what in self._held[host] and host not in self._paused:
                since, line = self._held[host][what]
                if since < at:
                    self.spans.append(Span(what, since, at, line))

    def are_named(self) -> bool:
        """Return whether every resource's name contains the name of the host that holds it.

        The resource names come from the lines that the programs print. If the result is True, the
        pattern probably captures the holder's name instead of the resource's name.
        """
        return all(re.search(rf"\b{re.escape(span.host)}\b", span.what) for span in self.spans)


def overlap_within_process(  # noqa: C901 - one pass over the trace
    begins: str, ends: str, events: Iterable[Event], notice: float
) -> tuple[Span, Span] | None:
    """Find two threads or tasks of one process that hold the same resource at the same time.

    A holding period starts with a printed line that matches the regular expression `begins`, and
    ends with a line that matches `ends`. In each expression, the first capture group matches the
    resource's name. If either expression has no group, the result is None. Return two periods that
    overlap by more than `notice` seconds, or None if no such pair is found.

    A period is checked only if the same thread or task prints both lines. Other periods are
    skipped, because the resource may then belong to the whole process instead of one thread.
    """
    begin, end = re.compile(begins), re.compile(ends)
    if not (begin.groups and end.groups):
        return None
    # These times exclude the pauses of the process.
    begun: dict[tuple[str, str, int], tuple[float, Event]] = {}
    last: dict[tuple[str, str], dict[int, tuple[float, float, Span]]] = {}
    paused: dict[str, float] = {}
    lost: dict[str, float] = {}
    for event in events:
        host = event.host
        if event.kind is Kind.PAUSE:
            paused.setdefault(host, event.at)
        elif event.kind is Kind.RESUME:
            lost[host] = lost.get(host, 0.0) + event.at - paused.pop(host, event.at)
        elif event.kind in ENDINGS:
            paused.pop(host, None)
        if event.kind is not Kind.STDOUT or event.speaker is None:
            continue
        now = event.at - lost.get(host, 0.0)
        if match := end.search(str(event.detail)):
            if (found := begun.pop((host, named(match), event.speaker), None)) is not None:
                since, line = found
                span = Span(named(match), line.at, event.at, line)
                others = last.setdefault((host, span.what), {})
                for start, stop, other in others.values():
                    if max(start, since) + notice < stop:
                        return other, span
                others[event.speaker] = since, now, span
        elif match := begin.search(str(event.detail)):
            begun.setdefault((host, named(match), event.speaker), (now, event))
    return None
