"""State shared by all parts of a `SerfEvents`: clocks, randomness, timers, outputs, counters.

This module owns the output queue, and keeps one record for each broadcast that memberlist is still
gossiping. The module does not interpret the broadcasts' payloads.
"""

from __future__ import annotations

import math
from collections import deque
from random import Random

from attrs import define

from serfevents.backlog import Backlog
from serfevents.config import Config
from serfevents.errors import QueueFull
from serfevents.lamport import LamportClock
from serfevents.outputs import Broadcast, Kind, Output, PayloadRejected, Remember, SendReply
from serfevents.records import Address, Clock, EventClock, QueryClock, Record, Recovered
from serfevents.stats import Stats
from serfevents.timers import Timer, Timers

Source = str | Address | None

_PLURAL = {Kind.INTENT: "intents", Kind.QUERY: "queries", Kind.EVENT: "user events"}

#: A message is assumed to have reached all n members after SETTLE_ROUNDS x ceil(log10(n + 1))
#: gossip rounds. Source: serf/config.go QueryTimeoutMult.
SETTLE_ROUNDS = 16


@define
class Queued:
    """A broadcast that memberlist is still gossiping.

    Attributes:
        ltime: The Lamport time of an event or a query.
        at: When the broadcast was queued.
        is_own: Whether this member started the broadcast, as opposed to forwarding it.
        is_finished: Whether the broadcast is a query of this member that has finished.
    """

    ltime: int
    at: float
    is_own: bool
    is_finished: bool = False


