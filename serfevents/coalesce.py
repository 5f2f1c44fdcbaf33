"""Coalesce member changes and user events that occur in quick succession.

If coalescing is enabled, this module buffers member changes and user events during a time window. A
user event is buffered only if its sender allowed coalescing. When the window closes, the module
reports only the newest change of each member. For each user event name, the module reports only the
events with the highest Lamport time.

The window closes when nothing has arrived for `Config.quiescent_period`, or when
`Config.coalesce_period` has passed since the window opened. For user events, the settings are
`Config.user_quiescent_period` and `Config.user_coalesce_period`.

Source: serf/coalesce.go, coalesce_member.go, coalesce_user.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from serfevents.core import Core
from serfevents.members import Member
from serfevents.outputs import Change, MembersChanged
from serfevents.timers import Timer
from serfevents.wire.messages import UserEvent


class Window:
    """A timer that calls `flush` at the end of a time window in which events are coalesced.

    The window closes `period` seconds after it opened, or earlier if nothing arrives for
    `quiescent` seconds.
    """

    __slots__ = ("_closes", "_core", "_flush", "_last", "_period", "_quiescent", "_timer")

    def __init__(
        self, core: Core, period: float, quiescent: float, flush: Callable[[], None]
    ) -> None:
        self._core = core
        self._period = period
        self._quiescent = quiescent
        self._flush = flush
        self._timer: Timer | None = None
        self._closes = self._last = 0.0

    def extend(self) -> None:
        """Record that a member change or user event arrived; open a window if none is open."""
        now = self._core.now
        self._last = now
        if self._timer is None:
            self._closes = now + self._period
            self._arm()

    def close(self) -> None:
        """Close the coalescing window and cancel its timer, without calling `flush`."""
        self._core.timers.cancel(self._timer)
        self._timer = None

    def _arm(self) -> None:
        at = min(self._closes, self._last + self._quiescent)
        self._timer = self._core.timers.arm(at, self._expire)

    def _expire(self, _: object) -> None:
        if min(self._closes, self._last + self._quiescent) > self._core.now:
            self._arm()
            return
        self._timer = None
        self._flush()


class MemberChanges:
    """Coalesces member changes by keeping only the newest change of each member.

    An update does not replace another kind of change. A change that repeats the last reported kind,
    such as a second join, is dropped, or becomes an update if a live member's record has changed.

    Deviation: in Serf, an update replaces a join.
    """

    __slots__ = ("_gathered", "_reported")

    def __init__(self) -> None:
        self._gathered: dict[str, tuple[Change, Member]] = {}
        # The last reported change of each member. An entry is removed when the member is reaped.
        # The record is None if it has changed since without an event.
        self._reported: dict[str, tuple[Change, Member | None]] = {}

    def __len__(self) -> int:
        return len(self._gathered)

    def add(self, change: Change, member: Member) -> None:
        """Buffer a change of `member`."""
        if change is Change.UPDATE and member.name in self._gathered:
            change = self._gathered[member.name][0]
        self._gathered[member.name] = change, member

    def outdate(self, member: Member) -> None:
        """Note a change that has no event of its own, so that undoing it is not dropped."""
        if (name := member.name) in self._gathered:
            self._gathered[name] = self._gathered[name][0], member
        if name in self._reported:
            self._reported[name] = self._reported[name][0], None

    def flush(self) -> list[MembersChanged]:
        """Return the events to report, one for each kind of change, and clear the buffer."""
        groups: dict[Change, list[Member]] = {}
        for name, (change, member) in self._gathered.items():
            last, record = self._reported.pop(name, (None, None))
            if change is not Change.REAP:
                self._reported[name] = change, member
            if change is not last or change is Change.UPDATE:
                groups.setdefault(change, []).append(member)
            elif change is Change.JOIN and member != record:
                groups.setdefault(Change.UPDATE, []).append(member)
        self._gathered.clear()
        return [MembersChanged(change, tuple(members)) for change, members in groups.items()]


class NewestEvents:
    """Coalesces user events: keeps the events with the newest Lamport time for each name."""

    __slots__ = ("_count", "_newest")

    def __init__(self) -> None:
        self._newest: dict[str, list[UserEvent]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, event: UserEvent) -> None:
        """Buffer `event`, unless a buffered event of the same name has a newer Lamport time."""
        events = self._newest.get(event.name)
        if events is None or events[0].ltime < event.ltime:
            self._count += 1 - len(events or ())
            self._newest[event.name] = [event]
        elif events[0].ltime == event.ltime:
            events.append(event)
            self._count += 1

    def flush(self) -> Iterable[UserEvent]:
        """Return the buffered events, and clear the buffer.

        The events are grouped by name. The groups are in the order in which each name first
        arrived.
        """
        newest, self._newest, self._count = self._newest, {}, 0
        return [event for events in newest.values() for event in events]
