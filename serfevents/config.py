"""The settings of `SerfEvents`, with their units and defaults.

Validation happens on construction, so every `Config` is valid.

Source: serf/config.go; `Config.agent` returns the defaults of the `serf agent` command.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from attrs import Attribute, evolve, field, frozen

#: The supported Serf protocol versions. Version 3 adds tags, and version 4 adds queries.
PROTOCOL_VERSION_MIN: Final = 2
PROTOCOL_VERSION_MAX: Final = 5

#: The hard size limit of a user event, in bytes. Source: serf/serf.go UserEventSizeLimit.
USER_EVENT_SIZE_MAX: Final = 9 * 1024

#: The default `state_size_max`. Source: memberlist/net.go maxPushStateBytes.
STATE_SIZE_MAX: Final = 20 << 20

_Check = Callable[[Any, "Attribute[Any]", Any], None]


def _number(low: float, high: float, *, kind: type = float) -> _Check:
    allowed, expected = ((int,), "an integer") if kind is int else ((int, float), "a number")

    def check(_: object, attribute: Attribute[Any], value: object) -> None:
        if isinstance(value, bool) or not isinstance(value, allowed):
            raise TypeError(f"{attribute.name} must be {expected}, not {value!r}")
        assert isinstance(value, (int, float))
        if not (math.isfinite(value) and low <= value <= high):
            raise ValueError(f"{attribute.name} must be within [{low}, {high}], not {value!r}")

    return check


def _flag(_: object, attribute: Attribute[Any], value: object) -> None:
    """Raise `TypeError` unless `value` equals True or False; "false" is rejected, for example."""
    if value not in (False, True):
        raise TypeError(f"{attribute.name} must be a bool, not {value!r}")


def _seconds(low: float = 0.001, high: float = 1e9) -> _Check:
    return _number(low, high)


def _count(low: int, high: int) -> _Check:
    return _number(low, high, kind=int)


@frozen(kw_only=True)
class Config:
    """The settings of one member's `SerfEvents`. Durations are in seconds, sizes in bytes.

    Attributes:
        protocol_version: Serf's protocol version, 2 to 5. Below version 3, only the tag `role` is
            sent. Below version 4, this member cannot send queries.
        gossip_interval: The gossip interval that memberlist is configured with; the default query
            timeout is a multiple of this interval.
        event_buffer: The number of recent Lamport clock values for which user events are stored.
            The stored events are used to detect duplicates. A push/pull carries the newest of them,
            up to about `event_buffer` x `user_event_size_limit` bytes. If a peer with a larger
            buffer replays older events, this member drops those events.
        event_buffer_size_max: Maximum total size of the buffered events; the oldest events are
            evicted first.
        query_buffer: The number of recent Lamport clock values for which queries are remembered, to
            detect duplicates.
        query_ids_max: Maximum number of broadcast queries, and of direct queries, remembered for
            duplicate detection.
        user_event_size_limit: Maximum size of this member's user events. The limit applies to the
            name plus the payload, and also to the encoded message.
        query_size_limit: Maximum encoded size of this member's queries.
        query_response_size_limit: Maximum encoded size of the responses that this member sends. For
            other members' responses that this member relays, the limit is this value or 2048 bytes,
            whichever is larger.
        query_timeout_mult: The multiplier of the default query timeout, which is
            `query_timeout_mult` x `gossip_interval` x ceil(log10(n + 1)) for n alive or leaving
            members.
        open_queries_max: Maximum number of this member's queries that await responses.
        pending_queries_max: Maximum number of received queries that await this member's response;
            the oldest queries are evicted first.
        direct_query_max: Maximum number of recipients of a query with `broadcast=False`.
        reap_interval: Interval between checks for members whose `reconnect_timeout` or
            `tombstone_timeout` has expired.
        reconnect_interval: Interval at which this member may try to contact one failed member; 0
            disables the attempts. The probability of an attempt is the number of failed members
            divided by the number of alive or leaving members.
        reconnect_timeout: How long a failed member stays in the member list, and is eligible for
            reconnection attempts.
        tombstone_timeout: How long a member that left stays in the member list.
        recent_intent_timeout: How long an intent (a message that announces a join or a leave) is
            stored if it refers to an unknown member. A push/pull that repeats it restarts the time.
        recent_intents_max: Maximum number of stored intents about unknown members; the oldest
            intents are evicted first.
        members_max: Maximum number of known members. At the limit, a new member replaces the member
            that failed earliest or, if none has failed, the member that left earliest. If no member
            has failed or left, the new member is rejected.
        flap_timeout: A member that rejoins within this time after failing is counted as flapping.
        broadcast_timeout: Maximum time to wait for this member's leave intent to be sent.
        leave_propagate_delay: Time to wait after memberlist's leave has completed, so that the
            other members can learn that this member has left.
        queue_depth_max: Maximum number of queued broadcasts of one kind (intents, queries, events).
            At the limit, other members' messages are not forwarded, and `fire` and a broadcast
            `query` raise `QueueFull`. For `force_leave`, only this member's own intents count.
        queue_depth_min: If this value is not 0, `queue_depth_max` is ignored, and the queue limit
            is the larger of this value and twice the number of members.
        coalesce_period: Maximum time for which membership changes are coalesced; 0 reports each
            change immediately.
        quiescent_period: Coalesced changes are reported before `coalesce_period` ends if no change
            has arrived for this long.
        user_coalesce_period: Like `coalesce_period`, for user events that allow coalescing.
        user_quiescent_period: Like `quiescent_period`, for user events that allow coalescing.
        coalesced_max: Maximum number of member changes, or of user events, that are buffered for
            coalescing. At the limit, the buffered changes or events are reported immediately.
        name_conflict_vote: Whether to start a vote when another member claims this member's name.
            If this member loses the vote, its state machine stops.
        remember_interval: Interval at which the Lamport clocks are saved to the snapshot. Only a
            clock that has advanced is saved.
        snapshot: Whether to emit `Remember` outputs, which ask the caller to append a record to the
            snapshot file.
        state_size_max: Maximum size of a peer's push/pull state. A larger state is reported in
            `PayloadRejected`, and only its Lamport clocks are merged. Events take at most half of
            this size in this member's own state, or 2 MiB with the default.
        ltime_jump_max: Maximum amount by which a received Lamport time may exceed the local clock.
            A message with a larger time is rejected. Without this limit, one message could advance
            every member's clock to its 64-bit maximum.
        recent_payloads_max: Maximum number of recently received gossip messages that are kept to
            detect duplicates without decoding them.
        counted_names_max: Maximum number of distinct event names, and of distinct query names, that
            `Stats` counts individually.
    """

    protocol_version: int = field(
        default=5, validator=_count(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX)
    )
    gossip_interval: float = field(default=0.2, validator=_seconds())
    event_buffer: int = field(default=512, validator=_count(1, 1 << 20))
    event_buffer_size_max: int = field(default=16 << 20, validator=_count(1 << 10, 1 << 32))
    query_buffer: int = field(default=512, validator=_count(1, 1 << 20))
    query_ids_max: int = field(default=65536, validator=_count(1, 1 << 24))
    user_event_size_limit: int = field(default=512, validator=_count(1, USER_EVENT_SIZE_MAX))
    query_size_limit: int = field(default=1024, validator=_count(1, 65000))
    query_response_size_limit: int = field(default=1024, validator=_count(1, 65000))
    query_timeout_mult: int = field(default=16, validator=_count(1, 100_000))
    open_queries_max: int = field(default=4096, validator=_count(1, 1 << 20))
    pending_queries_max: int = field(default=4096, validator=_count(1, 1 << 20))
    direct_query_max: int = field(default=64, validator=_count(1, 1 << 16))
    reap_interval: float = field(default=15.0, validator=_seconds())
    reconnect_interval: float = field(default=30.0, validator=_seconds(0))
    reconnect_timeout: float = field(default=86400.0, validator=_seconds(0))
    tombstone_timeout: float = field(default=86400.0, validator=_seconds(0))
    recent_intent_timeout: float = field(default=300.0, validator=_seconds(0))
    recent_intents_max: int = field(default=65536, validator=_count(1, 1 << 24))
    members_max: int = field(default=100_000, validator=_count(1, 1 << 20))
    flap_timeout: float = field(default=60.0, validator=_seconds(0))
    broadcast_timeout: float = field(default=5.0, validator=_seconds())
    leave_propagate_delay: float = field(default=1.0, validator=_seconds(0))
    queue_depth_max: int = field(default=4096, validator=_count(1, 1 << 24))
    queue_depth_min: int = field(default=0, validator=_count(0, 1 << 24))
    coalesce_period: float = field(default=0.0, validator=_seconds(0))
    quiescent_period: float = field(default=0.0, validator=_seconds(0))
    user_coalesce_period: float = field(default=0.0, validator=_seconds(0))
    user_quiescent_period: float = field(default=0.0, validator=_seconds(0))
    coalesced_max: int = field(default=65536, validator=_count(1, 1 << 24))
    name_conflict_vote: bool = field(default=True, validator=_flag)
    remember_interval: float = field(default=0.5, validator=_seconds())
    snapshot: bool = field(default=False, validator=_flag)
    state_size_max: int = field(default=STATE_SIZE_MAX, validator=_count(1 << 10, 1 << 30))
    ltime_jump_max: int = field(default=1 << 48, validator=_count(1, 1 << 63))
    recent_payloads_max: int = field(default=4096, validator=_count(0, 1 << 24))
    counted_names_max: int = field(default=256, validator=_count(0, 1 << 20))

    def __attrs_post_init__(self) -> None:
        pairs = (
            ("coalesce_period", "quiescent_period"),
            ("user_coalesce_period", "user_quiescent_period"),
        )
        for period, quiescent in pairs:
            if bool(getattr(self, period)) != bool(getattr(self, quiescent)):
                raise ValueError(
                    f"{period} and {quiescent} must both be 0 or both above 0: otherwise events "
                    "would be coalesced but never delivered, or delivered without coalescing"
                )

    @classmethod
    def agent(cls, **changes: Any) -> Config:
        """Return a `Config` with the Serf agent's defaults, overridden by `changes`.

        Unlike `Config()`, these defaults enable the coalescing of member events and user events.

        >>> Config.agent().coalesce_period, Config().coalesce_period
        (3.0, 0.0)
        """
        preset: dict[str, Any] = {
            "coalesce_period": 3.0,
            "quiescent_period": 1.0,
            "user_coalesce_period": 3.0,
            "user_quiescent_period": 1.0,
        }
        return cls(**(preset | changes))

    def changed(self, **changes: Any) -> Config:
        """Return a validated copy with some fields changed."""
        return evolve(self, **changes)