class Core:
    """The state shared by all parts of a `SerfEvents`.

    Attributes:
        rng: The only source of randomness.
        now: The latest time that was passed to the `SerfEvents`, in seconds. The value never
            decreases.
        outputs: The outputs that have not been polled yet, oldest first.
        clock: The Lamport clock of intents (the messages that announce a join or a leave).
        gossiped_query_ltime: The newest Lamport time of a broadcast query. A snapshot records it
            instead of `query_clock`, which direct queries may have moved ahead of other members.
        leaving: Whether `leave` was called without a later `rejoin`. A leaving member does not
            refute leave intents about itself.
        member_count: The number of known members. The estimated time for gossip to spread depends
            on this number. If `queue_depth_min` is set, the queue limit also depends on it.
        queued: For each kind, the unfinished broadcasts by `Broadcast.number`, oldest first.
        own_depths: For each kind, how many of those broadcasts this member started.
        backlogs: One `Backlog` for the user events in flight, and one for the queries in flight.
    """

    __slots__ = (
        "_numbers",
        "_remember_timer",
        "_remembered",
        "backlogs",
        "clock",
        "config",
        "event_clock",
        "gossiped_query_ltime",
        "leaving",
        "member_count",
        "name",
        "now",
        "outputs",
        "own_depths",
        "query_clock",
        "queued",
        "rng",
        "stats",
        "timers",
    )

    def __init__(
        self, name: str, config: Config, rng: Random, now: float, recovered: Recovered
    ) -> None:
        self.name = name
        self.config = config
        self.rng = rng
        self.now = now
        self.outputs: deque[Output] = deque()
        self.timers = Timers()
        self.stats = Stats()
        self.leaving = False
        self.member_count = 1
        self.queued: dict[Kind, dict[int, Queued]] = {
            kind: {} for kind in (Kind.INTENT, Kind.QUERY, Kind.EVENT)
        }
        self.own_depths = dict.fromkeys(Kind, 0)
        self.backlogs = {
            Kind.EVENT: Backlog(config.event_buffer),
            Kind.QUERY: Backlog(config.query_buffer),
        }
        self._numbers = 0
        # The first Lamport time is 1, so that 0 can mean that no message has been seen.
        self.clock, self.event_clock, self.query_clock = (LamportClock(1) for _ in range(3))
        self.clock.witness(recovered.clock)
        self.event_clock.witness(recovered.event_clock)
        self.query_clock.witness(recovered.query_clock)
        self.gossiped_query_ltime = recovered.query_clock
        self._remembered = self._times()
        self._remember_timer: Timer | None = None

    # --- outputs -----------------------------------------------------------------------------

    def emit(self, output: Output) -> None:
        self.outputs.append(output)

    def reject(self, source: Source, reason: str, detail: str = "") -> None:
        """Emit `PayloadRejected` for a dropped message or part of a message, and count `reason`."""
        self.stats.reject(reason)
        self.outputs.append(PayloadRejected(source, reason, detail))

    def reply(self, to: Address, name: str, payload: bytes) -> None:
        """Emit `SendReply` to send `payload` directly to the member `name` at the address `to`."""
        self.stats.messages_sent += 1
        self.stats.bytes_sent += len(payload)
        self.outputs.append(SendReply(to, name, payload))

    def next_number(self) -> int:
        """Return a new locally unique number to identify a query, broadcast or keyring change."""
        self._numbers += 1
        return self._numbers

    # --- broadcasts --------------------------------------------------------------------------

    def depth(self, kind: Kind) -> int:
        """Return the number of queued broadcasts of a kind."""
        return len(self.queued[kind])

    @property
    def depth_max(self) -> int:
        """The maximum number of queued broadcasts of each kind.

        Source: serf/serf.go getQueueMax.
        """
        config = self.config
        if not config.queue_depth_min:
            return config.queue_depth_max
        return max(config.queue_depth_min, 2 * self.member_count)

    def require_room(self, kind: Kind) -> None:
        """Check that the gossip queue for messages of type `kind` has room for another broadcast.

        Forwarded events and queries count, because they show that the cluster is overloaded with
        that kind. Forwarded intents do not: an ordinary rolling restart fills their queue.
        """
        depth = self.own_depths[kind] if kind is Kind.INTENT else self.depth(kind)
        if depth >= (limit := self.depth_max):
            raise QueueFull(_PLURAL[kind], limit)

    def require_window(self, kind: Kind) -> None:
        """Check that a new event or query can be sent without causing an earlier one to be lost.

        Raises:
            QueueFull: The new message would advance the Lamport clock so far that receivers would
                reject an earlier message, which is still being gossiped, as too old.
        """
        is_event = kind is Kind.EVENT
        clock = self.event_clock if is_event else self.query_clock
        if not self.backlogs[kind].has_room(clock.time, self.now):
            window = self.config.event_buffer if is_event else self.config.query_buffer
            raise QueueFull(f"{_PLURAL[kind]} in flight", window)

    def rounds(self, count: int) -> float:
        """Return the duration in seconds of `count` gossip rounds, scaled by the cluster's size."""
        return count * self.config.gossip_interval * math.ceil(math.log10(self.member_count + 1))

    def still_gossiped(self, kind: Kind, ltime: int) -> None:
        """Record that a peer is still gossiping an event or query with Lamport time `ltime`."""
        self.backlogs[kind].seen(ltime, self.now + self.rounds(SETTLE_ROUNDS))

    def pass_on(self, kind: Kind, payload: bytes, key: str | None = None, ltime: int = 0) -> None:
        """Re-gossip a received message unchanged, unless the broadcast queue for `kind` is full.

        An intent has a `key`, by which a later broadcast replaces it. Other kinds have an `ltime`.
        """
        if self.depth(kind) >= self.depth_max:
            self.stats.reject("queue-full")
        else:
            self._queue(kind, payload, key, Queued(ltime, self.now, is_own=False))

    def originate(self, kind: Kind, payload: bytes, ltime: int = 0, key: str | None = None) -> int:
        """Broadcast a message that starts at this member; return the broadcast's number."""
        self.own_depths[kind] += 1
        return self._queue(kind, payload, key, Queued(ltime, self.now, is_own=True))

    def _queue(self, kind: Kind, payload: bytes, key: str | None, queued: Queued) -> int:
        number = self.next_number()
        self.queued[kind][number] = queued
        if kind is not Kind.INTENT:
            self.backlogs[kind].add(number, queued.ltime)
        self.stats.messages_sent += 1
        self.stats.bytes_sent += len(payload)
        self.outputs.append(Broadcast(number, payload, kind, key, not queued.is_own))
        return number

    def broadcast_finished(self, number: int) -> bool:
        """Record that a broadcast has left the gossip queue.

        Return False if no queued broadcast has this number.
        """
        for kind, queue in self.queued.items():
            if (queued := queue.pop(number, None)) is not None:
                self.own_depths[kind] -= queued.is_own
                if kind is not Kind.INTENT:
                    settled_at = self.now + self.rounds(SETTLE_ROUNDS)
                    self.backlogs[kind].remove(number, queued.ltime, settled_at)
                return True
        return False

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        for kind, queue in self.queued.items():
            assert self.own_depths[kind] == sum(each.is_own for each in queue.values())
        for kind, backlog in self.backlogs.items():
            assert sorted(backlog) == list(self.queued[kind])

    # --- Lamport clocks ----------------------------------------------------------------------

    def witness(self, clock: LamportClock, ltime: int, source: Source) -> bool:
        """Advance `clock` past `ltime` and return True, or reject a time that is too far ahead."""
        if ltime < clock.time:
            return True
        if ltime - clock.time > self.config.ltime_jump_max:
            self.reject(
                source,
                "ltime-too-far",
                f"the message's Lamport time {ltime} is too far ahead of the local clock "
                f"({clock.time})",
            )
            return False
        clock.witness(ltime)
        self.clock_moved()
        return True

    def clock_moved(self) -> None:
        """Schedule saving the Lamport clocks to the snapshot file, if snapshots are enabled."""
        if self._remember_timer is None and self.config.snapshot:
            at = self.now + self.config.remember_interval
            self._remember_timer = self.timers.arm(at, self._remember_clocks)

    def remember(self, record: Record) -> None:
        """Ask the driver to append `record` to the snapshot file, if snapshots are enabled."""
        if self.config.snapshot:
            self.outputs.append(Remember(record))

    def remember_clocks(self) -> None:
        """Emit a `Remember` output for each Lamport clock whose current value is not yet saved."""
        self.timers.cancel(self._remember_timer)
        self._remember_clocks(None)

    def _remember_clocks(self, _: object) -> None:
        self._remember_timer = None
        times = self._times()
        records: tuple[type[Clock | EventClock | QueryClock], ...] = (Clock, EventClock, QueryClock)
        for record, time, before in zip(records, times, self._remembered, strict=True):
            if time != before:
                # Persist the newest time seen, not the next time. Source: serf/snapshot.go
                # updateClock.
                self.remember(record(time - 1))
        self._remembered = times

    def _times(self) -> tuple[int, int, int]:
        return self.clock.time, self.event_clock.time, self.gossiped_query_ltime + 1
