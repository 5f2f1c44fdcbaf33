"""The queue in which requests wait for admission, and its policy under overload.

The queue is FIFO, so that a burst completes if it can. Two things change that:

* While many callers give up, requests that would probably finish too late yield to the others.
* A queue sheds load once it is too long to drain within the request timeout and keeps growing, or
  once it has grown for about that long. It then stays short, and refuses its oldest requests.
  Shedding pauses now and then, because a fixed number of callers that retry looks like a flood
  until they are allowed to wait.

No caller starves. A request that has outlasted the impatient callers gets its turn.

Source: Maurer, "Fail at Scale" (controlled delay and adaptive LIFO).
"""

from __future__ import annotations

from collections import OrderedDict
from itertools import islice
from math import inf
from typing import Final, Generic, Protocol, TypeVar

#: Callers are impatient once this many have given up. As many results make up for one of them.
_LOSSES: Final = 8
#: Requests that one arrival may displace. A trickle therefore does not empty the queue.
_SHED_MAX: Final = 8
#: A queue that has grown in this many periods holds neither a burst nor a fixed number of callers.
_GROWING_PERIODS: Final = 7
#: Seconds. Callers that give up sooner do not shorten the queue further.
_PATIENCE_MIN: Final = 0.25

# Durations, as fractions of the request timeout.
_TARGET: Final = 0.4
_TARGET_SHEDDING: Final = 0.05
_WAIT_SHEDDING: Final = 0.025
_WAIT_MIN: Final = 0.002  # Callers that retry at once must not spin.
_SHED_ABOVE: Final = 1.1
_SHED_FOR: Final = 1.0
_RESUME_ABOVE: Final = 0.6
_PERIOD: Final = 0.1
_CALM: Final = 0.2


class Waiter(Protocol):
    since: float


_W = TypeVar("_W", bound=Waiter)


class _Growth:
    """How a queue has grown since it was last empty.

    Callers that leave without cancelling, and retry, show only in this growth.
    """

    def __init__(self, now: float) -> None:
        self._since = self._period_start = now
        self._arrivals = self._peak = 0
        self._periods, self._has_grown = 0.0, False

    def extend(self, since: float, timeout: float) -> None:
        """Include the time from `since`, in which the requests still fitted into the window."""
        if since < self._since:
            self._periods += (self._since - since) / (_PERIOD * timeout)
            self._since = since

    def is_sustained(self, length: int, rate: float, timeout: float, now: float) -> bool:
        """Record an arrival, and return whether the queue should shed load."""
        self._arrivals += 1
        if length > self._peak:
            self._peak, self._has_grown = length, True
        if (elapsed := now - self._period_start) < _PERIOD * timeout:
            return False
        is_busy = self._arrivals > rate * elapsed / 2 and length > rate * _RESUME_ABOVE * timeout
        self._periods = self._periods + 1 if self._has_grown else max(0.0, self._periods - 0.25)
        self._period_start, self._arrivals, self._has_grown = now, 0, False
        return is_busy and self._periods >= _GROWING_PERIODS and now - self._since > timeout


