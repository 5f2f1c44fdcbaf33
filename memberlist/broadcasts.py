"""The queues of messages that await gossip: SWIM's infection-style dissemination buffer.

This module decides the order in which broadcasts are sent, replaces a broadcast with a newer one
that has the same key, and drops a broadcast at the retransmit limit. The module does not encode
packets, choose receivers or use timers. A queue's `take` method selects the messages for one
packet. So that `take` need not sort the queue, broadcasts with the same transmit count are stored
together, in a "tier". Within a tier, `BroadcastQueue` keeps one stack (a "bucket") for each message
size. `take_by_rank` fills a packet from several queues.

Source: SWIM section 4.1 (prefer the least-sent); memberlist `queue.go`.
"""

from __future__ import annotations

import math
from bisect import bisect_right, insort
from collections import OrderedDict
from collections.abc import Iterable

#: `OrderedQueue.take` skips broadcasts that do not fit in the packet. After this many skips in one
#: tier, `take` continues with the next tier.
SKIPPED_MAX = 8
#: The share of the packets that `take_by_rank` guarantees to all queues but the first, together.
LATER_SHARE = 0.25


def retransmit_limit(mult: int, n: int) -> int:
    """Return the number of times that each broadcast is sent in a cluster of n members.

    Source: SWIM section 4.1 (lambda log n); memberlist `retransmitLimit`.

    >>> retransmit_limit(3, 1), retransmit_limit(3, 99)
    (3, 6)
    """
    return mult * math.ceil(math.log10(n + 1))


class Broadcast:
    """One message in a gossip queue, with the number of times that it has been sent.

    Attributes:
        message: The encoded message, including the type byte.
        key: A newer broadcast with the same key in the same queue supersedes this broadcast. None
            means that the broadcast is never superseded.
        number: The ID that `Memberlist.broadcast` returned for an application broadcast; 0 for a
            membership message.
        transmits: The number of times that the broadcast was sent.
        queued: Whether the broadcast is still queued. False once it has reached the retransmit
            limit, or was superseded or dropped.
    """

    __slots__ = ("key", "message", "number", "queued", "transmits")

    def __init__(self, message: bytes, key: str | None, number: int) -> None:
        self.message = message
        self.key = key
        self.number = number
        self.transmits = 0
        self.queued = True


class _Tier:
    """The queued broadcasts that have been transmitted the same number of times.

    The broadcasts are grouped into buckets by their size in bytes. Each bucket is a stack, with the
    newest broadcast on top.
    """

    __slots__ = ("buckets", "sizes")

    def __init__(self) -> None:
        self.buckets: dict[int, list[Broadcast]] = {}
        # Invariant: the keys of `buckets` in ascending order; no bucket is empty.
        self.sizes: list[int] = []

    def push_all(self, size: int, chunk: list[Broadcast]) -> None:
        """Push the broadcasts in `chunk` (oldest first) onto the stack for the size `size`."""
        bucket = self.buckets.get(size)
        if bucket is None:
            insort(self.sizes, size)
            self.buckets[size] = chunk
        else:
            bucket += chunk

    def drop_bucket(self, index: int) -> None:
        del self.buckets[self.sizes.pop(index)]


