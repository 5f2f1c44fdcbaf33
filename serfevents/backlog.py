"""Flow control for the user events or queries that are still being gossiped.

A member recognises duplicates only within a window of the newest Lamport times, and drops every
older message. Each new message advances that window, so the first messages of a large burst could
already be too old when they reach a member. `Backlog` records the Lamport times of the messages
that are still being gossiped. `SerfEvents` can then raise `QueueFull` if the application's next
event or query would move the window past one of those messages.

Deviation: Serf accepts such a burst, and can lose part of it.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import define, field


@define
class _Slot:
    """Tracks the gossiping of all user events, or all queries, with the same Lamport time.

    Attributes:
        queued: The `Broadcast.number` of each message that this member is still gossiping.
        settled_at: The time, in seconds on the caller's clock, by which other members are expected
            to have finished forwarding the messages.
    """

    ltime: int
    queued: dict[int, None] = field(factory=dict)
    settled_at: float = float("-inf")


class Backlog:
    """Tracks the messages that are queued for gossip or may still be in flight.

    One instance tracks either user events or queries.

    Args:
        window: The size of the duplicate-detection window. A member detects duplicates only among
            the messages of the latest `window` Lamport times.

    Attributes:
        expired: The numbers of the queued broadcasts that are known to be too old for this
            member's duplicate-detection window.
    """

    __slots__ = ("_slots", "_window", "expired")

    def __init__(self, window: int) -> None:
        self._window = window
        self._slots: dict[int, _Slot] = {}
        self.expired: dict[int, None] = {}

    def __iter__(self) -> Iterator[int]:
        """Yield the number of each queued broadcast."""
        yield from self.expired
        for slot in self._slots.values():
            yield from slot.queued

    def add(self, number: int, ltime: int) -> None:
        """Record that the broadcast `number`, which has the Lamport time `ltime`, is queued.

        `ltime` must be recent enough to be within the duplicate-detection window.
        """
        self._slot(ltime).queued[number] = None

    def remove(self, number: int, ltime: int, settled_at: float) -> None:
        """Record that the broadcast `number` is no longer in this member's gossip queue.

        Other members are expected to forward the message until the time `settled_at`.
        """
        slot = self._slots[ltime % self._window]
        if number in self.expired:
            del self.expired[number]
        else:
            del slot.queued[number]
            slot.settled_at = settled_at

    def seen(self, ltime: int, settled_at: float) -> None:
        """Record that a peer is still gossiping a message with Lamport time `ltime`."""
        self._slot(ltime).settled_at = settled_at

    def has_room(self, ltime: int, now: float) -> bool:
        """Return whether a new message with Lamport time `ltime` may be sent.

        Receivers detect duplicates only within a window of the newest Lamport times, and drop older
        messages. Return False if the new message would push a message that is still being gossiped
        out of that window.
        """
        slot = self._slots.get(ltime % self._window)
        if slot is None or slot.ltime != ltime - self._window:
            return True
        return not slot.queued and slot.settled_at <= now

    def _slot(self, ltime: int) -> _Slot:
        index = ltime % self._window
        slot = self._slots.get(index)
        if slot is None or slot.ltime != ltime:
            if slot is not None:
                self.expired |= slot.queued
            slot = self._slots[index] = _Slot(ltime)
        return slot
