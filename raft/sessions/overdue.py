"""Decides which of a client's overdue calls are lost, so that it can free their connections.

A timeout alone does not tell: in a slow cluster, the calls will still return, and a retry would
only begin the wait again. But such a cluster answers roughly in order. The client therefore keeps
its oldest overdue call, and compares it with the calls that it has made since.
"""

from __future__ import annotations

from math import inf


class OverdueCalls:
    """Tracks the calls by the numbers of their attempts, which rise.

    Attributes:
        newest: The last attempt before the latest timeout.
        losses: Rises whenever further calls seem to be lost.
    """

    def __init__(self, retry_timeout: float, request_timeout: float) -> None:
        self._retry_timeout, self._request_timeout = retry_timeout, request_timeout
        self.newest = self.losses = self._lost = self._kept = 0
        self._keep_until = self._abandon_from = self._busy_until = -inf
        self._is_kept_lost = False
        # The newest attempt with a result, and when that result shows that older calls are lost.
        self._served, self._verdict_at = 0, inf

    def is_lost(self, attempt: int) -> bool:
        return self._kept != attempt <= self._lost

    def on_timeout(self, oldest: int, newest: int, now: float) -> None:
        self.newest = newest
        if now >= self._keep_until:
            self._kept, self._is_kept_lost = oldest, False
            self._keep_until = now + self._request_timeout
        self._find_losses(now)

    def on_failure(self, attempt: int) -> None:
        if attempt == self._kept:
            self._keep_until = -inf

    def on_result(self, attempt: int, round_trip: float, now: float) -> None:
        if attempt == self._kept:
            # The calls were only slow. A cancellation closes a connection, and a busy host is slow
            # to set up a new one.
            self._keep_until, self._abandon_from = -inf, now + self._request_timeout
        is_slow = round_trip >= self._retry_timeout / 2
        if is_slow and attempt > self.newest:  # An overdue call may have waited for a connection.
            self._busy_until = now + self._request_timeout
        if attempt > self._served:
            self._served, self._verdict_at = attempt, now
            if is_slow or now < self._busy_until:  # Only silence shows that the pool is blocked.
                self._verdict_at += max(round_trip, self._retry_timeout)
        self._find_losses(now)

    def _find_losses(self, now: float) -> None:
        if not self._abandon_from <= now < self._keep_until:
            return
        # The verdict lasts, because later results include the wait for the blocked connections.
        if self._served > self._kept and now >= self._verdict_at:
            self._is_kept_lost = True
        if self._is_kept_lost and (lost := min(self.newest, self._served)) > self._lost:
            self._lost = lost
            self.losses += 1
