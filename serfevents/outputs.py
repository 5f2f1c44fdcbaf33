"""The outputs of a `SerfEvents`: effects (I/O requests) for the caller, and application events.

Effects have imperative names, and events have past-tense names. Messages may be sent unreliably,
because the protocol tolerates message loss. Effects and events share one queue, in the order in
which they occurred.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeAlias

from attrs import field, frozen

from serfevents.members import Member
from serfevents.records import Address, Record

# --- effects ---------------------------------------------------------------------------------


class Kind(Enum):
    """The kind of a broadcast. Serf has one queue per kind; kinds listed first are sent first."""

    INTENT = "intent"
    QUERY = "query"
    EVENT = "event"


@frozen
class Broadcast:
    """Gossip `payload` to all members, for example with `Memberlist.broadcast`.

    Call `broadcast_finished(number)` once the broadcast has reached its retransmit limit, or was
    superseded or dropped. `SerfEvents` needs that call to count the broadcasts that are still
    queued.

    Attributes:
        number: The argument for `broadcast_finished`; unique within this state machine.
        payload: The encoded message.
        kind: The kind of message.
        key: The replacement key. A later broadcast with the same key and rank supersedes this
            broadcast. None means that the broadcast is never superseded.
        is_forwarded: Whether another member started the broadcast.
    """

    number: int
    payload: bytes = field(repr=False)  # may contain an encryption key
    kind: Kind
    key: str | None = None
    is_forwarded: bool = False

    @property
    def rank(self) -> int:
        """The `priority` to pass to `Memberlist.broadcast`, 0 to 5; a higher one is sent first.

        This member's own intents come first. Then come queries, which have deadlines, and then user
        events; within each kind, its own precede those that it forwards. Forwarded intents are
        last: a rolling restart of a large cluster queues minutes of them, and state exchanges
        repair those that arrive late.
        """
        return (_FORWARDED_RANKS if self.is_forwarded else _OWN_RANKS)[self.kind]

    @property
    def to_all(self) -> bool:
        """The `to_all` to pass to `Memberlist.broadcast`: true for own user events and queries."""
        return not self.is_forwarded and self.kind is not Kind.INTENT


_FORWARDED_RANKS = {Kind.INTENT: 0, Kind.EVENT: 1, Kind.QUERY: 3}
_OWN_RANKS = {Kind.EVENT: 2, Kind.QUERY: 4, Kind.INTENT: 5}


@frozen
class SendReply:
    """Send `payload` directly to one member, as a best-effort memberlist user message.

    Attributes:
        to: The member's address.
        name: The member's name; empty if unknown.
        payload: The encoded message.
    """

    to: Address
    name: str
    payload: bytes = field(repr=False)  # may contain an encryption key


@frozen
class UpdateMeta:
    """This member's tags changed: pass the new metadata to memberlist's `update_meta`."""

    meta: bytes


class KeyChange(Enum):
    """An operation on a gossip keyring; each value is the name of the corresponding Serf query."""

    INSTALL = "install-key"
    USE = "use-key"
    REMOVE = "remove-key"


@frozen
class ChangeKeyring:
    """An output that asks the caller to change the local gossip keyring.

    The caller must apply the change, save the keyring file if there is one, and then call
    `keyring_changed(number)`. That call reports success or failure to the member that requested the
    change.

    Attributes:
        number: The argument for `keyring_changed`.
        change: The operation to perform.
        key: The encryption key to install, use or remove, as raw bytes.
    """

    number: int
    change: KeyChange
    key: bytes = field(repr=False)


@frozen
class Reconnect:
    """An output that tells the caller to contact a failed member with `Memberlist.look_for`.

    The caller does not have to report the result.
    """

    name: str
    address: Address


@frozen
class Rejoin:
    """A request to the driver to rejoin the cluster after a restart.

    The driver should try the previously known members one at a time.

    Attributes:
        addresses: The addresses of the other members that the snapshot file records as alive, in
            random order.
        names: The members' names, in the same order as `addresses`. Ping these members by name
            before joining, because an address may now belong to a member of another cluster.
    """

    addresses: tuple[Address, ...]
    names: tuple[str, ...] = ()


@frozen
class LeaveMembership:
    """An output that instructs the caller to call `Memberlist.leave`.

    When memberlist has finished leaving, the caller must call `SerfEvents.membership_left`.

    This output is emitted once this member has gossiped its leave intent and its own queued events
    and queries. The output may be emitted earlier if that gossip times out, or if no other member
    remains.
    """


@frozen
class Remember:
    """An output: append `record` to Serf's snapshot file, if the member has such a file."""

    record: Record


