"""The Serf events that handlers and RPC clients receive, and the filters for them.

Source: serf's cmd/serf/command/agent/event_handler.go.
"""

from __future__ import annotations

from typing import TypeAlias

from attrs import frozen

from serfevents import Change, MembersChanged, QueryReceived, UserEventReceived

Happening: TypeAlias = MembersChanged | UserEventReceived | QueryReceived

KINDS = (*(change.value for change in Change), "user", "query")


def kind_of(happening: Happening) -> str:
    match happening:
        case MembersChanged(change):
            return change.value
        case UserEventReceived():
            return "user"
        case QueryReceived():
            return "query"


def title(happening: Happening) -> str:
    """Return the description that Serf's log uses for an event, such as `query: uptime`."""
    match happening:
        case MembersChanged(change):
            return change.value
        case UserEventReceived(name=name):
            return f"user-event: {name}"
        case QueryReceived(name=name):
            return f"query: {name}"


@frozen
class Filter:
    """A filter for events.

    Attributes:
        kind: One of `KINDS`, or `*` to match every kind.
        name: The name of the user event or query to match; an empty string matches every name.
    """

    kind: str
    name: str = ""

    def admits(self, happening: Happening) -> bool:
        """Return whether an event passes the filter."""
        if self.kind == "*":
            return True
        if self.kind != kind_of(happening):
            return False
        return not self.name or self.name == getattr(happening, "name", "")


def parse_filters(text: str) -> tuple[Filter, ...]:
    """Parse filters such as `member-join,user:deploy`; an empty string matches all events.

    Raises:
        ValueError: The kind of event is unknown.
    """
    found = []
    for word in (text or "*").split(","):
        kind, name = word, ""
        if word.startswith(("user:", "query:")):
            kind, _, name = word.partition(":")
        if kind != "*" and kind not in KINDS:
            raise ValueError(f"unknown event type {word!r}")
        found.append(Filter(kind, name))
    return tuple(found)
