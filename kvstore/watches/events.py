"""Builds the `Event` of a change once, however many watches report it."""

from __future__ import annotations

from typing import Final, TypeAlias

from kvstore.change import REVISION, Change, Event, make_event
from kvstore.watches.values import WatchSpec

#: Maximum number of cached events for one combination of options. A full cache is cleared.
EVENTS_MAX: Final = 16_384


#: `WatchSpec.previous` and `WatchSpec.keys_only`.
_Options: TypeAlias = tuple[bool, bool]


class SharedEvents:
    """A cache of events, which are immutable. It refers to old values, so clear it regularly."""

    def __init__(self) -> None:
        self._known: dict[_Options, dict[Change, Event]] = {}
        self._last_batch: dict[_Options, tuple[list[Change], tuple[Event, ...]]] = {}

    def clear(self) -> None:
        self._known.clear()
        self._last_batch.clear()

    def of(self, changes: list[Change], spec: WatchSpec) -> tuple[Event, ...]:
        """Return the events of `changes`, which the caller must not modify afterwards."""
        previous, keys_only = options = spec.previous, spec.keys_only
        last = self._last_batch.get(options)
        if last is not None and changes == last[0]:
            return last[1]
        if last is None or len(changes) == 1 or changes[0][REVISION] > last[0][-1][REVISION]:
            # Hashing would be wasted on a single watch, whose batches follow each other.
            events = [make_event(each, previous=previous, keys_only=keys_only) for each in changes]
        else:
            known, events = self._known.setdefault(options, {}), []
            if len(known) >= EVENTS_MAX:
                known.clear()
            for change in changes:
                event = known.get(change)
                if event is None:
                    event = make_event(change, previous=previous, keys_only=keys_only)
                    known[change] = event
                events.append(event)
        last = self._last_batch[options] = changes, tuple(events)
        return last[1]
