"""The outputs of a `Memberlist`: effects for the driver, events for the application.

Effects have imperative names, and the protocol tolerates an effect that fails. Events have
past-tense names, and include the evidence for what they report. Effects and events share one queue,
in the order in which they occurred.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeAlias

from attrs import define, frozen

from memberlist.node import Address, Node

# --- effects ---------------------------------------------------------------------------------


@define
class SendDatagram:
    """Send one UDP packet. Treat this output as immutable; it is unfrozen only for speed.

    Attributes:
        to: The receiver's address.
        data: At most `Config.datagram_size` bytes.
    """

    to: Address
    data: bytes


@frozen
class OpenStream:
    """Open a TCP connection to `to`; then call `stream_opened`, or `stream_closed` on failure.

    Attributes:
        stream: The stream's number, which the state machine chooses; always even.
        to: The receiver; for a seed the host may be a name that the driver resolves.
        timeout: Seconds after which the state machine abandons the stream.
    """

    stream: int
    to: Address
    timeout: float


@frozen
class SendStream:
    """Write `data` to the stream. If `eof` is true, shut down the sending side afterwards."""

    stream: int
    data: bytes
    eof: bool = False


@frozen
class CloseStream:
    """Flush and close the stream; the state machine reads nothing more from it."""

    stream: int


class SendMessage(SendDatagram):
    """Deliver `data` to the member called `name`, whose driver passes it to `receive_message`.

    This is the only effect of a member that has no address. Like a datagram, a message may be lost,
    duplicated, delayed or reordered, but must not be changed, split or concatenated.

    Attributes:
        data: The message, which includes the sender's name; at most `Config.message_size` bytes.
    """

    __slots__ = ()
    __match_args__ = ("name", "data")

    @property
    def name(self) -> str:
        """The receiver's name; `to` is its address, `(name, 0)`."""
        return self.to[0]


# --- evidence --------------------------------------------------------------------------------


@frozen
class ProbeRecord:
    """The steps and results of one probe.

    Attributes:
        node: The member that was probed.
        sent_at: When the direct ping was sent, in seconds on the caller's clock.
        ended_at: When the probe failed or was acknowledged.
        helpers: Names of the members that were sent an indirect ping request.
        nacks: The number of helpers that sent a nack.
        nacks_expected: The number of helpers whose protocol version supports nacks.
        stream: The state of the fallback ping over TCP: `off` (not sent), `pending`, `failed` or
            `answered`.
        health: The local health score when the probe began; 0 is healthy.
    """

    node: str
    sent_at: float
    ended_at: float
    helpers: tuple[str, ...]
    nacks: int
    nacks_expected: int
    stream: str
    health: int


@frozen
class Evidence:
    """Why a member is suspected or was declared dead.

    Attributes:
        suspected_by: The name of the first member to raise the suspicion. It is this member's name
            if a local probe started the suspicion.
        confirmed_by: The members that confirmed the suspicion independently, in order.
        since: When the suspicion began locally, in seconds on the caller's clock.
        timeout: The time allowed for a refutation, in seconds from `since`. Later confirmations may
            shorten the timeout.
        probe: The failed local probe, if that probe started the suspicion.
        health: The local health score at the time of this event.
    """

    suspected_by: str
    confirmed_by: tuple[str, ...]
    since: float
    timeout: float
    probe: ProbeRecord | None
    health: int


class BroadcastOutcome(Enum):
    """How a user broadcast ended.

    `SENT` means that the broadcast reached the retransmit limit. `SUPERSEDED` means that a newer
    broadcast with the same key replaced it. `DROPPED` means that the broadcast was cancelled, or
    was still queued when this member left.
    """

    SENT = "sent"
    SUPERSEDED = "superseded"
    DROPPED = "dropped"


@frozen
class SeedOutcome:
    """The outcome of one seed of a join.

    Attributes:
        seed: The address as it was given.
        joined: Whether a full state exchange with the seed succeeded.
        reason: Empty if `joined`; otherwise the reason for the failure (`unreachable`, `timeout`,
            `refused`, the peer's error message, ...).
    """

    seed: Address
    joined: bool
    reason: str = ""

    def __bool__(self) -> bool:
        """Return whether the exchange succeeded."""
        return self.joined


# --- events: members -------------------------------------------------------------------------


@frozen
class MemberJoined:
    """A member became alive after being unknown, being dead, or having left."""

    node: Node


