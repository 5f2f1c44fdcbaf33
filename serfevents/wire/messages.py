"""Serf's messages, decoded.

This module defines the fields and type numbers; codec.py encodes them. Most classes are unfrozen
for speed, because each incoming payload creates an object. Treat them as immutable, because equal
bytes may share one object.

Source: serf/messages.go.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag
from typing import Final, TypeAlias

from attrs import Factory, define, frozen

from serfevents.records import Address


class MessageType(IntEnum):
    """The first byte of a message."""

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
    """The first byte of a query's filter."""

    NODE = 0
    TAG = 1


class QueryFlag(IntFlag):
    """Flags of queries and their responses.

    `ACK` on a query requests acknowledgements; on a response it marks an acknowledgement.
    `NO_BROADCAST` means that members must not forward the query.
    """

    ACK = 1
    NO_BROADCAST = 2


# The flags as plain integers. The flags of every query and response are tested, and `&` on an
# IntFlag runs slow Python code.
FLAG_ACK: Final = QueryFlag.ACK.value
FLAG_NO_BROADCAST: Final = QueryFlag.NO_BROADCAST.value


@define
class JoinIntent:
    """A member joins the cluster, or refutes a leave intent about itself."""

    ltime: int
    node: str


@define
class LeaveIntent:
    """A member is about to leave, or an operator declares that a failed member has left.

    Attributes:
        ltime: Lamport time of the member clock.
        node: The member that leaves.
        prune: Whether the member is also removed from the member list.
    """

    ltime: int
    node: str
    prune: bool = False


@define
class UserEvent:
    """An event of the application.

    Attributes:
        ltime: Lamport time of the event clock.
        name: The event's name, which handlers filter on.
        payload: The application's bytes.
        coalesce: Whether a receiver may deliver only the newest event with this name.
    """

    ltime: int
    name: str
    payload: bytes
    coalesce: bool = False


@define
class Query:
    """A query to the cluster.

    Attributes:
        ltime: Lamport time of the query clock. Together with `id`, it identifies the query.
        id: A random number, u32.
        address: The address for responses; None if the message has no valid address.
        source: The name of the member that sent the query; empty if the sender omitted its name.
        filters: Encoded filters, all of which must match.
        flags: See `QueryFlag`.
        relay_factor: The number of additional members, 0 to 255, that relay each response.
        timeout: Seconds for which the originator waits for responses; may be negative.
        name: The query's name; `_serf_*` is reserved for Serf.
        payload: The application's bytes.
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
    """A response to a query, or its acknowledgement.

    Attributes:
        ltime: The query's `ltime`.
        id: The query's `id`.
        source: The name of the member that responds.
        flags: `QueryFlag.ACK` if it is an acknowledgement.
        payload: The response.
    """

    ltime: int
    id: int
    source: str
    flags: int
    payload: bytes


@define
class Relay:
    """A response that another member should relay.

    Attributes:
        address: The receiver's address; None if the message has no valid address.
        name: The receiver's name; empty if not given.
        message: The message to pass on, type byte first.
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

    A missing tag is treated as an empty string.
    """

    tag: str
    expression: str


Filter: TypeAlias = NodeFilter | TagFilter


@frozen
class ConflictResponse:
    """The responding member's record of a disputed name.

    Attributes:
        name: The disputed name.
        address: The recorded address; None if the message has no valid address.
        tags: The recorded tags, as pairs.
        status: The recorded status, as Serf's number.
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
    """A key to install, use or remove; empty for a request to list the keys."""

    key: bytes


@frozen
class KeyResponse:
    """A member's response to a key query.

    Attributes:
        result: Whether the operation succeeded.
        message: The error message, or an informational message.
        keys: The member's keys in base64, if the query requested a list.
        primary_key: The member's primary key in base64. Members that run an old version omit it.
    """

    result: bool
    message: str = ""
    keys: tuple[str, ...] = ()
    primary_key: str = ""


@define
class PushPull:
    """A member's clocks, member statuses and recent events, as exchanged in a push/pull.

    Attributes:
        ltime: The sender's member clock.
        status_ltimes: The Lamport time of the newest intent that the sender knows for each member.
        left: Members that left.
        leaving: The members that are about to leave; `status_ltimes` has the times of their leave
            intents. Serf itself does not send this field.
        staying: The members that have a join intent and a leave intent with the same Lamport time.
            For these members, the join intent takes precedence. Serf itself does not send this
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