# --- events: members -------------------------------------------------------------------------


class Change(Enum):
    """A kind of membership change, named as in Serf's event handlers.

    `UPDATE` reports new tags, a new address or new versions, or that a member which was leaving is
    alive again.
    """

    JOIN = "member-join"
    LEAVE = "member-leave"
    FAILED = "member-failed"
    UPDATE = "member-update"
    REAP = "member-reap"


@frozen
class MembersChanged:
    """A membership event, such as a join or a failure, for one or more members.

    Attributes:
        change: The kind of change, which is the same for all of `members`.
        members: The current records of the changed members. The tuple is never empty. It has
            several records only if changes are coalesced, or if several members are reaped
            together.
    """

    change: Change
    members: tuple[Member, ...]


@frozen
class NameConflictSeen:
    """A known member's name was announced from a different address.

    Two members might be using the same name.

    Attributes:
        name: The disputed name.
        address: The address that this member has recorded for `name`. If `name` is this member's
            name, the value is this member's address.
        other: The conflicting address from which `name` was also announced.
        voting: Whether this conflict started a vote on which member keeps the name. A member starts
            a vote only for its own name, and only if the member can send the query that collects
            the votes. If the value is True, a `NameConflictDecided` follows.
    """

    name: str
    address: Address
    other: Address
    voting: bool


@frozen
class NameConflictDecided:
    """The vote that resolves a conflict over this member's name has finished.

    Attributes:
        kept: Whether this member keeps its name. True if `ours` is more than half of `votes`, or if
            `votes` is 0. If False, `SerfEvents` has stopped, and the caller must stop memberlist
            too. Do not announce a leave, because the name belongs to another member.
        votes: The number of members that responded with an address.
        ours: The number of members that responded with this member's address.
    """

    kept: bool
    votes: int
    ours: int


# --- events: user events and queries ---------------------------------------------------------


@frozen
class UserEventReceived:
    """A user event, from this or another member, was received for the first time.

    Attributes:
        ltime: The event's Lamport time. The events from one sender usually arrive in the order of
            their Lamport times.
        name: The event's name.
        payload: The payload that the sending application supplied.
        coalesce: Whether a receiver that coalesces events may drop this event in favour of a newer
            event with the same name.
    """

    ltime: int
    name: str
    payload: bytes
    coalesce: bool


@frozen
class QueryReceived:
    """This member received a new query, and matches the query's filters.

    The query may have been sent by this member or by another member.

    Attributes:
        query: A number that identifies the query on this member only. Pass the number to
            `respond(query, payload)`, at most once.
        ltime: The query's Lamport time.
        id: The ID that the query's originator chose.
        name: The query's name.
        payload: The payload that the sending application supplied.
        source: The member that sent the query; empty if it did not send its name.
        deadline: The time until which a response is accepted, in seconds on the caller's clock.
    """

    query: int
    ltime: int
    id: int
    name: str
    payload: bytes
    source: str
    deadline: float


@frozen
class QueryAcknowledged:
    """A member acknowledged a query that this member sent; emitted once for each member.

    Attributes:
        query: The query's number, as returned by `SerfEvents.query`.
        source: The member's name.
    """

    query: int
    source: str


@frozen
class QueryAnswered:
    """A member responded to a query that this member sent; emitted once for each member.

    Attributes:
        query: The query's number, as returned by `SerfEvents.query`.
        source: The member's name.
        payload: The response.
    """

    query: int
    source: str
    payload: bytes


@frozen
class QueryFinished:
    """A query that this member sent has finished.

    A query finishes when it is complete (see `complete`), when it times out, or when this member
    stops.

    Attributes:
        query: The query's number, as returned by `SerfEvents.query`.
        expected: The number of members that the query selected, excluding members that failed or
            left while the query was open.
        acks: The number of members that acknowledged the query.
        responses: The number of members that responded.
        complete: Whether all expected members sent the responses and acknowledgements that the
            query requested. False if `expected` is 0.
    """

    query: int
    expected: int
    acks: int
    responses: int
    complete: bool


# --- events: keys ----------------------------------------------------------------------------


