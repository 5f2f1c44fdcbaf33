"""The outputs of a `Memberlist`: effects for the driver, events for the application.

An effect is an I/O request for the driver, the code that owns the sockets. Effects have imperative
names, and the protocol tolerates an effect that fails. An event reports something that has
happened. Events about suspected or failed members include the reason (`Evidence`). Effects and
events share one queue, in the order in which they occurred.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeAlias

from attrs import define, frozen

from memberlist.node import Address, Node

# --- effects ---------------------------------------------------------------------------------


@define
class SendDatagram:
    """A request to the driver to send one UDP packet.

    Do not modify this object. The class is mutable only because frozen classes are slower.

    Attributes:
        to: The receiver's address.
        data: The packet's contents. The size is at most `Config.datagram_size` bytes, except in
            rare cases such as a ping that contains a very long member name.
    """

    to: Address
    data: bytes


@frozen
class OpenStream:
    """A request to the driver to open a TCP connection (a stream) to the address `to`.

    The driver must call `Memberlist.stream_opened` if the connection succeeds, and
    `Memberlist.stream_closed` if the connection fails.

    Attributes:
        stream: The stream's number, which the state machine chooses; always even.
        to: The peer's address. For an address that was passed to `Memberlist.join`, the host may be
            a host name, which the driver must resolve.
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
    """A request to the driver to deliver `data` to the member called `name`.

    The receiver's driver must pass `data` to `Memberlist.receive_message`.

    If members are addressed by name instead of by IP address, `SendMessage` is the only I/O request
    that the driver has to handle. Like a datagram, a message may be lost, duplicated, delayed or
    reordered, but must not be changed, split or concatenated.

    Args:
        to: The receiver's name, or its address `(name, 0)`.
        data: The message, which includes the sender's name. The size is at most
            `Config.message_size` bytes, unless the message carries an oversized packet (see
            `SendDatagram`).
    """

    __slots__ = ()
    __match_args__ = ("name", "data")

    def __init__(self, to: str | Address, data: bytes) -> None:
        self.to = (to, 0) if isinstance(to, str) else to
        self.data = data

    @property
    def name(self) -> str:
        """The name of the receiving member, which is the first item of the address `to`.

        `to` is inherited from `SendDatagram`, and holds `(name, 0)` instead of a host and a port.
        """
        return self.to[0]


# --- evidence --------------------------------------------------------------------------------


@frozen
class ProbeRecord:
    """The steps and results of one probe.

    Attributes:
        node: The name of the member that was probed.
        sent_at: When the direct ping was sent, in seconds on the caller's clock.
        ended_at: When the probe ended, in seconds on the caller's clock.
        helpers: Names of the members that were sent an indirect ping request.
        nacks: The number of `helpers` that sent a nack, which reports that the probed member did
            not respond to the helper's ping.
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
        suspected_by: The name of the member whose message made the local member start the
            suspicion. The value is the local member's name if the suspicion began with a failed
            local probe, or with state received in a push/pull.
        confirmed_by: The names of the members that confirmed the suspicion independently, in the
            order in which the confirmations arrived. Confirmations are no longer recorded once the
            timeout has reached its minimum.
        since: When the suspicion began locally, in seconds on the caller's clock.
        timeout: The time allowed for a refutation, in seconds from `since`. Later confirmations may
            shorten the timeout.
        probe: The failed local probe that started the suspicion, or None if a peer's message
            started the suspicion.
        health: The local health score when the event was emitted; 0 is healthy, and higher is less
            healthy.
    """

    suspected_by: str
    confirmed_by: tuple[str, ...]
    since: float
    timeout: float
    probe: ProbeRecord | None
    health: int


class BroadcastOutcome(Enum):
    """Why a broadcast of application data was removed from the gossip queue.

    `SENT` means that the broadcast was sent at least as often as the retransmit limit specifies.
    `SUPERSEDED` means that a newer broadcast with the same key and priority replaced it. `DROPPED`
    means that the broadcast was cancelled, or was still queued when the local member left the
    cluster.
    """

    SENT = "sent"
    SUPERSEDED = "superseded"
    DROPPED = "dropped"


@frozen
class SeedOutcome:
    """The result of contacting one of the addresses (seeds) that were passed to `join`.

    Attributes:
        seed: The seed's address, as it was passed to `Memberlist.join`; `(name, 0)` if a member's
            name was passed.
        joined: Whether a full state exchange with the seed succeeded.
        reason: Empty if `joined`; otherwise the reason for the failure (`unreachable`, `timeout`,
            `closed`, the error message of the peer or of the resolver, ...).
    """

    seed: Address
    joined: bool
    reason: str = ""

    def __bool__(self) -> bool:
        """Return whether the state exchange with the seed succeeded."""
        return self.joined


# --- events: members -------------------------------------------------------------------------


@frozen
class MemberJoined:
    """A member was discovered, or a member that was dead or had left is alive again.

    When the local member joins a cluster, the event is emitted for each live member that it
    discovers.
    """

    node: Node


