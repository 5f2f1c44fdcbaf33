"""Admission control for a host whose applications share one thread.

An entry in the log cannot be taken back. A backlog of entries delays every later request, and a
long step delays the heartbeats of every group, and so causes elections. Requests therefore wait at
the host until its window has room. Each rule has a test with its name.

1. Work. The window holds seconds of work. A request counts as its group's recent mean.
2. Steps. A long step of the applications shrinks the window, by at most half. A long backlog
   shrinks it too. While requests wait and both are short, it grows, so that slow disks and links
   do not leave the host idle.
3. Fairness. The waiting groups get equal time, and one that has had little goes first. If one
   group fills the window, the others may add half as much.
4. Stalls. Groups that lack a leader or a timely result have a second window of the same size.
5. Waiting. A request may wait for the request timeout, so that a burst completes. Once one has
   timed out, or several callers have left the front of their queues, the host is overloaded, and
   refuses requests after a short wait.
6. Room. `pending_max` bounds the busiest group, and the others may add half as many.

Source: Goyal et al., "Start-time Fair Queueing" (1996); Maurer, "Fail at Scale" (2015).
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Hashable
from heapq import heapify, heappop, heappush
from math import inf
from typing import Final

from raft.raft import Raft

#: The seconds that a host's first request is assumed to take, and at least a group's first.
_COST_OF_HOST: Final = 0.025
_COST_OF_GROUP: Final = 0.005
#: The weight that past requests keep after each new one. A cost is thus a mean of about 50.
_DECAY: Final = 0.98
#: Requests that take this multiple of the mean are outliers. They count for only that much if
#: `_RARE` requests have passed since the last one.
_OUTLIER: Final = 4
_RARE: Final = 50
#: A step counts for at most this multiple of the applications' part. The rest has other causes.
_BLAME: Final = 4
#: The most that the window grows in one round trip, as a fraction of itself.
_GROWTH: Final = 0.5
#: A group has few requests if the busiest has this many times more.
_FEW: Final = 16
#: So many callers must leave within a request timeout to show that the host is overloaded.
_DEPARTURES: Final = 3

# Durations, in election timeouts.
_WINDOW_MIN: Final = 0.05
_WINDOW_FIRST: Final = 0.1
_WINDOW_MAX: Final = 1.0
_STEP_TARGET: Final = 0.25
#: The longest wait under overload. A caller that leaves sooner is no sign of overload.
_WAIT_SHORT: Final = 0.5


class Cost:
    """The mean `seconds` that a group's recent commands, or its reads, have taken."""

    def __init__(self, seconds: float = _COST_OF_GROUP) -> None:
        self.seconds, self._weight, self.is_measured = seconds, 1.0, False
        self._usual = _RARE  # the requests since the last outlier

    def record(self, count: int, seconds: float) -> None:
        limit = count * max(_OUTLIER * self.seconds, _COST_OF_HOST)
        is_rare, self._usual = self._usual >= _RARE, self._usual + count
        if seconds > limit and self.is_measured:
            seconds, self._usual = limit if is_rare else seconds, 0
        past = self._weight * _DECAY**count
        self._weight, self.is_measured = past + count, True
        self.seconds = (self.seconds * past + seconds) / self._weight


class Share:
    """One replica's use of its host.

    Attributes:
        work: The seconds of its requests in the window.
        overdue: The number of admitted requests that have had no outcome for an election timeout.
        served: The work that the group has been given, on the scale that orders the waiting groups.
    """

    def __init__(self, raft: Raft) -> None:
        self.raft = raft
        self.commands, self.reads = Cost(), Cost()
        self.overdue = 0
        self.work = self.served = 0.0

    @property
    def is_stalled(self) -> bool:
        return self.overdue > 0 or self.raft.leader is None