@frozen
class MemberUpdated:
    """A member changed its metadata, its address or its versions."""

    node: Node
    previous: Node


@frozen
class MemberSuspected:
    """A member is suspected; it has `evidence.timeout` seconds to refute.

    The event is repeated for a newer incarnation, if the member refuted and is suspected again.
    """

    node: Node
    evidence: Evidence


@frozen
class SuspicionConfirmed:
    """Another member confirmed a suspicion, which shortens the time that is left to refute it."""

    node: Node
    evidence: Evidence


@frozen
class MemberRefuted:
    """A suspected member refuted the suspicion and is alive again.

    Attributes:
        node: The new record.
        suspected_for: The duration of the local suspicion, in seconds.
    """

    node: Node
    suspected_for: float


@frozen
class MemberFailed:
    """A member was declared dead, by the local suspicion timer or by another member.

    Attributes:
        node: The record, in state dead.
        declared_by: The name of the member that declared the failure. It is this member's name if
            the local suspicion timer expired.
        evidence: The preceding local suspicion, if there was one.
    """

    node: Node
    declared_by: str
    evidence: Evidence | None


@frozen
class MemberLeft:
    """A member left gracefully."""

    node: Node


@frozen
class MemberForgotten:
    """A member was removed from the table after it had died or left.

    The removal happens after `gossip_to_the_dead_time`, or when `forget` is called. When this
    member itself leaves, it removes all dead and departed members without emitting this event.
    """

    node: Node


@frozen
class NodeRefused:
    """A new member, or a change to a known member, was rejected.

    Attributes:
        node: The record that was announced.
        reason: A stable identifier, also the key in `Memberlist.stats.rejected`: `bad-versions`,
            `meta-too-large`, `bad-address`, `address-not-allowed`, `table-full`, `name-too-large`
            or `not-accepted` (by `accept`).
    """

    node: Node
    reason: str


@frozen
class NameConflict:
    """A known name was also announced from another address; that claim was not accepted.

    Attributes:
        existing: The record in the local table.
        other: The record that was announced.
    """

    existing: Node
    other: Node


@frozen
class AccusationRefuted:
    """This member refuted a claim that it is suspect or dead, or a claim with wrong data.

    Attributes:
        accuser: The name of the member that sent the claim, or the sender's address if the message
            contained no name.
        claim: `suspect`, `dead`, or `alive` for a record of this member with wrong data.
        incarnation: This member's new incarnation.
    """

    accuser: str
    claim: str
    incarnation: int


# --- events: this member ---------------------------------------------------------------------


@frozen
class HealthChanged:
    """The local health score (Lifeguard's local health multiplier) changed.

    Attributes:
        score: The new score; 0 is healthy.
        previous: The previous score.
        cause: `probe-answered`, `probe-failed`, `nack-missed`, `refuted` or `late`.
    """

    score: int
    previous: int
    cause: str


@frozen
class ProbeFailed:
    """A probe got no response: neither directly, nor indirectly, nor on a stream."""

    probe: ProbeRecord


@frozen
class DatagramsBlocked:
    """A member acknowledged a probe only over TCP: UDP is blocked in one or both directions.

    The event is emitted for each such probe. Without the stream the member would have been
    suspected.
    """

    probe: ProbeRecord


@frozen
class AddressUnreachable:
    """Other members consider this member dead, and no packet reaches its advertised address.

    This event follows `AccusationRefuted` if no packet and no inbound stream has arrived since the
    previous refutation. In that case, the suspect or dead claim can only have arrived on a stream
    that this member opened. If the advertised address is wrong, call `Memberlist.update_address`. A
    firewall or a missing port mapping causes the same event.

    Attributes:
        address: This member's advertised address.
        accuser: The member that reported the claim.
    """

    address: Address
    accuser: str


@frozen
class JoinFinished:
    """A join has tried all of its seeds.

    Attributes:
        join: The number that `join` returned.
        contacted: The number of seeds with which states were exchanged.
        seeds: One outcome for each seed, in the order given.
    """

    join: int
    contacted: int
    seeds: tuple[SeedOutcome, ...]


@frozen
class MemberlistLeft:
    """The leave was gossiped or timed out; the state machine is stopped until `rejoin`.

    Attributes:
        told: True if the leave message reached the retransmit limit, or no live peer remained to
            notify. False if the leave timed out first.
    """

    told: bool


