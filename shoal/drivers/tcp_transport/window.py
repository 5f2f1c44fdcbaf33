"""Limits the bytes in flight on one connection. Sans-I/O.

A heartbeat cannot overtake what is already in the buffers of the kernel, a router or a proxy, and
those can hold many seconds of a slow link. The sender therefore follows its data with pings, and
counts the data as in flight until the pong arrives.

The window is `_SIZE_MIN` plus the bytes that the peer has acknowledged within the *horizon*: a
round trip and `_DELAY`. On a link with spare capacity, it doubles with each round trip. On a full
link, a byte waits for about `_DELAY`. The constant term keeps each connection on a shared link
moving, but their shares can be uneven.
"""

from __future__ import annotations

from collections import deque
from typing import Final

_SIZE_MIN: Final = 4096
#: The limit of the window, and so of the event loop's buffer.
SIZE_MAX: Final = 16 << 20
_PINGS_PER_WINDOW: Final = 4
#: The round trip is the shortest of this many, because a full link gives no chance to correct it.
_SAMPLES: Final = 4

# These durations are in election timeouts.
_DELAY: Final = 0.2
_ROUND_TRIP_MAX: Final = 0.4
#: If every pong is late for this long, the path has become longer. A queue would have shrunk.
_LATE_MAX: Final = 5


class Window:
    """The sender subtracts what it writes from `room` and from `until_ping`.

    Attributes:
        room: The bytes that may be sent now.
        step: The bytes between two pings.
        until_ping: The bytes after which the next ping is due.
    """

    def __init__(self, election_timeout: float) -> None:
        self._size = self.room = _SIZE_MIN
        self.step = self.until_ping = _SIZE_MIN // _PINGS_PER_WINDOW
        self._unit = election_timeout
        self._round_trip = self._expires_at = 0.0
        self._round_trips: deque[float] = deque(maxlen=_SAMPLES)
        # For each unanswered ping: its time, the bytes since the previous one, and all in flight.
        self._pings: deque[tuple[float, int, int]] = deque()
        # For each pong within the horizon: its time, and the bytes that it adds to the window.
        self._pongs: deque[tuple[float, int]] = deque()
        self._acknowledged = 0

    @property
    def in_flight(self) -> int:
        return self._size - self.room

    @property
    def since_ping(self) -> int:
        """The bytes that no ping follows yet."""
        return self.step - self.until_ping

    @property
    def awaits_pong(self) -> bool:
        return bool(self._pings)

    def on_ping(self, now: float) -> None:
        self._pings.append((now, self.since_ping, self.in_flight))
        self.until_ping = self.step

    def on_pong(self, now: float) -> None:
        sent_at, size, ahead = self._pings.popleft()
        in_flight, since_ping, duration = self.in_flight - size, self.since_ping, now - sent_at
        if ahead <= _SIZE_MIN or duration < self._round_trip or now > self._expires_at:
            self._round_trips.append(duration)
            self._round_trip = min(*self._round_trips, _ROUND_TRIP_MAX * self._unit)
        horizon = self._round_trip + _DELAY * self._unit
        if duration > horizon:  # Only a part of these bytes has passed within the horizon.
            size = int(size * horizon / duration)
        else:
            self._expires_at = now + _LATE_MAX * self._unit
        self._pongs.append((now, size))
        self._acknowledged += size
        while self._pongs[0][0] < now - horizon:
            self._acknowledged -= self._pongs.popleft()[1]
        self._size = min(_SIZE_MIN + self._acknowledged, SIZE_MAX)
        self.room = self._size - in_flight
        self.step = self._size // _PINGS_PER_WINDOW
        self.until_ping = self.step - since_ping