class WaitQueue(Generic[_W]):
    """Requests that can still be refused.

    Attributes:
        timeout: `Settings.request_timeout`.
        length: The number of requests.
        target: Seconds of work that may be admitted at a time.
        patience: Seconds after which callers give up; infinite if few do.
        is_overloaded: Whether load is being shed, or callers are impatient.
        progress_at: The time of the last result.
    """

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self.length = 0
        self.target = _TARGET * timeout
        self.is_overloaded = False
        self._timely: OrderedDict[_W, None] = OrderedDict()
        self._late: OrderedDict[_W, None] = OrderedDict()
        self._rate = self._delay = self._losses = self._patience_max = 0.0
        self.patience = inf
        self.progress_at = self._impatient_until = self._shed_at = self._added_at = -inf
        self._shed_until: float | None = None  # in the past during a pause
        # When the queue was found too long, and the predicted wait and `_added_at` at that time.
        self._suspicion: tuple[float, float, float] | None = None
        self._growth: _Growth | None = None
        self._empty_at = -inf

    def __contains__(self, request: _W) -> bool:
        return request in self._timely or request in self._late

    def add(self, request: _W) -> None:
        now = request.since
        if not self.length:
            self._growth, self._empty_at = None, now
            if self.is_overloaded:
                self._retarget(now)  # An old overload must not affect this burst.
        elif self.patience < 0.9 * self.timeout:
            self._growth = None  # Callers cancel, and late requests already yield.
        elif now - self._empty_at > _WAIT_SHEDDING * self.timeout:
            growth = self._growth = self._growth or _Growth(now)
            if growth.is_sustained(self.length, self._rate, self.timeout, now):
                self._start_shedding(now)
        self._timely[request] = None
        self.length += 1
        self._added_at = max(self._added_at, now)

    def put_back(self, request: _W) -> None:
        self.add(request)
        self._timely.move_to_end(request, last=False)

    def remove(self, request: _W) -> None:
        del (self._timely if request in self._timely else self._late)[request]
        self.length -= 1

    def front(self, count: int) -> list[_W]:
        """Return up to `count` requests to admit next; none if each needs its own `peek`."""
        return [] if self.is_overloaded else list(islice(self._timely, count))

    def remove_front(self, requests: list[_W]) -> None:
        self.length -= len(list(map(self._timely.pop, requests)))

    def _oldest(self) -> _W:
        return next(iter(self._late or self._timely))

    def peek(self, now: float) -> _W:
        """Return the request to admit next. The queue must not be empty."""
        if not self.is_overloaded:
            return next(iter(self._timely or self._late))
        request = self._oldest()
        if 1.25 * self._patience_max < now - request.since < 0.75 * self.timeout - self._delay:
            return request
        limit = now + self._delay - 0.75 * min(self.patience, self.timeout)
        while self._timely:
            if (request := next(iter(self._timely))).since >= limit:
                return request
            self._late[request] = self._timely.pop(request)
        return next(reversed(self._late))

    def pop(self, now: float) -> _W:
        self.remove(request := self.peek(now))
        return request

    def clear(self) -> list[_W]:
        requests = [*self._late, *self._timely]
        for request in requests:
            self.remove(request)
        return requests

    def expire(self, now: float) -> list[_W]:
        """Remove and return the requests that have waited for the whole timeout."""
        expired = []
        while self.length and (request := self._oldest()).since + self.timeout <= now:
            self.on_loss(request, now)
            self.remove(request)
            expired.append(request)
        return expired

    def shed(self, now: float) -> list[_W]:
        """Remove and return the requests that an arrival displaces."""
        refused: list[_W] = []
        if self._shed_until is None:
            return refused
        timeout = self.timeout
        if now >= self._shed_until:
            if self.length <= self._rate * _RESUME_ABOVE * timeout:
                return refused
            self._shed_until = now + _SHED_FOR * timeout
        excess = self.length - 1 - int(self._rate * _WAIT_SHEDDING * timeout)
        for _ in range(min(excess, _SHED_MAX) if self.is_moving(now) else 0):
            if now - (request := self._oldest()).since < _WAIT_MIN * timeout:
                break
            self.remove(request)
            refused.append(request)
            self._shed_at = now
        return refused

    def is_moving(self, now: float) -> bool:
        """Return whether requests complete, so that a long wait is due to load."""
        return now - self.progress_at < self.timeout / 2

    def has_excess(self, now: float) -> bool:
        """Return whether the load exceeds what completes in time."""
        return self.is_overloaded and self.length > 0 and self.is_moving(now)

    def on_loss(self, request: _W, now: float) -> None:
        """Record that a request was cancelled or has timed out. Call it before `remove`."""
        self._losses = min(self._losses + 1, 2 * _LOSSES)
        is_impatient = now < self._impatient_until
        if self._losses >= _LOSSES or (is_impatient and request in self._late):
            waited = max(now - request.since, _PATIENCE_MIN)
            self.patience = min(waited, 1.05 * self.patience) if is_impatient else waited
            longest = self._patience_max if is_impatient else 0.0
            self._patience_max = max(longest, waited) if waited < self.timeout else longest
            self._impatient_until = now + max(self.patience, _CALM * self.timeout)
            self._retarget(now)

    def on_progress(self, count: int, rate: float, delay: float, now: float) -> None:
        """Record `count` results, `delay` seconds after their admission, at `rate` a second."""
        if self._losses:
            self._losses = max(0.0, self._losses - count / _LOSSES)
        self.progress_at, self._rate, self._delay = now, rate, delay
        if self._growth is not None:
            self._growth.extend(now - delay, self.timeout)
        if (wait := self.length / rate + delay) <= _SHED_ABOVE * self.timeout:
            self._suspicion = None
        elif self._suspicion is None:
            self._suspicion = now, wait, self._added_at
        elif now - max(delay, _WAIT_SHEDDING * self.timeout) >= self._suspicion[0]:
            # These requests were admitted later, so the cause is not a single stall.
            if wait >= self._suspicion[1] and self._added_at > self._suspicion[2]:
                self._start_shedding(now)
            self._suspicion = now, wait, self._added_at
        if self.is_overloaded:
            self._retarget(now)

    def _start_shedding(self, now: float) -> None:
        self._shed_until, self._shed_at = now + _SHED_FOR * self.timeout, now
        self._growth = None
        self._retarget(now)

    def _retarget(self, now: float) -> None:
        is_calm = not self.length and now - self._added_at > _CALM * self.timeout
        if is_calm or now - self._shed_at > 2 * _SHED_FOR * self.timeout:
            self._shed_until = None
        if now >= self._impatient_until:
            self.patience = inf
        share = _TARGET if self._shed_until is None else _TARGET_SHEDDING
        self.target = min(share * self.timeout, self.patience / 4)
        self.is_overloaded = self._shed_until is not None or self.patience != inf
