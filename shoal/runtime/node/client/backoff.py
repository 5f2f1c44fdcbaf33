"""The delay before a retry, which grows while a client's requests keep failing."""

from __future__ import annotations

from math import inf
from random import Random
from typing import Final

#: The range of the delay without backoff, in seconds.
PAUSE: Final = (0.01, 0.1)

#: The backoff in seconds after one second of failures, and its limit. It doubles about every
#: second, so it stays small during an election.
BACKOFF, BACKOFF_MAX = 0.05, 1.0

#: Seconds without a failure that end an outage: more than a delay plus a connection's timeout.
RESET_AFTER: Final = 7.0

#: Seconds of failures after which an election no longer explains them.
LONG_OUTAGE: Final = 4.0


class Backoff:
    """Shared by a client's requests, so that a new request does not start from the beginning."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._first_failure = self._last_failure = -inf

    def reset(self) -> None:
        self._last_failure = -inf

    def is_long_outage(self, now: float) -> bool:
        has_lasted = self._last_failure - self._first_failure > LONG_OUTAGE
        return has_lasted and now - self._last_failure <= RESET_AFTER

    def after_redirect(self) -> float:
        return self._rng.uniform(*PAUSE) / 2

    def after_failure(self, now: float, limit: float) -> float:
        """Return the delay before the next attempt; `limit` caps the backoff."""
        if now - self._last_failure > RESET_AFTER:
            self._first_failure = now
        self._last_failure = now
        growth = 2 ** min(now - self._first_failure, 10.0) - 1
        backoff = max(0.0, min(BACKOFF * growth, BACKOFF_MAX, limit))
        return self._rng.uniform(PAUSE[0] + backoff / 2, PAUSE[1] + backoff)
