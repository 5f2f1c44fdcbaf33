"""The classes that represent decoded Serf messages.

This module defines the fields and type numbers; codec.py encodes them. Most classes are not frozen,
because frozen instances are slower to create. Treat the instances as immutable, because some
decoders cache their results and may return the same instance for equal payloads.

Source: serf/messages.go.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag
from typing import Final, TypeAlias

from attrs import Factory, define, field, frozen

from serfevents.records import Address


class MessageType(IntEnum):
    """The type of a Serf message, which is encoded as the message's first byte."""

    LEAVE = 0
    JOIN = 1
    PUSH_PULL = 2
    USER_EVENT = 3
    QUERY = 4
    QUERY_RESPONSE = 5
    CONFLICT_RESPONSE = 6
    KEY_REQUEST = 7
    KEY_RESPONSE = 8
    RELAY = 9


class FilterType(IntEnum):
    """The type of a query filter, which is encoded as the filter's first byte."""

    NODE = 0
    TAG = 1


class QueryFlag(IntFlag):
    """Flags of queries and their responses.

    In a query, `ACK` requests an acknowledgement from each matching member. In a response, `ACK`
    means that the message is such an acknowledgement. `NO_BROADCAST` means that members must not
    forward the query.
    """

    ACK = 1
    NO_BROADCAST = 2


# The flags as plain integers. The flags of every query and response are tested, and `&` on an
# IntFlag runs slow Python code.
FLAG_ACK: Final = QueryFlag.ACK.value
FLAG_NO_BROADCAST: Final = QueryFlag.NO_BROADCAST.value


@define
class JoinIntent:
    """A message with which a member announces its join, or refutes a leave intent about itself."""

    ltime: int
    node: str


@define
class LeaveIntent:
    """Announces that a member is about to leave, or that an operator has forced it to leave.

    Attributes:
        ltime: The intent's Lamport time, from the clock that orders join and leave intents.
        node: The member that leaves.
        prune: Whether the member is also removed from the member list.
    """

    ltime: int
    node: str
    prune: bool = False


@define
class UserEvent:
    """An application-defined event that is broadcast to all members.

    Attributes:
        ltime: The event's Lamport time, from the clock that orders user events.
        name: The event's name, which handlers filter on.
        payload: Application-defined data, which Serf does not interpret.
        coalesce: Whether a receiver is allowed to skip this event in favour of a newer event with
            the same name.
        age: In a push/pull state, a lower bound on the milliseconds since the event was fired.
            None if unknown.
    """

    ltime: int
    name: str
    payload: bytes
    coalesce: bool = False
    age: int | None = field(default=None, eq=False)


@define
class Query:
    """A query to the cluster.

    Attributes:
        ltime: The query's Lamport time, from the clock that orders queries. `ltime` and `id`
            together identify the query.
        id: A random unsigned 32-bit integer.
        address: The address for responses; None if the message has no valid address.
        source: The name of the member that sent the query; empty if the sender omitted its name.
        filters: The encoded filters. A member handles the query only if the member matches all of
            the filters.
        flags: See `QueryFlag`.
        relay_factor: The number of other members, 0 to 255, through which each responder sends
            extra copies of its response.
        timeout: Seconds for which the originator waits for responses. The wire field is signed, so
            a decoded timeout may be negative.
        name: The query's name; `_serf_*` is reserved for Serf.
        payload: Application-defined data, or the argument of a `_serf_*` query.
    """

    ltime: int
    id: int
    address: Address | None
    source: str
    filters: tuple[bytes, ...]
    flags: int
    relay_factor: int
    timeout: float
    name: str
    payload: bytes


@define
class QueryResponse:
    """A response to a query, or an acknowledgement that the query was received.

    Attributes:
        source: The name of the member that responds.
        flags: `QueryFlag.ACK` if the message is an acknowledgement.
    """

    ltime: int
    id: int
    source: str
    flags: int
    payload: bytes


@define
class Relay:
    """Asks the receiving member to forward a query response to the query's originator.

    Attributes:
        address: The address to forward `message` to; None if the message has no valid address.
        name: The name of the member to forward `message` to; empty if the sender omitted it.
        message: The encoded message to forward, including its leading type byte.
    """

    address: Address | None
    name: str
    message: bytes


@frozen
class NodeFilter:
    """A filter that selects the named members."""

    names: tuple[str, ...]


@frozen
class TagFilter:
    """A filter that selects the members whose value of `tag` matches `expression`.

    `expression` is a regular expression. A missing tag is treated as an empty string.
    """

    tag: str
    expression: str


Filter: TypeAlias = NodeFilter | TagFilter


@frozen
class ConflictResponse:
    """A response to a name conflict query, with the responder's record for the disputed name.

    Attributes:
        name: The name that two members claim; empty if the responder knows no such member.
        address: The recorded address; None if the message has no valid address.
        tags: The recorded tags, as `(name, value)` pairs.
        status: The recorded status, as the integer value of a `Status`.
        versions: Six bytes: memberlist's minimum, maximum and current protocol version, followed by
            the same three versions of Serf.
    """

    name: str
    address: Address | None
    tags: tuple[tuple[str, str], ...] = ()
    status: int = 1
    versions: bytes = bytes(6)


@frozen
class KeyRequest:
    """The payload of a keyring query: the gossip encryption key to install, use or remove.

    `key` is empty in a request to list the keys.
    """

    key: bytes = field(repr=False)


@frozen
class KeyResponse:
    """A member's response to a query that lists or changes the gossip encryption keys.

    Attributes:
        result: Whether the operation succeeded.
        message: The error message, or an informational message.
        keys: The member's keys in base64, if the query requested a list.
        primary_key: The member's primary key in base64. Older Serf versions omit this field.
    """

    result: bool
    message: str = ""
    keys: tuple[str, ...] = field(default=(), repr=False)
    primary_key: str = field(default="", repr=False)


@define
class PushPull:
    """A member's clocks, member statuses and recent events, as exchanged in a push/pull.

    Attributes:
        ltime: The sender's Lamport clock for join and leave intents.
        status_ltimes: The Lamport time of the newest intent that the sender knows for each member.
        left: The names of the members that have left.
        leaving: The members that are about to leave; `status_ltimes` has the Lamport times of their
            leave intents. HashiCorp's Serf does not send this field.
        staying: The members that have a join intent and a leave intent with the same Lamport time.
            For these members, the join intent takes precedence. HashiCorp's Serf does not send this
            field.
        event_ltime: The sender's event clock.
        events: The events in the sender's buffer, in any order.
        query_ltime: The sender's query clock.
    """

    ltime: int = 0
    status_ltimes: dict[str, int] = Factory(dict)
    left: tuple[str, ...] = ()
    leaving: tuple[str, ...] = ()
    event_ltime: int = 0
    events: tuple[UserEvent, ...] = ()
    query_ltime: int = 0
    staying: tuple[str, ...] = ()