@frozen
class MemberUpdated:
    """A member changed its metadata, its address, or its protocol or application versions."""

    node: Node
    previous: Node


@frozen
class MemberSuspected:
    """A member is suspected of having failed.

    The member is normally declared dead unless it refutes the suspicion within `evidence.timeout`
    seconds. That timeout can become shorter if other members independently confirm the suspicion.

    The event is emitted again if the member is suspected at a higher incarnation number.
    """

    node: Node
    evidence: Evidence


@frozen
class SuspicionConfirmed:
    """A suspicion was independently confirmed, which shortens the suspicion timeout.

    The confirmation may come from a peer or from the local member, but not from the member that
    raised the suspicion.
    """

    node: Node
    evidence: Evidence


@frozen
class MemberRefuted:
    """A suspected member refuted the suspicion and is alive again.

    Attributes:
        node: The member's record after the refutation.
        suspected_for: The duration of the local suspicion, in seconds.
    """

    node: Node
    suspected_for: float


@frozen
class MemberFailed:
    """A member was declared dead, by the local suspicion timer or by another member.

    Attributes:
        node: The failed member's record, whose state is `DEAD`.
        declared_by: The name of the member that declared the failure. The value is the local
            member's name if the local suspicion timer expired.
        evidence: The details of the suspicion that preceded the failure. Although the type allows
            None, `Memberlist` always sets this attribute, because every failure that `Memberlist`
            reports follows a suspicion.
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
    """A member that had died or left was removed from the local member table.

    A member is removed `Config.gossip_to_the_dead_time` seconds after its death or departure, or
    when `Memberlist.forget` is called. If the local member itself leaves the cluster, all dead and
    departed members are removed, but this event is not emitted.

    Discard your own data about the member at this event.
    """

    node: Node


@frozen
class NodeRefused:
    """A new member, or a change to a known member, was rejected.

    Attributes:
        node: The rejected member record, as the peer sent it.
        reason: A stable identifier, also the key in `Memberlist.stats.rejected`: `bad-versions`,
            `meta-too-large`, `bad-address`, `address-not-allowed`, `table-full`, `name-too-large`
            or `not-accepted` (the application's `accept` callback rejected the record).
    """

    node: Node
    reason: str


@frozen
class NameConflict:
    """A known member's name was announced at another address, and a ping confirmed the conflict.

    If the name belongs to a peer, the conflict is confirmed when the peer still responds at its
    existing address. If the name is the local member's own, the conflict is confirmed when the
    other address responds. The local member table keeps the existing address.

    Rename one of the two processes.

    Attributes:
        existing: The record in the local table.
        other: The rejected record, which has the same name and a different address.
    """

    existing: Node
    other: Node


@frozen
class AccusationRefuted:
    """The local member refuted a gossip message about itself by increasing its incarnation.

    The message claimed that the local member is suspect or dead, or contained a wrong record of the
    local member. If this event is frequent, the process stalls or the network loses packets.

    Attributes:
        accuser: The name of the member that made the claim. An alive message or a push/pull record
            does not contain that name. The value is then the sender's address as `host:port`, or is
            empty if the sender is unknown.
        claim: The type of the refuted message: `suspect`, `dead` or `alive`. An alive message is
            refuted if it contains wrong data about the local member.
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
        score: The new score; 0 is healthy, and higher is less healthy.
        previous: The previous score.
        cause: Why the score changed. `probe-answered` decreases the score. The causes that increase
            the score are `probe-failed`, `nack-missed` (an indirect ping request got no nack),
            `refuted` (the local member refuted a claim about itself) and `late` (the local member
            handled a probe's timeout late, for example because its process was paused).
    """

    score: int
    previous: int
    cause: str


@frozen
class ProbeFailed:
    """A probed member acknowledged none of the probe's direct, indirect and TCP pings."""

    probe: ProbeRecord


@frozen
class DatagramsBlocked:
    """A member acknowledged a probe only over TCP, so UDP may be blocked in either direction.

    The event is emitted for every probe in which only the TCP ping succeeds. Without the TCP ping,
    the probed member would have been suspected. Allow UDP in both directions.
    """

    probe: ProbeRecord


@frozen
class AddressUnreachable:
    """This member's advertised address appears to be unreachable.

    The event is emitted after this member refutes a claim about itself (see `AccusationRefuted`),
    if two conditions hold. First, the claim arrived in a push/pull and marked this member as
    suspect or dead. Second, no packet and no inbound stream has arrived since the previous
    refutation (for the first refutation, since startup).

    A restart can cause the event once, if peers consider the member dead. If it repeats, open the
    firewall or add the missing port mapping. If the advertised address is wrong, call
    `Memberlist.update_address`.

    Attributes:
        address: This member's advertised address.
        accuser: The address (`host:port`) of the peer whose push/pull contained the claim.
    """

    address: Address
    accuser: str


@frozen
class JoinFinished:
    """A join has finished: the attempt to contact each seed has succeeded or failed.

    Attributes:
        join: The ID that `Memberlist.join` returned.
        contacted: The number of seeds with which the state exchange succeeded.
        seeds: One outcome for each seed, in the order given.
    """

    join: int
    contacted: int
    seeds: tuple[SeedOutcome, ...]


@frozen
class MemberlistLeft:
    """The local member has finished leaving the cluster.

    The state machine is stopped until `Memberlist.rejoin` is called.

    Attributes:
        told: True if the leave message was gossiped the full number of times (the retransmit
            limit), or if no live peer remained to notify. False if the leave timed out first.
    """

    told: bool


# --- events: the application's traffic -------------------------------------------------------


@frozen
class MessageReceived:
    """Application data arrived from another member, in a broadcast or a direct message.

    Attributes:
        source: The source address. For a broadcast, this is the address of the member that queued
            the broadcast; a receiver does not forward broadcasts automatically. If the data arrived
            on a TCP stream, the port is the connection's ephemeral port, and not the port on which
            the sender listens.
        payload: The application's data.
        reliable: True if the data arrived on a stream (TCP), and False if it arrived in a packet
            (UDP).
    """

    source: Address
    payload: bytes
    reliable: bool


@frozen
class MessageDelivered:
    """A reliable message was written to a stream, and the receiver returned no error.

    The protocol has no acknowledgement. The receiver closes the stream after reading the message,
    and the sender cannot distinguish this normal close from a broken connection. The event
    therefore does not guarantee that the receiver read the message.
    """

    message: int
    to: str


@frozen
class MessageFailed:
    """Sending a reliable message failed. The receiver may nevertheless have read the message.

    Attributes:
        message: The ID that `Memberlist.message` returned.
        to: The name of the intended receiver.
        reason: If the peer did not respond, this is `unreachable`, `timeout` or `left` (the local
            member left the cluster). If the peer responded with an error, this is the peer's error
            message. An undecodable response gives the `DecodeError.reason`, and any other response
            gives `unexpected-message`. The reason is `too-large` if a TCP connection closed without
            a response and the frame exceeded the sender's own `Config.frame_size_max` or
            `Config.stream_decompressed_max`.
    """

    message: int
    to: str
    reason: str


@frozen
class BroadcastFinished:
    """A broadcast of application data was removed from the gossip queue.

    Attributes:
        broadcast: The ID that `Memberlist.broadcast` returned.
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
        join: Whether the exchange was part of a join, regardless of which member was joining. An
            exchange also counts as a join if it was started by `Memberlist.look_for` or by
            partition healing.
    """

    source: Address
    state: bytes
    join: bool


@define
class PingCompleted:
    """A member acknowledged a direct ping.

    Do not modify this object. The class is not frozen, because creating a frozen instance is
    slower.

    Attributes:
        ping: The ID that `Memberlist.ping` returned, or None if the failure detector sent the ping.
        node: The name of the member that acknowledged the ping.
        rtt: The round-trip time in seconds.
        payload: The bytes that the member attached to its ack.
    """

    ping: int | None
    node: str
    rtt: float
    payload: bytes


@frozen
class PingFailed:
    """A ping sent by `Memberlist.ping` was not acknowledged within `Config.probe_timeout`.

    The event is also emitted for each such ping that is still pending when the local member
    finishes leaving the cluster.
    """

    ping: int
    node: str


# --- events: member state --------------------------------------------------------------------


@frozen
class KeyChanged:
    """A key changed in a member's map, which may be the local member's; see `MemberState`.

    `value` is None if the key was deleted, or if its owner restarted without it or was forgotten.
    A value that was overwritten before it arrived is not reported.
    """

    member: str
    key: str
    value: bytes | None


@frozen
class MemberRestarted:
    """A new process has replaced a member's map. `KeyChanged` follows for each key that differs."""

    member: str


@frozen
class StateRefused:
    """A member's state exceeds a local limit, so its copy is not updated until the state fits.

    Attributes:
        member: The name of the state's owner.
        setting: The field of `Config` that sets the limit.
        size: The size that the update would lead to, in bytes.
        limit: The maximum size in bytes.
    """

    member: str
    setting: str
    size: int
    limit: int


# --- events: rejected input ------------------------------------------------------------------


@frozen
class PacketRejected:
    """A packet, or a part of one, was dropped.

    The event also reports invalid member records that were skipped in a push/pull, and this
    member's user state if it is too large to send. `source` is then the peer.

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

    The failure of an outbound reliable message is reported by `MessageFailed` instead, and the
    failure of an outbound TCP ping is reported in `ProbeRecord.stream`.

    Attributes:
        stream: The stream's number.
        source: The peer's address.
        reason: A stable identifier for the cause. `Memberlist.stats.rejected` counts the failure
            under the same identifier.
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
        reason: A description of the incompatible version ranges, or `not-accepted` if the
            application's `accept_merge` callback rejected a join.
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
    | KeyChanged
    | MemberRestarted
    | StateRefused
    | PacketRejected
    | StreamRejected
    | MergeRefused
)
Output: TypeAlias = Effect | Event
