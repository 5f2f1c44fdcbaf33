"""Builds the `Event` of a change once, however many watches report it."""

from __future__ import annotations

from typing import Final

from kvstore.change import Change, Event, make_event
from kvstore.watches.values import WatchSpec

#: Maximum number of cached events for one combination of options. A full cache is cleared.
EVENTS_MAX: Final = 16_384


class _Cache:
    """The events for one combination of `WatchSpec.previous` and `WatchSpec.keys_only`."""

    __slots__ = ("by_change", "changes", "events")

    def __init__(self) -> None:
        self.by_change: dict[Change, Event] = {}
        # The last batch.
        self.changes: list[Change] = []
        self.events: tuple[Event, ...] = ()


class SharedEvents:
    """A cache of events, which are immutable. It refers to old values, so clear it regularly."""

    def __init__(self) -> None:
        self._caches: dict[tuple[bool, bool], _Cache] = {}

    def clear(self) -> None:
        self._caches.clear()

    def of(self, changes: list[Change], spec: WatchSpec) -> tuple[Event, ...]:
        """Return the events of `changes`, which the caller must not modify afterwards."""
        previous, keys_only = options = spec.previous, spec.keys_only
        cache = self._caches.get(options)
        if cache is None:
            # A single watch is not worth hashing its changes.
            cache = self._caches[options] = _Cache()
            events = [make_event(each, previous=previous, keys_only=keys_only) for each in changes]
        elif changes == cache.changes:
            return cache.events
        else:
            known, events = cache.by_change, []
            if len(known) >= EVENTS_MAX:
                known.clear()
            for change in changes:
                event = known.get(change)
                if event is None:
                    event = make_event(change, previous=previous, keys_only=keys_only)
                    known[change] = event
                events.append(event)
        cache.changes, cache.events = changes, tuple(events)
        return cache.events