class BroadcastQueue:
    """A queue that sends the broadcasts with the fewest transmissions first.

    Among broadcasts with equal transmit counts, the largest broadcast that fits is sent first.
    Among broadcasts of equal size, the newest broadcast is sent first.

    Deviation: in Go's memberlist, the newest broadcast is the one that was queued last. In this
    queue, the newest broadcast is the one that reached its current transmit count last. A stack can
    therefore maintain the order without sorting.

    >>> queue = BroadcastQueue()
    >>> _ = queue.add(b"old", key="a"), queue.add(b"news", key="a"), queue.add(b"b")
    >>> queue.take(room=20, parts=8, limit=2)
    ([b'news', b'b'], [])
    """

    __slots__ = ("_keyed", "_stale", "_tiers", "count", "debt")

    def __init__(self) -> None:
        self._tiers: list[_Tier] = [_Tier()]
        self._keyed: dict[str, Broadcast] = {}
        # How many superseded broadcasts are still in buckets; `take` or `_compact` removes them.
        self._stale = 0
        self.count = 0
        self.debt = 0.0  # for `take_by_rank`

    def __len__(self) -> int:
        return self.count

    def add(self, message: bytes, *, key: str | None = None, number: int = 0) -> Broadcast | None:
        """Queue a message; remove and return any queued broadcast with the same non-None `key`."""
        superseded = None if key is None else self.discard(key)
        self.add_all([Broadcast(message, key, number)])
        return superseded

    def add_all(self, broadcasts: list[Broadcast]) -> None:
        """Queue several broadcasts, without superseding any queued broadcast.

        The caller must ensure that no queued broadcast has the same `key` as a new broadcast.
        """
        keyed, tier = self._keyed, self._tiers[0]
        buckets = tier.buckets
        for broadcast in broadcasts:
            if broadcast.key is not None:
                keyed[broadcast.key] = broadcast
            size = len(broadcast.message)
            if size in buckets:
                buckets[size].append(broadcast)
            else:
                tier.push_all(size, [broadcast])
        self.count += len(broadcasts)

    def holds(self, key: str) -> bool:
        return key in self._keyed

    def discard(self, key: str) -> Broadcast | None:
        broadcast = self._keyed.pop(key, None)
        if broadcast is None:
            return None
        self._end(broadcast)
        self._stale += 1
        if self._stale > 64 + self.count:
            self._compact()
        return broadcast

    def take(
        self, *, room: int, parts: int, limit: int, times: int = 1
    ) -> tuple[list[bytes], list[Broadcast]]:
        """Return as many queued messages as fit in one packet.

        Args:
            room: The available bytes. Each message needs its own size plus 2 bytes for its length
                field in the compound message.
            parts: The maximum number of messages to return.
            limit: The number of transmissions after which a message is removed from the queue.
            times: The number of members to which the caller will send the packet. The transmit
                count of each returned message increases by this number.

        Returns:
            The messages, and the broadcasts that have now reached the transmit limit.
        """
        messages: list[bytes] = []
        taken: list[tuple[int, list[Broadcast]]] = []
        for transmits, tier in enumerate(self._tiers):
            if tier.sizes and tier.sizes[0] + 2 <= room and len(messages) < parts:
                begun = len(taken)
                room = self._take_from(tier, room, parts, messages, taken)
                for _, chunk in taken[begun:]:
                    for broadcast in chunk:
                        broadcast.transmits = transmits + times
        finished: list[Broadcast] = []
        # Iterate in reverse, so that the newest broadcast is again on top of its new stack.
        for size, chunk in reversed(taken):
            transmits = chunk[0].transmits
            if transmits < limit:
                self._tier(transmits).push_all(size, chunk)
            else:
                finished += chunk
        for broadcast in finished:
            self._finish(broadcast)
        if finished and not self.count:
            self._keyed = {}  # An emptied dict would keep the memory that a large join needed.
        return messages, finished

    def _take_from(
        self,
        tier: _Tier,
        room: int,
        parts: int,
        messages: list[bytes],
        taken: list[tuple[int, list[Broadcast]]],
    ) -> int:
        """Move broadcasts from `tier` to `taken`, largest first; return the free bytes."""
        sizes = tier.sizes
        index = bisect_right(sizes, room - 2) - 1
        while index >= 0 and len(messages) < parts:
            size = sizes[index]
            bucket = tier.buckets[size]
            fitting = min(room // (size + 2), parts - len(messages))
            chunk = bucket[-fitting:]
            del bucket[-fitting:]
            if self._stale:
                met = len(chunk)
                chunk = [broadcast for broadcast in chunk if broadcast.queued]
                self._stale -= met - len(chunk)
            if chunk:
                messages += [broadcast.message for broadcast in reversed(chunk)]
                taken.append((size, chunk))
                room -= len(chunk) * (size + 2)
            if not bucket:
                tier.drop_bucket(index)
                index -= 1
            index = min(index, bisect_right(sizes, room - 2) - 1)
        return room

    def clear(self) -> list[Broadcast]:
        """Remove all broadcasts and return them, the least-sent first."""
        dropped = [
            broadcast
            for tier in self._tiers
            for size in tier.sizes
            for broadcast in tier.buckets[size]
            if broadcast.queued
        ]
        for broadcast in dropped:
            self._finish(broadcast)
        self._tiers = [_Tier()]
        self._keyed = {}
        self._stale = 0
        return dropped

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        stacked = [b for tier in self._tiers for size in tier.sizes for b in tier.buckets[size]]
        assert sum(b.queued for b in stacked) == self.count
        assert len(stacked) - self.count == self._stale
        assert all(b.queued and b.key == key for key, b in self._keyed.items())
        assert all(sorted(tier.buckets) == tier.sizes for tier in self._tiers)
        assert all(all(tier.buckets.values()) for tier in self._tiers)

    def _tier(self, transmits: int) -> _Tier:
        while len(self._tiers) <= transmits:
            self._tiers.append(_Tier())
        return self._tiers[transmits]

    def _end(self, broadcast: Broadcast) -> None:
        broadcast.queued = False
        self.count -= 1

    def _finish(self, broadcast: Broadcast) -> None:
        self._end(broadcast)
        if broadcast.key is not None:
            del self._keyed[broadcast.key]

    def _compact(self) -> None:
        """Rebuild the queue's internal lists without the superseded broadcasts."""
        tiers = self._tiers
        self._tiers = [_Tier() for _ in tiers]
        for old, new in zip(tiers, self._tiers, strict=True):
            for size in old.sizes:
                for broadcast in old.buckets[size]:
                    if broadcast.queued:
                        new.push_all(size, [broadcast])
        self._stale = 0


class OrderedQueue:
    """A queue of the application's broadcasts: fewest transmissions first, then oldest first.

    Deviation: Go's memberlist sends the newest broadcast first, among broadcasts with the same size
    and number of transmissions. That order suits membership updates. With that order, however, the
    first application messages of a burst arrive last, and receivers such as Serf may reject those
    messages as too old.

    >>> queue = OrderedQueue()
    >>> _ = queue.add(b"a", number=1), queue.add(b"bb", number=2), queue.add(b"c", number=3)
    >>> queue.take(room=7, parts=8, limit=2)
    ([b'a', b'bb'], [])
    """

    __slots__ = ("_keyed", "_tiers", "count", "debt")

    def __init__(self) -> None:
        # Indexed by the number of transmissions; each tier is keyed by broadcast number.
        self._tiers: list[OrderedDict[int, Broadcast]] = [OrderedDict()]
        self._keyed: dict[str, int] = {}
        self.count = 0
        self.debt = 0.0  # for `take_by_rank`

    def add(self, message: bytes, *, number: int, key: str | None = None) -> Broadcast | None:
        """Queue a message as a broadcast; `number` must be an ID that is not in use.

        If a queued broadcast has the same `key`, remove and return that broadcast. Otherwise return
        None.
        """
        superseded = None
        if key is not None:
            if key in self._keyed:
                superseded = self.remove(self._keyed[key])
            self._keyed[key] = number
        self._tiers[0][number] = Broadcast(message, key, number)
        self.count += 1
        return superseded

    def holds(self, key: str) -> bool:
        return key in self._keyed

    def remove(self, number: int) -> Broadcast | None:
        for tier in self._tiers:
            if (broadcast := tier.pop(number, None)) is not None:
                self._finish(broadcast)
                return broadcast
        return None

    def take(
        self, *, room: int, parts: int, limit: int, times: int = 1
    ) -> tuple[list[bytes], list[Broadcast]]:
        """Return the messages for one packet; see `BroadcastQueue.take`."""
        taken: list[Broadcast] = []
        for tier in self._tiers:
            skipped = 0
            for broadcast in tier.values():
                if len(taken) >= parts or skipped == SKIPPED_MAX:
                    break
                if (size := len(broadcast.message) + 2) <= room:
                    room -= size
                    taken.append(broadcast)
                else:
                    skipped += 1
        finished = []
        for broadcast in taken:
            del self._tiers[broadcast.transmits][broadcast.number]
            broadcast.transmits += times
            if broadcast.transmits >= limit:
                self._finish(broadcast)
                finished.append(broadcast)
                continue
            while len(self._tiers) <= broadcast.transmits:
                self._tiers.append(OrderedDict())
            self._tiers[broadcast.transmits][broadcast.number] = broadcast
        return [broadcast.message for broadcast in taken], finished

    def clear(self) -> list[Broadcast]:
        """Remove and return all broadcasts, in ascending order of their transmit counts."""
        dropped = [broadcast for tier in self._tiers for broadcast in tier.values()]
        for broadcast in dropped:
            self._finish(broadcast)
        self._tiers = [OrderedDict()]
        return dropped

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        queued = [broadcast for tier in self._tiers for broadcast in tier.values()]
        assert len(queued) == self.count
        assert self._keyed == {b.key: b.number for b in queued if b.key is not None}
        assert all(b.transmits == n for n, tier in enumerate(self._tiers) for b in tier.values())

    def _finish(self, broadcast: Broadcast) -> None:
        broadcast.queued = False
        self.count -= 1
        if broadcast.key is not None:
            del self._keyed[broadcast.key]


def take_by_rank(
    queues: Iterable[BroadcastQueue | OrderedQueue],
    *,
    room: int,
    parts: int,
    limit: int,
    times: int,
    is_leftover: bool,
) -> tuple[list[bytes], list[Broadcast]]:
    """Fill one packet from `queues` in their order, but let no queue starve.

    Each queue has an allowance in each packet, which is an equal part of `LATER_SHARE`. Its `debt`
    is what it has recently used beyond that, in packets, and is negative after it has waited. The
    queues without a debt go first. An occasional message therefore does not wait for any backlog,
    and the first queue's backlog keeps three quarters of the packets.

    A queue with a backlog pays for all the room that it was offered, and one that leaves no room
    for the first queue pays for the whole packet.

    `is_leftover` says that `room` is only what other messages have left of the packet. Such a
    packet does not count, because going first in it may be worth nothing. The other arguments and
    the result are those of `BroadcastQueue.take`.
    """
    waiting = [queue for queue in queues if queue.count]
    order = waiting
    if len(waiting) > 1 and not is_leftover:
        order = sorted(waiting, key=lambda queue: math.inf if queue.debt > 0 else queue.debt)
    messages: list[bytes] = []
    finished: list[Broadcast] = []
    costs: dict[BroadcastQueue | OrderedQueue, float] = {}
    free = room
    for queue in order:
        count = queue.count
        taken, done = queue.take(room=free, parts=parts - len(messages), limit=limit, times=times)
        if taken:
            size = sum(map(len, taken)) + 2 * len(taken)
            costs[queue] = (free if len(taken) < count else size) / room
            free -= size
            messages += taken
            finished += done
    if not is_leftover:
        allowance = LATER_SHARE / max(1, len(waiting) - 1)
        for queue in waiting:
            if queue in costs:
                cost = costs[queue] if waiting[0] in costs else 1.0
                queue.debt = max(min(queue.debt + cost, 1.0) - allowance, 0.0)
            else:
                queue.debt = max(queue.debt - allowance, -1.0)
    for queue in waiting:
        if not queue.count:
            queue.debt = 0.0
    return messages, finished
