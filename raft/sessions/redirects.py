"""Decides whether a slow server may redirect a client's commands.

A client cannot see whether a name stands for one server or for a balancer. It follows redirects
until they seem to lead nowhere, and then insists on being served. The evidence is collected over
all commands: they take turns on the connections, so one command's retries can take many seconds.
"""

from __future__ import annotations

from math import inf
from typing import Final

from raft.sessions.requests import without_mark

#: The redirects that one command follows. A balancer rarely picks a slow server so often in a row.
_COUNT_MAX: Final = 6


class Redirects:
    """Tracks a run of redirects, which ends when a server accepts a marked command."""

    def __init__(self, retry_timeout: float, request_timeout: float) -> None:
        self._retry_timeout, self._request_timeout = retry_timeout, request_timeout
        self._round_trip = 0.0  # of the latest result
        self.reset()

    def reset(self) -> None:
        """End the run, because the client has reached a server that is not slow."""
        self._count = 0
        self._first = self._since = inf  # the number of the run's first attempt, and its time
        self._probe_at: float | None = None  # None unless the client insists

    def mark(self, redirects: int, now: float) -> bool:
        """Decide whether to mark a command that has been redirected `redirects` times."""
        if self._probe_at is None:
            return redirects < _COUNT_MAX
        # A redirected command waits for a connection twice, so a probe needs time to spare.
        if redirects or now < self._probe_at or self._round_trip > self._request_timeout / 4:
            return False
        self._probe_at = now + self._retry_timeout
        return True

    def on_redirect(self, attempt: int, now: float) -> None:
        if not self._count:
            self._first, self._since = attempt, now
        self._count += 1
        # A redirect returns sooner than a result, so a short run proves nothing.
        is_long = self._count >= _COUNT_MAX and now - self._since >= self._retry_timeout / 4
        if is_long and self._probe_at is None:
            self._probe_at = now + self._retry_timeout

    def on_result(self, attempt: int, request: bytes, round_trip: float) -> None:
        self._round_trip = round_trip
        # The slow server itself may have accepted an earlier attempt, or one without the mark.
        if attempt > self._first and without_mark(request)[1]:
            self.reset()
