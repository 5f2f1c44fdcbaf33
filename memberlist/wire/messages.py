"""The wire messages as plain objects.

The alive message has no class here; it is represented by the `Node` that it announces. The types
that only wrap other messages, such as compound and compressed messages, have no class either.

This module neither encodes messages (see codec.py) nor handles them (see inbox.py and exchange.py).
The codec maps the attribute names to the field names of HashiCorp's wire format.

Source: memberlist `net.go`.
"""

from __future__ import annotations

from enum import IntEnum
from typing import ClassVar, Final

from memberlist.node import Address, Node

#: The start of each message of `MemberState`: a nack for sequence number 0, and a marker. Other
#: implementations ignore an unexpected nack, and the bytes after it.
STATE_PREFIX: Final = b"\x0b\x81\xa5SeqNo\x00\xc1st"


class MessageType(IntEnum):
    """The type of a message, which is the message's first byte.

    Code that runs for every packet uses the plain integer `value`, which is faster than the enum.
    """

    PING = 0
    INDIRECT_PING = 1
    ACK = 2
    SUSPECT = 3
    ALIVE = 4
    DEAD = 5
    PUSH_PULL = 6
    COMPOUND = 7
    USER = 8
    COMPRESS = 9
    ENCRYPT = 10
    NACK = 11
    HAS_CRC = 12
    ERROR = 13
    HAS_LABEL = 244


class Message:
    """Base class of messages: equality and `repr` are derived from the fields.

    Messages do not use attrs, because importing attrs would slow down a short program that only
    lists the members.

    >>> Ack(7), Ack(7) == Ack(7), Ack(7) == Nack(7)
    (Ack(sequence=7, payload=b''), True, False)
    """

    __slots__ = ()
    __match_args__: ClassVar[tuple[str, ...]] = ()

    def _values(self) -> list[object]:
        return [getattr(self, name) for name in self.__match_args__]

    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        assert isinstance(other, Message)
        return self._values() == other._values()

    __hash__ = None  # type: ignore[assignment]  # they can be changed

    def __repr__(self) -> str:
        pairs = zip(self.__match_args__, self._values(), strict=True)
        shown = ", ".join(f"{name}={value!r}" for name, value in pairs)
        return f"{self.__class__.__name__}({shown})"


class Ping(Message):
    """A direct probe; the receiver responds with an `Ack`.

    Attributes:
        sequence: The sequence number (u32), which the prober chooses and the response repeats.
        node: Name of the member that is probed. If the name is empty, any receiver responds.
        source: The address for the response; None means the packet's source.
        source_name: Name of the prober, empty if not given.
    """

    __slots__ = __match_args__ = ("sequence", "node", "source", "source_name")

    def __init__(
        self,
        sequence: int,
        node: str,
        source: Address | None = None,
        source_name: str = "",
    ) -> None:
        self.sequence = sequence
        self.node = node
        self.source = source
        self.source_name = source_name


class IndirectPing(Message):
    """A request to ping a member on the sender's behalf.

    Attributes:
        sequence: The prober's sequence number (u32). The response (an ack or a nack) repeats it.
        node: Name of the member to ping.
        target: The address of the member to ping; port 0 means the port on which the receiver of
            this request listens.
        nack: Whether the prober wants a nack if the target does not respond.
        source: The address for the response; None means the packet's source.
        source_name: Name of the prober, empty if not given.
    """

    __slots__ = __match_args__ = ("sequence", "node", "target", "nack", "source", "source_name")

    def __init__(
        self,
        sequence: int,
        node: str,
        target: Address,
        nack: bool = False,
        source: Address | None = None,
        source_name: str = "",
    ) -> None:
        self.sequence = sequence
        self.node = node
        self.target = target
        self.nack = nack
        self.source = source
        self.source_name = source_name


class Ack(Message):
    """The response to a ping, sent by the probed member or relayed after an indirect ping.

    Attributes:
        sequence: The ping's sequence number (u32).
        payload: Application data, such as a network coordinate; empty in a relayed ack.
    """

    __slots__ = __match_args__ = ("sequence", "payload")

    def __init__(self, sequence: int, payload: bytes = b"") -> None:
        self.sequence = sequence
        self.payload = payload


class Nack(Message):
    """The response to an `IndirectPing` request if the member to be pinged did not respond."""

    __slots__ = __match_args__ = ("sequence",)

    def __init__(self, sequence: int) -> None:
        self.sequence = sequence


class Suspect(Message):
    """A message in which the member `sender` reports that it suspects the member `node`.

    `incarnation` is the incarnation number of `node` to which the suspicion applies.
    """

    __slots__ = __match_args__ = ("incarnation", "node", "sender")

    def __init__(self, incarnation: int, node: str, sender: str) -> None:
        self.incarnation = incarnation
        self.node = node
        self.sender = sender


class Dead(Message):
    """A message in which `sender` declares `node` dead.

    `incarnation` is the incarnation number of `node` to which the message applies. If `sender`
    equals `node`, the message announces that the member is leaving.
    """

    __slots__ = __match_args__ = ("incarnation", "node", "sender")

    def __init__(self, incarnation: int, node: str, sender: str) -> None:
        self.incarnation = incarnation
        self.node = node
        self.sender = sender


class ErrorReply(Message):
    """The error response that a peer sends on a stream if it cannot handle the request."""

    __slots__ = __match_args__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


class UserMessage(Message):
    """Application data that is sent reliably, on a stream instead of in a datagram."""

    __slots__ = __match_args__ = ("payload",)

    def __init__(self, payload: bytes) -> None:
        self.payload = payload


class PushPull(Message):
    """The full state that one member sends to another in a push/pull (anti-entropy) exchange.

    Attributes:
        join: Whether the exchange is part of a join.
        nodes: The members that the sender knows, normally including the sender itself.
        user_state: The application's state; empty if the application sends no state.
    """

    __slots__ = __match_args__ = ("join", "nodes", "user_state")

    def __init__(self, join: bool, nodes: list[Node], user_state: bytes = b"") -> None:
        self.join = join
        self.nodes = nodes
        self.user_state = user_state


#: The messages that a stream may carry. A stream carries one message per direction.
StreamMessage = Ping | Ack | PushPull | UserMessage | ErrorReply
