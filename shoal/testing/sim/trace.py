"""The trace of a simulation: a list of typed events, used by checks and failure reports."""

from __future__ import annotations

from bisect import bisect_right
from enum import Enum

from attrs import define


class Kind(Enum):
    """The type of an event. Each enum value is the format string for `Event.text`."""

    START = "starts"
    KILL = "is killed"
    EXIT = "has ended"
    ERROR = "ends with {}"
    PAUSE = "is paused"
    RESUME = "resumes"
    STDOUT = "prints {}"
    STDERR = "reports {}"
    HIT = "is hit by a fault {}"
    CALL = "{!s}"  # a `Call` supplies its verb; "{}" would make this an alias of `NOTE`
    NOTE = "{}"


#: The event types after which a process no longer exists.
ENDINGS = frozenset({Kind.KILL, Kind.EXIT, Kind.ERROR})

#: The value of `Event.host` for the announcement of a fault.
FAULT = "fault:"


@define(eq=False)
class Event:
    """One event of a simulation.

    Attributes:
        at: Virtual seconds since the start.
        host: The host's name, or the constant `FAULT` if the event announces an injected fault.
        kind: The type of the event.
        detail: The event's data, such as a printed line, an error or a `Call`. The property `text`
            returns `kind.value.format(detail)`.
        speaker: For a line of output, a number that identifies the thread or task that wrote it.
    """

    at: float
    host: str
    kind: Kind
    detail: object = ""
    speaker: int | None = None

    @property
    def text(self) -> str:
        """The description of the event, without its time and host."""
        return self.kind.value.format(self.detail)


class Trace:
    """All events of a simulation, in order of time.

    Attributes:
        events: The events.
        story: The events as `(time, host, text)` tuples, except for the programs' calls to Shoal's
            API.
        printed: The lines that the programs wrote to standard output.
        marked: The events that the failure report highlights as relevant to the failure.
        errors: The calls that created a Shoal error on a program's own thread. These calls are not
            in `events`, because Shoal also creates errors that never reach the program.
    """

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.story: list[tuple[float, str, str]] = []
        self.printed: list[str] = []
        self.marked: list[Event] = []
        self.errors: list[Event] = []

    def add(self, event: Event) -> Event:
        """Record an event, whose time may be in the past, and return it."""
        events = self.events
        if events and event.at < events[-1].at:
            events.insert(bisect_right(events, event.at, key=lambda each: each.at), event)
        else:
            events.append(event)
        if event.kind is not Kind.CALL:
            position = bisect_right(self.story, event.at, key=lambda each: each[0])
            self.story.insert(position, (event.at, event.host, event.text))
        if event.kind is Kind.STDOUT:
            self.printed.append(str(event.detail))
        return event

    def of(self, *kinds: Kind) -> list[Event]:
        return [event for event in self.events if event.kind in kinds]
