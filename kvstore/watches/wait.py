"""The state of one blocking query: its read command, and whether the result may have changed.

Source: Consul agent/blockingquery.
"""

from __future__ import annotations

from typing import TypeAlias

import attrs

from kvstore.acl.credentials import Actor
from kvstore.change import REVISION, Change
from kvstore.commands import Count, Get, Keys, Range
from kvstore.watches.values import WatchSpec

Query: TypeAlias = Get | Range | Count | Keys


@attrs.define(eq=False)
class Wait:
    """One blocking query.

    Attributes:
        index: The query completes when a selected key changes at a revision greater than this
            index.
        is_ready: Whether the query's result can be polled, for example because a selected key
            changed or the timeout expired.
        is_reset: Whether `Watches.reset` replaced the store while the query was waiting.
        pending: Always empty. The attribute exists so that `Watches` can treat a `Wait` like a
            `WatchCursor`.
        room: The free capacity of `pending`. Always 0, so that `Watches` calls `notify` for every
            change instead of appending the change to `pending`.
    """

    id: int
    query: Query
    spec: WatchSpec
    index: int
    actor: Actor
    is_ready: bool = False
    timed_out: bool = False
    is_reset: bool = False
    pending: list[Change] = attrs.field(factory=list)
    room: int = 0

    def notify(self, _sequence: int, change: Change) -> bool:
        """Handle a change to a selected key; return whether the query can stop waiting."""
        self.is_ready = self.is_ready or change[REVISION] > self.index
        return self.is_ready


def selected_by(query: Query) -> WatchSpec:
    match query:
        case Get(key=key):
            return WatchSpec(key=key)
        case (
            Range(prefix=prefix, start=start, end=end) | Count(prefix=prefix, start=start, end=end)
        ):
            return WatchSpec(prefix=prefix, start=start, end=end)
        case Keys(prefix=prefix):
            return WatchSpec(prefix=prefix)
    raise TypeError(
        f"cannot wait for {type(query).__name__}: expected a read command, such as Get or Range"
    )
