"""Admission control for a host whose applications share one thread.

An entry in the log cannot be taken back. A backlog of entries delays every later request, and a
long step delays the heartbeats of every group, and so causes elections. Requests therefore wait at
the host until its window has room. Beside each rule is a load that needs it: one of
`bench_release`, or a test in `groups_driver/test_load.py`.

1. Work. The window holds seconds of work. A request counts as its group's recent mean, without a
   lone outlier (`burst_after_a_slow_command`). A group's first requests count as those of the
   other groups did (`flood_of_unused_groups`), and a host's first requests as nothing (H4). The
   rest of a burst waits until its group's first commands are measured (O11), but so briefly that a
   long link needs no further round trip (`first_burst_of_cheap_requests`).
2. Window. While requests wait, the window grows by the time for which the applications are idle
   (H10). A long backlog or step shrinks it instead (O4). An idle host returns to the first
   size (`flood_after_slow_syncs`).
3. Fairness. The waiting groups get equal time. If one group fills the window, the others may add
   half as much (O1).
4. Stalls. Groups that lack a leader or a timely result have a second window of the same size
   (`group_without_a_quorum`).
5. Waiting. A request may wait for the request timeout, so that a burst completes (H3). Once one
   has timed out (O5), or callers have left (O4), the host refuses requests after a short wait.
   Only several callers at the front of their queues count (`wave_completes_although`), and only for
   half a request timeout, because the callers that remain may be more patient (H14). Requests for a
   group without a quorum do not count.
6. Room. Beyond `pending_max`, groups with at most half as many requests as the busiest may add
   half of that limit (`hot_group_leaves_room`). A group without a leader gets only the first half.

Source: Goyal et al., "Start-time Fair Queueing" (1996); Maurer, "Fail at Scale" (2015).
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Hashable
from heapq import heapify, heappop, heappush
from math import inf
from typing import Final

from raft.raft import Raft

#: The weight that past requests keep after each new one. A cost is thus a mean of about 50.
_DECAY: Final = 0.98
#: A request counts for more than these seconds only if another recent one has taken as long.
_OUTLIER: Final = 0.025
#: Up to so many pending requests, a command does not wait for its group to be measured.
_BURST: Final = 128
#: So many callers must leave within a request timeout to show that the host is overloaded.
_DEPARTURES: Final = 3

# Durations, in election timeouts.
_WINDOW_MIN: Final = 0.05
_WINDOW_MAX: Final = 1.0
#: The longest backlog or step that lets the window grow, and the window's first size.
_TARGET: Final = 0.25
#: The longest wait for the measurement of a group's first commands.
_WAIT_MEASURED: Final = 0.05
#: The longest wait under overload. A caller that leaves sooner is no sign of overload.
_WAIT_SHORT: Final = 0.5
#: How long a host remains overloaded after the last sign of it.
_OVERLOAD: Final = 2


class Cost:
    """The mean `seconds` of a group's recent commands, or its reads, and their weighted `count`."""

    def __init__(self) -> None:
        self.seconds = self.count = self._peak = 0.0

    def record(self, count: int, seconds: float) -> None:
        decay, counted = _DECAY**count, min(seconds, count * max(_OUTLIER, self._peak))
        self._peak, past = max(self._peak * decay, seconds / count), self.count * decay
        self.count = past + count
        self.seconds = (self.seconds * past + counted) / self.count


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
    """

    def __init__(self, pending_max: int, election_timeout: float, request_timeout: float) -> None:
        self.pending_max = pending_max
        self._unit, self._wait_max = election_timeout, request_timeout
        self.count = 0
        self._busy = 0.0  # the applications' seconds since the last `poll`
        self._first_cost = Cost()  # of the groups' first requests
        self._counts: dict[Share, int] = {}
        # The admitted requests, with their work. The first also has the times of admission.
        self._active: dict[Hashable, tuple[Share, float, float]] = {}
        self._stalled: dict[Hashable, tuple[Share, float, bool]] = {}  # and whether it is overdue
        self._work = self._stalled_work = 0.0
        # The waiting requests with their times of arrival, and the same requests by group.
        self._waiting: OrderedDict[Hashable, tuple[Share, float]] = OrderedDict()
        self._queues: dict[Share, OrderedDict[Hashable, Cost]] = {}
        self._served = 0.0
        self._window, self._resized_at = _TARGET * election_timeout, 0.0
        self._overloaded_until = -inf
        self._renewable_until = -inf  # Until then, each refusal prolongs the overload.
        self._left_at = deque([-inf] * _DEPARTURES, _DEPARTURES)

    @property
    def waiting(self) -> int:
        """The number of requests that wait."""
        return len(self._waiting)

    @property
    def is_blocked(self) -> bool:
        """Whether the applications have taken so long since `poll` that heartbeats must go next."""
        return self._busy > 2 * _TARGET * self._unit

    def has_room(self, share: Share) -> bool:
        """Return whether `pending_max` allows another request for a group (rule 6)."""
        limit, count, counts = self.pending_max, self.count, self._counts
        if share.raft.leader is None:
            return 2 * count < limit
        if count < limit:
            return True
        return count < limit + limit // 2 and counts.get(share, 0) < max(counts.values()) // 2

    def add(self, request: Hashable, share: Share, cost: Cost, now: float) -> bool:
        """Take a request, and return whether it is admitted. Otherwise `poll` will return it."""
        self.count += 1
        self._counts[share] = self._counts.get(share, 0) + 1
        if not self._waiting:
            is_blind = self.count > _BURST and cost is share.commands and not cost.count
            if not is_blind and self._admit(request, share, cost, self._window, now):
                return True
            self._resized_at = now
        self._waiting[request] = share, now
        if share not in self._queues:
            self._queues[share], share.served = OrderedDict(), max(share.served, self._served)
        self._queues[share][request] = cost
        return False

    def _admit(self, request: Hashable, share: Share, cost: Cost, limit: float, now: float) -> bool:
        work = self.estimate(cost)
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
        if request in self._waiting:
            share, since = self._waiting[request]
            if next(iter(self._queues[share])) == request:  # No caller before it is more patient.
                self.on_departure(share, now - since, now)
        self.release(request)

    def on_departure(self, share: Share, waited: float, now: float) -> None:
        """Record that a caller has left, whose request was queued for `waited` seconds."""
        if waited >= _WAIT_SHORT * self._unit and not share.is_stalled:
            self._left_at.append(now)
            if now - self._left_at[0] <= self._wait_max:
                self._overloaded_until = now + _OVERLOAD * self._unit
                self._renewable_until = now + self._wait_max / 2

    def release(self, request: Hashable) -> None:
        """Forget a request that has ended. An unknown one is ignored."""
        if (active := self._active.pop(request, None)) is not None:
            share = active[0]
            self._work -= active[1]
            share.work -= active[1]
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
        if not cost.count:
            self._first_cost.record(count, seconds)
        cost.record(count, seconds)
        self._busy += seconds

    def estimate(self, cost: Cost) -> float:
        """Return the seconds that a group's next command, or read, is expected to take."""
        return cost.seconds if cost.count else self._first_cost.seconds

    # --- outputs

    def poll(self, now: float, backlog: float = 0.0) -> tuple[list[Hashable], list[Hashable]]:
        """Return the waiting requests that are now admitted, and those that are refused.

        `backlog` is the seconds that the host's committed entries wait to be applied.
        """
        busy, self._busy = self._busy, 0.0
        if not self._waiting:
            if not self.count:
                self._window = _TARGET * self._unit
            return [], []
        self._resize(busy, backlog, now)
        self._mark_overdue(now - self._unit - backlog)  # The host's own backlog is no stall.
        refused = self._refuse(now)
        return self._admit_waiting(now) if self._waiting else [], refused

    def _resize(self, busy: float, backlog: float, now: float) -> None:
        elapsed, self._resized_at, unit = now - self._resized_at, now, self._unit
        slack = 1 - max(busy, backlog) / (_TARGET * unit)
        if slack > 0:
            self._window = min(_WINDOW_MAX * unit, self._window + slack * max(0, elapsed - busy))
        else:
            self._window = max(_WINDOW_MIN * unit, self._window / (1 - slack * elapsed / unit))

    def _mark_overdue(self, admitted_by: float) -> None:
        while self._active:
            share, work, since = self._active[request := next(iter(self._active))]
            if since > admitted_by:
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
            request, (share, since) = next(iter(self._waiting.items()))
            short = _WAIT_SHORT * self._unit if now < self._overloaded_until else inf
            if now - since < min(short, self._wait_max):
                break
            if not share.is_stalled:
                if now - since >= self._wait_max:
                    self._renewable_until = inf
                if now < self._renewable_until:
                    self._overloaded_until = now + _OVERLOAD * self._unit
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
            if not cost.count and self._awaits_measurement(request, share, cost, now):
                continue
            limit = window if share is busiest else beside_busiest
            if self._admit(request, share, cost, limit, now):
                admitted.append(request)
                self._dequeue(request, share)
                self._served, share.served = max(self._served, served), served + self.estimate(cost)
                if share in self._queues:
                    heappush(order, (share.served, number, share))
        return admitted

    def _awaits_measurement(self, request: Hashable, share: Share, cost: Cost, now: float) -> bool:
        is_behind_another = self._counts[share] > len(self._queues[share])
        is_recent = now - self._waiting[request][1] < _WAIT_MEASURED * self._unit
        return cost is share.commands and is_behind_another and is_recent
