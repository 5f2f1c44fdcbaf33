"""One member's gossip queue, which approximates the send order of a real Serf agent.

This module implements the send order and the retransmit limit. A new broadcast replaces a queued
broadcast that has the same `Broadcast.key`. The queue does not depend on time or on network links.
Only the simulator uses this module.

Source: serf/delegate.go GetBroadcasts, memberlist/queue.go.
"""

from __future__ import annotations

import math

from serfevents.outputs import Broadcast


class GossipQueue:
    """A broadcast queue that sends join and leave intents first, then queries, then user events.

    Within a kind, the broadcasts with the fewest transmissions are sent first, and among those the
    newest broadcast is sent first.

    Broadcasts can therefore arrive out of order even without network faults. Among broadcasts with
    equally many transmissions, a real Serf agent instead sends the largest one that fits, and
    prefers the newest only if the sizes are equal.
    """

    __slots__ = ("_entries", "_keys", "_mult")

    def __init__(self, mult: int) -> None:
        """Create an empty queue.

        In a cluster of n members, the retransmit limit is `mult * ceil(log10(n + 1))`.
        """
        self._mult = mult
        self._entries: dict[int, tuple[Broadcast, int]] = {}  # By number, with transmit counts.
        self._keys: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, broadcast: Broadcast) -> int:
        """Add a broadcast; return the `number` of the queued broadcast that it replaces, or 0.

        A broadcast replaces the queued broadcast that has the same `key`, unless `key` is None.
        """
        superseded = 0
        if broadcast.key is not None:
            superseded = self._keys.get(broadcast.key, 0)
            self._entries.pop(superseded, None)
            self._keys[broadcast.key] = broadcast.number
        self._entries[broadcast.number] = (broadcast, 0)
        return superseded

    def take(self, members: int, room: int) -> tuple[tuple[bytes, ...], list[int]]:
        """Return the payloads for one packet, and the IDs (`number`) of the finished broadcasts.

        A broadcast is finished, and removed from the queue, when it reaches the retransmit limit.

        Args:
            members: The number of members, including this member.
            room: The available space in the packet, in bytes.
        """
        limit = self._mult * math.ceil(math.log10(members + 1))
        payloads, finished = [], []
        for broadcast, transmits in sorted(self._entries.values(), key=_order):
            if len(broadcast.payload) > room:
                continue
            room -= len(broadcast.payload)
            payloads.append(broadcast.payload)
            if transmits + 1 < limit:
                self._entries[broadcast.number] = (broadcast, transmits + 1)
            else:
                self._forget(broadcast)
                finished.append(broadcast.number)
        return tuple(payloads), finished

    def clear(self) -> list[int]:
        """Remove all queued broadcasts, and return the numbers that identify those broadcasts."""
        numbers = list(self._entries)
        self._entries.clear()
        self._keys.clear()
        return numbers

    def _forget(self, broadcast: Broadcast) -> None:
        del self._entries[broadcast.number]
        if broadcast.key is not None:
            del self._keys[broadcast.key]


def _order(entry: tuple[Broadcast, int]) -> tuple[int, int, int]:
    broadcast, transmits = entry
    return -broadcast.rank, transmits, -broadcast.number
