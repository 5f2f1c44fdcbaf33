"""The queue in which requests wait for admission, and its policy under overload.

Requests leave in order of arrival, so that a burst completes if it can. These rules change that, in
this order. `tests/benchmarks/bench_overload.py` names the scenario that needs each.

1. Patience. If many callers give up, their wait is the queue's `patience`. Requests that would
   finish later than that yield to the others, and then leave newest first.
2. Ageing. A request that has outlasted all impatient callers goes first, because its caller waits.
3. Prediction. The queue sheds load if it cannot drain within the timeout, and still grows.
4. Growth. It also sheds load if it is long, and has grown for about a timeout. Callers that leave
   without cancelling, and retry, show in no other way.
5. Shedding. The queue then stays short: each arrival makes it refuse its oldest requests.
6. Minimum wait. No request is refused at once, so callers that retry at once do not spin.
7. Probing. Shedding stops after a timeout, until the queue is long again. A fixed number of callers
   that retry looks like a flood until they are allowed to wait.
8. Calm. A queue that has been unused for a while forgets the overload.

Source: Maurer, "Fail at Scale" (controlled delay and adaptive LIFO).
"""

from __future__ import annotations

from collections import OrderedDict
from itertools import islice
from math import inf
from typing import Final, Generic, NamedTuple, Protocol, TypeVar

#: Callers are impatient once this many have given up. As many results make up for one of them.
_LOSSES: Final = 8
#: Seconds. Callers that give up sooner, such as those of hedged calls, cannot be served anyway.
_PATIENCE_MIN: Final = 0.25
#: The part of a caller's wait that a request may use up. The rest allows for a wrong estimate.
USABLE: Final = 0.75
#: The part of the patience that admitted work may take, so that a request has time to queue too.
_TARGET_IMPATIENT: Final = 0.25
#: A request has outlasted the impatient callers at this multiple of their longest wait.
_OUTLASTED: Final = 1.25
#: A queue that has grown in this many periods holds neither a burst nor a fixed number of callers.
_GROWING_PERIODS: Final = 7
#: What a period without growth takes from that count. Random arrivals cause a few such periods.
_QUIET_PERIOD: Final = 0.25

# Durations, as fractions of the request timeout.
#: Admitted work. It leaves most of the timeout for the queue.
_TARGET: Final = 0.4
#: Admitted work while shedding. Callers that do not cancel may wait for much less than the timeout.
_TARGET_SHEDDING: Final = 0.05
#: The queue while shedding: just enough to keep the window full. A shorter wait is not a queue.
_WAIT_SHORT: Final = 0.025
#: The wait before a refusal, which limits the rate of retries.
_WAIT_MIN: Final = 0.002
#: A long queue: with the log's backlog, it nearly fills the timeout. A lower value refuses loads
#: that fit, because the servers' shares vary; a higher one slows recovery from a stall.
_WAIT_LONG: Final = 0.8
#: A queue that cannot drain in time, with a margin for the estimate.
_WAIT_HOPELESS: Final = 1.1
#: A period of growth: long enough to average random arrivals.
_PERIOD: Final = 0.1
#: The time without arrivals or cancellations that ends an overload. It outlasts a retry's pause.
_CALM: Final = 0.2


class Waiter(Protocol):
    since: float


_W = TypeVar("_W", bound=Waiter)


class _Suspicion(NamedTuple):
    """The time at which a queue was found too long, its predicted wait, and its last arrival."""

    since: float
    wait: float
    added_at: float


class _Growth:
    """How a queue has grown since it was last empty."""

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
        # A trickle of arrivals behind a burst is not a flood.
        is_busy = self._arrivals > rate * elapsed / 2 and length > rate * _WAIT_LONG * timeout
        self._periods = max(0.0, self._periods + (1 if self._has_grown else -_QUIET_PERIOD))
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
        self._shed_until: float | None = None  # in the past while probing
        self._suspicion: _Suspicion | None = None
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
        elif now - self._empty_at > _WAIT_SHORT * self.timeout:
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
        for request in requests:
            del self._timely[request]
        self.length -= len(requests)

    def _oldest(self) -> _W:
        return next(iter(self._late or self._timely))

    def peek(self, now: float) -> _W:
        """Return the request to admit next. The queue must not be empty."""
        if not self.is_overloaded:
            return next(iter(self._timely or self._late))
        request = self._oldest()
        if (
            _OUTLASTED * self._patience_max
            < now - request.since
            < USABLE * self.timeout - self._delay
        ):
            return request
        limit = now + self._delay - USABLE * min(self.patience, self.timeout)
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
            if self.length <= self._rate * _WAIT_LONG * timeout:
                return refused
            self._shed_until = now + timeout
        excess = self.length - 1 - int(self._rate * _WAIT_SHORT * timeout)
        for _ in range(excess if self.is_moving(now) else 0):
            if now - (request := self._oldest()).since < _WAIT_MIN * timeout:
                break
            self.remove(request)
            refused.append(request)
            self._shed_at = now
        return refused

    def is_moving(self, now: float) -> bool:
        """Return whether requests complete, so that a long wait is due to load."""
        return now - self.progress_at < self.timeout / 2

    def longest_wait(self, now: float) -> float:
        return now - self._oldest().since if self.length else 0.0

    def has_excess(self, now: float) -> bool:
        """Return whether the load exceeds what completes in time."""
        return self.is_overloaded and self.length > 0 and self.is_moving(now)

    def on_loss(self, request: _W, now: float) -> None:
        """Record that a request was cancelled or has timed out. Call it before `remove`."""
        self._losses = min(self._losses + 1, 2 * _LOSSES)
        is_impatient = now < self._impatient_until
        if self._losses >= _LOSSES or (is_impatient and request in self._late):
            self.patience = waited = max(now - request.since, _PATIENCE_MIN)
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
        if (wait := self.length / rate + delay) <= _WAIT_HOPELESS * self.timeout:
            self._suspicion = None
        elif self._suspicion is None:
            self._suspicion = _Suspicion(now, wait, self._added_at)
        elif now - max(delay, _WAIT_SHORT * self.timeout) >= self._suspicion.since:
            # These requests were admitted later, so the cause is not a single stall.
            if wait >= self._suspicion.wait and self._added_at > self._suspicion.added_at:
                self._start_shedding(now)
            self._suspicion = _Suspicion(now, wait, self._added_at)
        if self.is_overloaded:
            self._retarget(now)

    def _start_shedding(self, now: float) -> None:
        self._shed_until, self._shed_at = now + self.timeout, now
        self._growth = None
        self._retarget(now)

    def _retarget(self, now: float) -> None:
        is_calm = not self.length and now - self._added_at > _CALM * self.timeout
        # Without a refusal in a period of shedding and one of probing, the overload has ended.
        if is_calm or now - self._shed_at > 2 * self.timeout:
            self._shed_until = None
        if now >= self._impatient_until:
            self.patience = inf
        share = _TARGET if self._shed_until is None else _TARGET_SHEDDING
        self.target = min(share * self.timeout, _TARGET_IMPATIENT * self.patience)
        self.is_overloaded = self._shed_until is not None or self.patience != inf
