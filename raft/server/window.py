"""The congestion window of one follower: how much bulk data may be in flight to it.

Heartbeats share a link with entries and snapshots. The window grows while a round trip takes less
than a quarter of the election timeout, and shrinks when it takes longer, so that the link is busy
and its queue is short.

Followers on one uplink share it in proportion to their windows, and a common delay target keeps
unequal windows unequal. A starved follower therefore has a higher target, so the others yield.

One message at a time is timed. Its acknowledgement also waits for the follower's disk, so the round
trip of a later heartbeat counts instead if it is shorter.

Source: RFC 6817 (LEDBAT) for the delay target; RFC 5681 and RFC 6928 for slow start.
"""

from __future__ import annotations

from math import inf
from typing import Final

#: The smallest window in bytes. Transfers start with it, because many may start at once.
WINDOW_MIN: Final = 4096
#: The window of each follower when a term begins.
WINDOW_FIRST: Final = 16384
#: The delay target, as a fraction of the election timeout.
_TARGET: Final = 0.25
#: The target of a starved follower, which still leaves most of the timeout for a heartbeat.
_TARGET_STARVED: Final = 0.375


class Window:
    """A delay-based congestion window. A position is a log index or a snapshot offset.

    Attributes:
        size: The window in bytes.
        position: The end of the message that is being timed; 0 if there is none.
    """

    def __init__(self) -> None:
        self.size = WINDOW_MIN
        self.position = self._inflight = self._round = 0
        self._sent_at = self._round_at = 0.0
        self._heartbeat_delay = self._base_delay = self._threshold = inf

    def piece(self, count: int) -> int:
        """Return the message size with which `count` messages fill the window."""
        return max(WINDOW_MIN, self.size // count)

    def sent(self, position: int, inflight: int, now: float) -> None:
        """Time the last message of a burst, after which `inflight` bytes are unacknowledged."""
        if not self.position or now == self._sent_at:
            self.position, self._inflight, self._sent_at = position, inflight, now
            self._round, self._heartbeat_delay = 0, inf

    def heartbeat_sent(self, number: int, now: float) -> None:
        if not self._round:
            self._round, self._round_at = number, now

    def heartbeat_answered(self, number: int, now: float) -> None:
        if 0 < self._round <= number:
            self._heartbeat_delay = min(self._heartbeat_delay, now - self._round_at)
            # On a shared uplink, all data may wait behind another follower's, unlike a heartbeat.
            self.observe(self._heartbeat_delay)

    def observe(self, delay: float) -> None:
        """Record the round trip of a message that is not timed."""
        self._base_delay = min(self._base_delay, delay)

    def acknowledged(
        self, position: int, now: float, election_timeout: float, *, is_starved: bool = False
    ) -> None:
        """Resize the window if the timed message has arrived."""
        if not 0 < self.position <= position:
            return
        self.position = 0
        delay = min(now - self._sent_at, self._heartbeat_delay)
        self._base_delay = min(self._base_delay, delay)
        share = _TARGET_STARVED if is_starved else _TARGET
        target = max(election_timeout * share, self._base_delay + election_timeout / 10)
        growth = 2.0 if self.size < self._threshold else 1.125
        if now - self._sent_at > 2 * target:  # A slow disk allows only few steps.
            growth *= growth
        fitting = int(self._inflight * target / max(delay, target / growth))
        if delay <= target:
            self.size = max(self.size, fitting)
        elif self.size > WINDOW_MIN:
            self.size = max(WINDOW_MIN, min(self.size, fitting))
        else:
            # The delay has another cause, such as a longer path. Follow it in steps: a passing
            # queue would otherwise raise this follower's target, and it would starve the others.
            step = self._base_delay + election_timeout / 20
            self._base_delay = max(self._base_delay, min(delay, step, election_timeout / 2))

    def lost(self) -> None:
        """Shrink the window, because the link's queue may be shorter than the delay target."""
        self.position = 0
        self.size = max(WINDOW_MIN, self.size * 3 // 4)
        self._threshold = float(self.size)
