"""The question to a member for those that it knows: the bytes, and what the answer says.

It is an empty state, as members exchange theirs; nobody joins by that. Knows no sockets.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from memberlist.node import Address, Node, NodeState
from memberlist.wire.messages import StreamMessage
from memberlist.wire.security import Keyring
from memberlist.wire.streams import (
    StreamDecoder,
    StreamLimits,
    encode_push_pull,
    seal_stream,
)
from serfevents.errors import DecodeError
from serfevents.status import Status
from serfevents.tags import decode_tags

#: What an answer may be: as a member accepts it by default. Its `Config` takes longer to load than
#: the exchange.
LIMITS: Final = StreamLimits(
    frame_size=20 << 20,
    decompressed_size=40 << 20,
    nodes=1 << 20,
    user_state_size=20 << 20,
    user_message_size=20 << 20,
)

#: The states of `memberlist` as those of `serfevents`.
STATES = {
    NodeState.ALIVE: Status.ALIVE,
    NodeState.SUSPECT: Status.ALIVE,
    NodeState.DEAD: Status.FAILED,
    NodeState.LEFT: Status.LEFT,
}


class Question:
    """One exchange with a member.

    Args:
        key: The cluster's key, if it encrypts.
        entropy: Returns random bytes, for encryption.

    Attributes:
        data: The bytes to send.
    """

    def __init__(self, key: bytes | None, entropy: Callable[[int], bytes]) -> None:
        keyring = None if key is None else Keyring([key])
        self.data = seal_stream(
            encode_push_pull(False, (), b""),
            label=b"",
            keyring=keyring,
            verify_outgoing=True,
            encryption_version=1,
            compression=False,
            entropy=entropy,
            reply=False,
        )
        self._decoder = StreamDecoder(
            label=b"",
            label_check_skipped=False,
            keyring=keyring,
            verify_incoming=True,
            reply=True,
            limits=LIMITS,
        )

    def feed(self, data: bytes) -> StreamMessage | None:
        """Receive bytes; return the answer when it is complete.

        Raises:
            memberlist.DecodeError: It can't be read.
        """
        return self._decoder.feed(data)


class Described(NamedTuple):
    """A member as another one describes it; the fields are those of `serfevents.Member`."""

    name: str
    address: Address
    tags: Mapping[str, str]
    status: Status


def described(node: Node) -> Described:
    """Return a node of `memberlist` with its tags, if it has any."""
    try:
        tags = decode_tags(node.meta) if node.meta else {}
    except DecodeError:  # the application doesn't use Serf's tags
        tags = {}
    return Described(node.name, node.address, tags, STATES[node.state])
