"""Flow control for the commands that a follower forwards to its leader.

A congestion window bounds the bytes that the leader has not answered, so that responses to
heartbeats do not wait behind commands. A message is lost once the leader has answered a later one,
and enough time has passed to rule out reordering. While responses are missing, the follower sends
empty proposals, which the leader rejects. A slow link therefore never carries a copy.

Source: RFC 8985 (RACK-TLP).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection
from math import inf

from attrs import define

from raft.messages import ProposeResponse
from raft.server.core import Core
from raft.server.forwarding import Forwarding
from raft.server.snapshot_sending import BACKOFF_MAX
from raft.server.window import WINDOW_FIRST, Window


@define
class _Message:
    sent_at: float
    entries: list[bytes]
    size: int = 0


class Pipeline:
    """Delivers entries to one leader, until it has accepted or rejected each.

    `wanted` holds the entries that are still worth sending again. `on_rejected` is called with the
    entries of a message that the leader rejected.

    Attributes:
        queued: The entries that wait for room in the window.
        due: When `probe` must be called; infinite if no message is in flight.
    """

    def __init__(
        self,
        core: Core,
        forwarding: Forwarding,
        leader: str,
        wanted: Collection[bytes],
        on_rejected: Callable[[list[bytes]], None],
        *,
        now: float,
    ) -> None:
        self._core = core
        self._forwarding = forwarding
        self._leader = leader
        self._wanted = wanted
        self._on_rejected = on_rejected
        self.queued: OrderedDict[bytes, None] = OrderedDict()
        self.due = inf
        self._window = Window()  # It starts small, because many groups may share the link.
        self._in_flight: dict[int, _Message] = {}  # by request number, which increases
        self._size = 0
        self._piece = self._window.piece(4)  # the size up to which entries share a message
        self._round_trip = core.config.election_timeout
        # The shortest round trip per byte so far, which bounds the time to transmit a message.
        self._pace = inf
        # A probe ahead of all entries measures the round trip without a queue.
        self._first_probe = (forwarding.probe(leader), now)

    @property
    def unanswered_size(self) -> int:
        """The bytes of the entries in flight."""
        return self._size

    def add(self, entry: bytes, now: float) -> None:
        """Send an entry, or queue it if the window is full."""
        if not self.queued and self._has_room():
            self._send(entry, now)
        else:
            self.queued[entry] = None

    def _has_room(self) -> bool:
        if self._size < self._window.size:
            return True
        # With one message at a time, the link would be idle for half of each round trip.
        is_quick = self._size * self._pace < self._core.config.election_timeout
        return len(self._in_flight) == 1 and is_quick

    def _send(self, entry: bytes, now: float) -> None:
        window = self._window
        number = self._forwarding.send(self._leader, entry, self._piece)
        if (message := self._in_flight.get(number)) is None:
            if not self._in_flight:
                self.due = now + self._core.config.heartbeat_interval
            message = self._in_flight[number] = _Message(now, [])
        message.entries.append(entry)
        message.size += len(entry)
        self._size = size = self._size + len(entry)
        if 2 * size > window.size:
            window.sent(number, size, now)

    def probe(self, now: float) -> None:
        """Provoke a response, which shows whether the messages in flight are lost."""
        self._forwarding.probe(self._leader)
        self.due = now + self._core.config.heartbeat_interval

    def on_response(self, response: ProposeResponse) -> None:
        """Free the window of the answered message and of lost ones, and fill it again."""
        if response.source != self._leader:
            return
        now = self._core.now
        if response.request == self._first_probe[0]:
            self._window.observe(now - self._first_probe[1])
        if (message := self._in_flight.pop(response.request, None)) is not None:
            self._size -= message.size
            self._measure(response.request, message, now)
            if response.reason is not None:
                self._on_rejected(message.entries)
        if self._in_flight:
            self._requeue_lost(response.request, now)
        self.due = now + self._core.config.heartbeat_interval if self._in_flight else inf
        while self.queued and self._has_room():
            self._send(self.queued.popitem(last=False)[0], now)

    def _measure(self, number: int, message: _Message, now: float) -> None:
        window = self._window
        self._round_trip = delay = now - message.sent_at
        if delay < self._pace * message.size:
            self._pace = delay / message.size
        if 0 < window.position <= number:
            window.acknowledged(number, now, self._timeout(message))
        # Smaller messages keep a slow link busy in both directions, but cost CPU time.
        is_slow = 16 * delay > self._core.config.election_timeout
        self._piece = window.piece(4) if is_slow else WINDOW_FIRST

    def _timeout(self, answered: _Message) -> float:
        """Return the timeout from which the window derives its delay target.

        The leader's window measures the same round trip. Yield to it while most entries wait to be
        replicated, because forwarding faster would only delay them.
        """
        in_flight = sum(len(each.entries) for each in (answered, *self._in_flight.values()))
        accepted = len(self._wanted) - len(self.queued) - in_flight
        return self._core.config.election_timeout / (2 if accepted > 2 * in_flight else 1)

    def _requeue_lost(self, answered: int, now: float) -> None:
        timeout = self._core.config.election_timeout
        wait_max, lost = BACKOFF_MAX * timeout, []
        # Small messages say little about the link's bandwidth. `Outbox._pause` assumes the same.
        pace = min(self._pace, timeout / WINDOW_FIRST)
        for number, message in self._in_flight.items():
            if number > answered:
                break
            # A transport may let small messages overtake a large one.
            expected = max(self._round_trip, message.size * pace)
            if now - message.sent_at >= min(1.5 * expected, wait_max):
                lost.append(number)
        for number in reversed(lost):
            message = self._in_flight.pop(number)
            self._size -= message.size
            for entry in reversed(message.entries):
                if entry in self._wanted:
                    self.queued[entry] = None
                    self.queued.move_to_end(entry, last=False)
        if lost:
            self._window.lost()