@frozen
class KeysAnswered:
    """The aggregated responses to a finished cluster-wide operation on the gossip keyrings.

    Attributes:
        operation: The number that `install_key`, `use_key`, `remove_key` or `list_keys` returned.
        name: The operation: `install-key`, `use-key`, `remove-key` or `list-keys`.
        members: The number of alive or leaving members when the operation started.
        responses: The number of members that responded.
        errors: The number of responses that report an error or are malformed.
        messages: Pairs of a member's name and the error or informational message in its response,
            in the order of arrival.
        keys: Pairs of a key (base64) and the number of members that have the key.
        primary_keys: Pairs of a key (base64) and the number of members that encrypt with the key.
    """

    operation: int
    name: str
    members: int
    responses: int
    errors: int
    messages: tuple[tuple[str, str], ...]
    keys: tuple[tuple[str, int], ...] = field(repr=False)
    primary_keys: tuple[tuple[str, int], ...] = field(repr=False)

    @property
    def error(self) -> str:
        """An error message in Serf's format; empty if `errors` is 0 and `responses == members`."""
        if self.errors:
            return f"{self.errors}/{self.members} nodes reported failure"
        if self.responses != self.members:
            return f"{self.responses}/{self.members} nodes reported success"
        return ""


class Stage(Enum):
    """A stage of a key rotation. The stages run in the order in which they are listed."""

    INSTALL = "install"
    VERIFY_INSTALLED = "verify-installed"
    USE = "use"
    VERIFY_USED = "verify-used"
    REMOVE = "remove"
    VERIFY_REMOVED = "verify-removed"
    DONE = "done"


@frozen
class Rotation:
    """The progress of a gossip key rotation.

    To retry a rotation that has stopped, pass this object to `rotate_keys` on any member.

    Attributes:
        key: The new key, as raw bytes.
        stage: The next stage to run, or `Stage.DONE` if the rotation has finished.
        old_keys: The keys that remain to be removed, as raw bytes. The tuple is empty until the
            stage `VERIFY_INSTALLED` has completed.
    """

    key: bytes = field(repr=False)
    stage: Stage = Stage.INSTALL
    old_keys: tuple[bytes, ...] = field(default=(), repr=False)


@frozen
class RotationAdvanced:
    """A stage of a gossip key rotation has completed successfully.

    `rotation.stage` is the next stage, or `Stage.DONE` if the rotation has finished. During
    `Stage.REMOVE`, this event is emitted after the removal of each old key.

    Attributes:
        rotation: The new key, and the next stage.
        departed: At `Stage.DONE`, the sorted names of the members that this member saw leave in the
            last hour. It adds those that it knows only from its peers: the ones that failed before
            it joined and, in its first hour, the ones that had left. They may have missed the
            rotation, and can return only with the new key as their primary key.
    """

    rotation: Rotation
    departed: tuple[str, ...] = ()


@frozen
class RotationStopped:
    """A gossip key rotation stopped before it finished; call `rotate_keys(rotation)` to retry.

    Attributes:
        rotation: The new key, and the stage that the rotation reached. A retry with `rotate_keys`
            does not resume at that stage, but starts again from the first stage.
        reason: The reason why the rotation stopped.
        result: The members' responses to the interrupted stage's Serf query. None if that query
            could not be sent, or if this member is stopping.
    """

    rotation: Rotation
    reason: str
    result: KeysAnswered | None


# --- events: this member, and rejected input -------------------------------------------------


@frozen
class Left:
    """This member has finished leaving the cluster gracefully.

    The state machine stays stopped until the application calls `rejoin`.
    """


@frozen
class PayloadRejected:
    """Input from a peer, such as a Serf message or a part of one, was dropped.

    A reason that begins with `own-` means that this member's own data did not reach its peers.

    Attributes:
        source: The sender, or None if unknown. This is normally the `source` argument that the
            caller passed with the payload.
        reason: A stable identifier of the cause, under which `SerfEvents.stats.rejected` counts the
            rejection.
        detail: A human-readable explanation.
    """

    source: str | Address | None
    reason: str
    detail: str


Effect: TypeAlias = (
    Broadcast
    | SendReply
    | UpdateMeta
    | ChangeKeyring
    | Reconnect
    | Rejoin
    | LeaveMembership
    | Remember
)
Event: TypeAlias = (
    MembersChanged
    | NameConflictSeen
    | NameConflictDecided
    | UserEventReceived
    | QueryReceived
    | QueryAcknowledged
    | QueryAnswered
    | QueryFinished
    | KeysAnswered
    | RotationAdvanced
    | RotationStopped
    | Left
    | PayloadRejected
)
Output: TypeAlias = Effect | Event
