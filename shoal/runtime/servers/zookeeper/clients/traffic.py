"""Packet counts and latencies of clients."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from math import ceil, inf
from time import perf_counter, time


class Traffic:
    """The packet counts and latencies of one connection, or the totals of several connections.

    Attributes:
        received: The number of requests.
        sent: The number of responses and watch events that were sent.
        answered: The number of responses.
        waited: The sum of the latencies of all responses, in seconds.
        shortest, longest: The minimum and maximum latency, in seconds.
        began: The start time of these statistics, in seconds since the epoch.
        last_request: The header of the latest request: its xid and its type.
        last_zxid, last_latency, last_answered_at: The zxid of the latest response, its latency in
            seconds, and the `perf_counter` value at which the response was sent.
    """

    __slots__ = (
        "_waiting",
        "answered",
        "began",
        "last_answered_at",
        "last_latency",
        "last_request",
        "last_zxid",
        "longest",
        "received",
        "sent",
        "shortest",
        "waited",
    )

    def __init__(self) -> None:
        self.reset()
        # The arrival time of each outstanding request; responses are sent in request order.
        self._waiting: deque[float] = deque()

    def reset(self) -> None:
        """Set the statistics to zero; requests without a response stay outstanding."""
        self.received = self.sent = self.answered = self.last_zxid = 0
        self.waited = self.longest = self.last_latency = 0.0
        self.shortest = inf
        self.began, self.last_answered_at = time(), perf_counter()
        self.last_request = b""

    @property
    def outstanding(self) -> int:
        """The number of requests that have been received but not yet responded to."""
        return len(self._waiting)

    @property
    def latency(self) -> tuple[int, float, int]:
        """The minimum, average and maximum latency in milliseconds; the maximum is rounded up."""
        if not self.answered:
            return 0, 0.0, 0
        average = round(1000 * self.waited / self.answered, 4)
        return int(1000 * self.shortest), average, ceil(1000 * self.longest)

    def ask(self) -> None:
        """Count a received request, and record its arrival time."""
        self.received += 1
        self._waiting.append(perf_counter())

    def answer(self, zxid: int) -> None:
        """Record that the oldest outstanding request got a response, and record its latency."""
        self.last_answered_at = now = perf_counter()
        self.last_latency = waited = now - self._waiting.popleft()
        self.last_zxid = zxid
        self.sent += 1
        self.answered += 1
        self.waited += waited
        if not self.shortest <= waited <= self.longest:
            self.shortest = min(self.shortest, waited)
            self.longest = max(self.longest, waited)

    def end(self) -> None:
        """Discard the outstanding requests, which will get no response."""
        self._waiting.clear()


def total(parts: Iterable[Traffic]) -> Traffic:
    """Return the combined packet counts and latencies of several connections."""
    found = Traffic()
    for part in parts:
        found.received += part.received
        found.sent += part.sent
        found.answered += part.answered
        found.waited += part.waited
        found.shortest = min(found.shortest, part.shortest)
        found.longest = max(found.longest, part.longest)
        found._waiting.extend(part._waiting)  # noqa: SLF001 - its own
    return found