class HostAdmission:
    """Decides when the requests of a host's callers are passed to their groups.

    A request is any hashable value. Call `poll` after each step of the host, and at least once per
    election timeout.

    Attributes:
        count: The number of requests that wait or are admitted.
        busy: The seconds that the applications have taken since the owner last cleared this value.
    """

    def __init__(self, pending_max: int, election_timeout: float, request_timeout: float) -> None:
        self.pending_max = pending_max
        self._unit, self._wait_max = election_timeout, request_timeout
        self.count = 0
        self.busy = 0.0
        self._first_cost = Cost(_COST_OF_HOST)  # of the groups' first requests
        self._counts: dict[Share, int] = {}
        # The admitted requests, with their work. The first also has the times of admission.
        self._active: dict[Hashable, tuple[Share, float, float]] = {}
        self._stalled: dict[Hashable, tuple[Share, float, bool]] = {}  # and whether it is overdue
        self._work = self._stalled_work = 0.0
        # The waiting requests with their times of arrival, and the same requests by group.
        self._waiting: OrderedDict[Hashable, tuple[Share, float]] = OrderedDict()
        self._queues: dict[Share, OrderedDict[Hashable, Cost]] = {}
        self._served = 0.0
        self._window = _WINDOW_FIRST * election_timeout
        self._completed = 0.0  # the work since the last `poll`
        self._step, self._step_at = 0.0, -inf  # the longest recent step
        self._overloaded_until = -inf
        self._left_at = deque([-inf] * _DEPARTURES, _DEPARTURES)

    @property
    def waiting(self) -> int:
        """The number of requests that wait."""
        return len(self._waiting)

    def has_room(self, share: Share) -> bool:
        """Return whether `pending_max` allows another request for a group (rule 6)."""
        limit, count = self.pending_max, self.count
        factor = 2 if share.raft.leader is None else 1
        if factor * count < limit:
            return True
        own, busiest = self._counts.get(share, 0), max(self._counts.values())
        if count < limit or own == busiest:
            return False
        if _FEW * (own + 1) <= busiest:
            return factor == 1 and count < limit + limit // 2
        # A second flood leaves the last places to the groups with few requests.
        return factor * (count - min(limit // 2, busiest - limit // 2)) < limit - limit // _FEW

    def add(self, request: Hashable, share: Share, cost: Cost, now: float) -> bool:
        """Take a request, and return whether it is admitted. Otherwise `poll` will return it."""
        self.count += 1
        self._counts[share] = self._counts.get(share, 0) + 1
        if not self._waiting and self._admit(request, share, cost, self._window, now):
            return True
        self._waiting[request] = share, now
        if share not in self._queues:
            self._queues[share], share.served = OrderedDict(), max(share.served, self._served)
        self._queues[share][request] = cost
        return False

    def _admit(self, request: Hashable, share: Share, cost: Cost, limit: float, now: float) -> bool:
        work = cost.seconds if cost.is_measured else max(cost.seconds, self._first_cost.seconds)
        if share.is_stalled:
            if self._stalled_work >= self._window:
                return False
            self._stalled[request] = share, work, False
            self._stalled_work += work
        elif self._work < limit:
            self._active[request] = share, work, now
            self._work += work
            share.work += work
        else:
            return False
        return True

    def cancel(self, request: Hashable, now: float) -> None:
        """Forget a request that will not be passed to its group."""
        if request in self._waiting and self._has_waited_in_vain(request, now):
            self._left_at.append(now)
            if now - self._left_at[0] <= self._wait_max:
                self._overloaded_until = now + self._unit
        self.release(request)

    def _has_waited_in_vain(self, request: Hashable, now: float) -> bool:
        """A request behind another does not count: that one's caller has been more patient."""
        share, since = self._waiting[request]
        is_first = next(iter(self._queues[share])) == request
        return is_first and now - since >= _WAIT_SHORT * self._unit and not share.is_stalled

    def release(self, request: Hashable) -> None:
        """Forget a request that has ended. An unknown one is ignored."""
        if (active := self._active.pop(request, None)) is not None:
            share = active[0]
            self._work -= active[1]
            share.work -= active[1]
            self._completed += active[1]
        elif request in self._stalled:
            share, work, is_overdue = self._stalled.pop(request)
            self._stalled_work -= work
            share.overdue -= is_overdue
        elif request in self._waiting:
            self._dequeue(request, share := self._waiting[request][0])
        else:
            return
        self.count -= 1
        if (count := self._counts[share]) > 1:
            self._counts[share] = count - 1
        else:
            del self._counts[share]

    def _dequeue(self, request: Hashable, share: Share) -> None:
        del self._waiting[request], self._queues[share][request]
        if not self._queues[share]:
            del self._queues[share]

    # --- measurements

    def record(self, cost: Cost, count: int, seconds: float) -> None:
        """Record that `count` commands, from any host, or `count` reads have taken `seconds`."""
        if not cost.is_measured:
            self._first_cost.record(count, seconds)
        cost.record(count, seconds)
        self.busy += seconds

    def on_step(self, seconds: float, busy: float, now: float) -> None:
        """Record that the thread was blocked for `seconds`, and by the applications for `busy`."""
        step, target = min(max(seconds, busy), _BLAME * busy), _STEP_TARGET * self._unit
        if step > target:
            self._window = max(_WINDOW_MIN * self._unit, self._window * max(0.5, target / step))
        self._step, self._step_at = min(target, max(step, self._recent_step(now))), now

    def _recent_step(self, now: float) -> float:
        return self._step * max(0.0, 1 - (now - self._step_at) / (2 * self._unit))

    # --- outputs

    def poll(self, now: float, backlog: float = 0.0) -> tuple[list[Hashable], list[Hashable]]:
        """Return the waiting requests that are now admitted, and those that are refused.

        `backlog` is the seconds that the host's committed entries wait to be applied.
        """
        completed, self._completed = self._completed, 0.0
        self._mark_overdue(now)
        if not self._waiting:
            if not self.count:  # The next burst would pass a large window as one batch.
                self._window = _WINDOW_FIRST * self._unit
                self._work = self._stalled_work = 0.0
            return [], []
        slack = 1 - max(self._recent_step(now), backlog) / (_STEP_TARGET * self._unit)
        if slack < 0 or self._work + completed >= self._window:
            window = self._window + _GROWTH * max(-1, slack) * completed
            self._window = max(_WINDOW_MIN * self._unit, min(_WINDOW_MAX * self._unit, window))
        refused = self._refuse(now)
        return self._admit_waiting(now) if self._waiting else [], refused

    def _mark_overdue(self, now: float) -> None:
        while self._active:
            share, work, since = self._active[request := next(iter(self._active))]
            if now - since < self._unit:
                return
            del self._active[request]
            self._stalled[request] = share, work, True
            self._work -= work
            share.work -= work
            self._stalled_work += work
            share.overdue += 1

    def _refuse(self, now: float) -> list[Hashable]:
        refused = []
        while self._waiting:
            request, (_, since) = next(iter(self._waiting.items()))
            short = _WAIT_SHORT * self._unit if now < self._overloaded_until else inf
            if now - since < min(short, self._wait_max):
                break
            if self._has_waited_in_vain(request, now):
                self._overloaded_until = now + self._unit
            self.release(request)
            refused.append(request)
        return refused

    def _admit_waiting(self, now: float) -> list[Hashable]:
        admitted, window = [], self._window
        busiest = max(self._counts, key=lambda share: share.work)
        beside_busiest = max(window, busiest.work + window / 2)
        order = [(share.served, number, share) for number, share in enumerate(self._queues)]
        heapify(order)
        while order:
            served, number, share = heappop(order)
            request, cost = next(iter(self._queues[share].items()))
            if self._admit(
                request, share, cost, window if share is busiest else beside_busiest, now
            ):
                admitted.append(request)
                self._dequeue(request, share)
                self._served, share.served = max(self._served, served), served + cost.seconds
                if share in self._queues:
                    heappush(order, (share.served, number, share))
        return admitted