# --- events: the application's traffic -------------------------------------------------------


@frozen
class MessageReceived:
    """Application data arrived from another member, in a broadcast or a direct message.

    Attributes:
        source: The source address. For a broadcast, this is the member that forwarded the
            broadcast. For a stream, the port is ephemeral.
        payload: The application's data.
        reliable: Whether the data arrived on a stream.
    """

    source: Address
    payload: bytes
    reliable: bool


@frozen
class MessageDelivered:
    """A reliable message was written to the receiver's stream, and no error was returned.

    The protocol has no acknowledgement. The receiver closes the stream after reading the message,
    and the sender cannot distinguish that from a connection that breaks at the same moment.
    """

    message: int
    to: str


@frozen
class MessageFailed:
    """A reliable message could not be delivered.

    Attributes:
        message: The number that `message` returned.
        to: The member's name.
        reason: `unreachable`, `timeout`, `left` (this member left), the peer's error message, or
            the reason why the peer's response could not be decoded.
    """

    message: int
    to: str
    reason: str


@frozen
class BroadcastFinished:
    """A user broadcast was removed from the queue.

    Attributes:
        broadcast: The number that `broadcast` returned.
        outcome: How the broadcast ended.
        transmits: The number of times that the broadcast was sent.
    """

    broadcast: int
    outcome: BroadcastOutcome
    transmits: int


@frozen
class UserStateReceived:
    """Another member's application state arrived in a push/pull.

    Attributes:
        source: The peer's address.
        state: The result of the peer's `user_state` function; never empty.
        join: Whether the exchange was part of a join, regardless of which member was joining.
    """

    source: Address
    state: bytes
    join: bool


@define
class PingCompleted:
    """A direct ping was acknowledged. Treat this event as immutable; it is unfrozen for speed.

    Attributes:
        ping: The number that `ping` returned, or None for a probe of the failure detector.
        node: The member's name.
        rtt: Seconds from sending to the response.
        payload: The bytes that the member attached to its ack.
    """

    ping: int | None
    node: str
    rtt: float
    payload: bytes


@frozen
class PingFailed:
    """A ping sent by `Memberlist.ping` was not acknowledged within `Config.probe_timeout`.

    The event is also emitted for each ping that is still pending when this member has left.
    """

    ping: int
    node: str


# --- events: rejected input ------------------------------------------------------------------


@frozen
class PacketRejected:
    """A packet, or a part of one, was dropped.

    Attributes:
        source: The packet's source address.
        reason: A stable identifier, also the key in `Memberlist.stats.rejected`.
        detail: A human-readable explanation.
    """

    source: Address
    reason: str
    detail: str


@frozen
class StreamRejected:
    """An outbound push/pull or an inbound stream ended before its exchange was complete.

    Outbound reliable messages and stream pings do not emit this event. Their failures are reported
    by `MessageFailed` and in the `ProbeRecord`.

    Attributes:
        stream: The stream's number.
        source: The peer's address.
        reason: A stable identifier, also the key in `Memberlist.stats.rejected`.
        detail: A human-readable explanation.
    """

    stream: int
    source: Address
    reason: str
    detail: str


@frozen
class MergeRefused:
    """A peer's entire push/pull state was rejected.

    The rejection is counted under `merge-refused` in `Memberlist.stats.rejected`.

    Attributes:
        source: The peer's address.
        reason: A description of the incompatible version ranges, or `not-accepted` if
            `accept_merge` rejected a join.
    """

    source: Address
    reason: str


Effect: TypeAlias = SendDatagram | OpenStream | SendStream | CloseStream
Event: TypeAlias = (
    MemberJoined
    | MemberUpdated
    | MemberSuspected
    | SuspicionConfirmed
    | MemberRefuted
    | MemberFailed
    | MemberLeft
    | MemberForgotten
    | NodeRefused
    | NameConflict
    | AccusationRefuted
    | HealthChanged
    | ProbeFailed
    | DatagramsBlocked
    | AddressUnreachable
    | JoinFinished
    | MemberlistLeft
    | MessageReceived
    | MessageDelivered
    | MessageFailed
    | BroadcastFinished
    | UserStateReceived
    | PingCompleted
    | PingFailed
    | PacketRejected
    | StreamRejected
    | MergeRefused
)
Output: TypeAlias = Effect | Event
