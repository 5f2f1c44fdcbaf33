"""The Lamport times and the duplicate detection of direct queries, which are not gossiped.

Deviation: in Serf, every query advances the query clock. Only its recipients see a direct query, so
their clocks would run ahead, and they would reject other members' queries as too old. Here direct
queries share a Lamport time. The time must still advance, because a peer such as Serf frees the IDs
of one Lamport time only together, and rejects the last time that it saw after a restart. The time
advances slowly, and the progress is gossiped.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Final

from serfevents.core import Core
from serfevents.outputs import Kind
from serfevents.timers import Timer
from serfevents.wire.messages import Query

#: The number of direct queries after which a member advances the clock without waiting.
QUERIES_PER_LTIME: Final = 256
#: The clock is gossiped this many times while it advances by `Config.query_buffer`.
_ANNOUNCEMENTS: Final = 8
#: The minimum seconds for which a query is stored. Only the network duplicates a direct query.
_RETENTION: Final = 60.0


class DirectClock:
    """Advances the query clock one gossip interval after a direct query used its current time.

    A member uses a time only after the previous one has expired, so the number of senders does not
    affect the clock's rate.
    """

    __slots__ = ("_announce", "_core", "_count", "_ltime", "_timer")

    def __init__(self, core: Core, announce: Callable[[int], None]) -> None:
        self._core = core
        self._announce = announce
        self._ltime = self._count = 0
        self._timer: Timer | None = None

    def used(self) -> None:
        """Record that a direct query was sent with the clock's current time."""
        core = self._core
        if self._ltime != core.query_clock.time:
            self.stop()
            self._ltime, self._count = core.query_clock.time, 0
        self._count += 1
        if self._count >= QUERIES_PER_LTIME:
            self._advance()
        elif self._timer is None:
            self._timer = core.timers.arm(core.now + core.config.gossip_interval, self._advance)

    def stop(self) -> None:
        """Cancel the pending advance."""
        self._core.timers.cancel(self._timer)
        self._timer = None

    def _advance(self, _: object = None) -> None:
        self.stop()
        core, ltime = self._core, self._ltime
        if core.query_clock.time != ltime:
            return
        if not core.backlogs[Kind.QUERY].has_room(ltime, core.now):
            return  # A broadcast query that is still in flight would become too old.
        core.query_clock.increment()
        # All senders round to the same time, so that their announcements are duplicates.
        step = max(core.config.query_buffer // _ANNOUNCEMENTS, 1)
        if (rounded := ltime - ltime % step) > core.gossiped_query_ltime:
            self._announce(rounded)


class DirectBuffer:
    """Up to `size` received direct queries, each until its timeout and for at least a minute.

    A query is too old if its sender's queries with that Lamport time were evicted for space, so
    one sender's clock does not affect another sender.
    """

    __slots__ = ("_evicted", "_expiries", "_seen", "_size")

    def __init__(self, size: int) -> None:
        self._size = size
        self._seen: set[tuple[str, int, int]] = set()
        self._expiries: list[tuple[float, tuple[str, int, int]]] = []  # a heap
        # The highest evicted Lamport time of each of at most `size` senders.
        self._evicted: OrderedDict[str, int] = OrderedDict()

    def __contains__(self, query: Query) -> bool:
        return (query.source, query.ltime, query.id) in self._seen

    def is_too_old(self, query: Query) -> bool:
        """Return whether `query` could be a duplicate of an evicted query."""
        return query.ltime <= self._evicted.get(query.source, -1)

    def expire(self, now: float) -> None:
        """Discard the queries whose duplicates can no longer arrive."""
        expiries = self._expiries
        while expiries and expiries[0][0] < now:
            self._seen.remove(heappop(expiries)[1])
            if not expiries:
                self._seen.clear()  # frees the hash table
                self._evicted.clear()

    def add(self, query: Query, now: float) -> None:
        """Store a query; if the buffer is full, evict the stored one that expires first."""
        seen, evicted = self._seen, self._evicted
        if len(seen) >= self._size:
            source, ltime, _ = first = heappop(self._expiries)[1]
            seen.remove(first)
            evicted[source] = max(ltime, evicted.pop(source, 0))
            if len(evicted) > self._size:
                evicted.popitem(last=False)
        key = query.source, query.ltime, query.id
        seen.add(key)
        heappush(self._expiries, (now + max(query.timeout, _RETENTION), key))

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        assert max(len(self._seen), len(self._evicted)) <= self._size
