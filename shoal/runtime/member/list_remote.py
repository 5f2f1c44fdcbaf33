"""Requests the member list from a remote member.

Timeouts, socket errors and decoding errors are converted to `Unreachable`, with a message that
describes the failure.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import SystemRandom
from typing import Final

from memberlist.errors import DecodeError
from memberlist.node import Address, Node
from memberlist.wire.messages import ErrorReply, PushPull, StreamMessage
from memberlist.wire.security import Keyring
from memberlist.wire.streams import (
    StreamDecoder,
    StreamLimits,
    encode_push_pull,
    seal_stream,
)
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.drivers.shared import CHUNK
from shoal.errors import Unreachable, describe_os_error

#: The response size limits, which equal the defaults of `memberlist.Config`. The values are
#: repeated here because importing `Config` would take longer than the request itself.
LIMITS: Final = StreamLimits(
    frame_size=20 << 20,
    decompressed_size=40 << 20,
    nodes=1 << 20,
    user_state_size=20 << 20,
    user_message_size=20 << 20,
)

#: The longest pause, in seconds, before each retry of a request that a busy member has dropped.
PAUSES: Final = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6)

#: How an exchange can fail with a member that lacks the request's key.
_WRONG_KEY: Final = (Unreachable, DecodeError)


class StateRequest:
    """A request for the member list that a peer holds, using memberlist's push/pull exchange.

    Args:
        key: The gossip encryption key, or None if the cluster does not use encryption.
        entropy: A function that returns the given number of random bytes, for encryption nonces.
        others: Further keys that may decrypt the response.

    Attributes:
        data: The encoded request, which the caller must send over TCP.
    """

    def __init__(
        self, key: bytes | None, entropy: Callable[[int], bytes], others: Sequence[bytes] = ()
    ) -> None:
        keyring = None if key is None else Keyring(others, key)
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
        """Process received bytes; return the decoded response, or None if it is incomplete.

        Raises:
            memberlist.DecodeError: The response can't be decoded.
        """
        return self._decoder.feed(data)


def _checked(answer: object, address: Address) -> PushPull:
    """Return `answer` if it is a push/pull response.

    `answer` is None if the peer closed the connection without responding.

    Raises:
        Unreachable: There is no valid response.
    """
    match answer:
        case PushPull():
            return answer
        case ErrorReply():
            raise Unreachable(f"{format_address(address)} rejected the request: {answer.text}")
        case _:
            raise Unreachable(
                f"{format_address(address)} closed the connection without a response: the peer is "
                "overloaded, or is not a member"
            )


@contextmanager
def explained(address: Address, key: bytes | None, timeout: float) -> Iterator[None]:
    """Convert timeouts, decoding errors and socket errors in the block into `Unreachable`."""
    try:
        yield
    except TimeoutError as error:
        raise Unreachable(
            f"no response from {format_address(address)} within {timeout:g} s"
        ) from error
    except DecodeError as error:
        text = f"can't decode the response of {format_address(address)}: {_guess(key)}"
        raise Unreachable(text) from error
    except (OSError, UnicodeError) as error:
        raise Unreachable(
            f"can't reach {format_address(address)}: {describe_os_error(error)}"
        ) from error


def _guess(key: bytes | None) -> str:
    other = "requires an encryption key" if key is None else "uses a different key or no key"
    return f"the peer is not a member, or its cluster {other}"


async def list_remote_members(
    address: Address, *, key: bytes | Keyring | None = None, timeout: float = 5.0
) -> tuple[Node, ...]:
    """Return a remote member's member list, including members that recently failed or left.

    The caller does not join, so the other members do not notice the request. The remote member may
    be a Serf agent, a Consul agent or a plain memberlist node. Clusters that use a memberlist label
    are not supported.

    The keys of a `Keyring` are tried in turn, and the one that the member accepts becomes primary.

    Raises:
        Unreachable: No member responded at the address, the member rejected the request, or the
            response could not be decoded.
    """
    return tuple((await request_state(address, key=key, timeout=timeout)).nodes)


async def request_state(
    address: Address, *, key: bytes | Keyring | None, timeout: float = 5.0
) -> PushPull:
    """Like `list_remote_members`, but return the whole response."""
    ring = key if isinstance(key, Keyring) else Keyring(() if key is None else [key])
    keys = ring.keys
    with explained(address, ring.primary, timeout):
        async with timeouts.timeout(timeout):
            for each in keys or (None,):
                is_last = not keys or each == keys[-1]
                answer: object = False
                try:
                    state = _checked(answer := await _ask(address, each, keys), address)
                    break
                except _WRONG_KEY:
                    if is_last or _is_dropped(answer):
                        raise
    if each is not None:
        ring.use(each)
    return state


def _is_dropped(answer: object) -> bool:
    return answer is None or (isinstance(answer, ErrorReply) and answer.text.startswith("too many"))


async def _ask(address: Address, key: bytes | None, others: Sequence[bytes]) -> object:
    """Like `_exchange`, but retry if the peer drops the request, as a member does under load."""
    for pause in PAUSES:
        answer = await _exchange(address, key, others)
        if not _is_dropped(answer):
            return answer
        await asyncio.sleep(pause * SystemRandom().uniform(0.5, 1))
    return await _exchange(address, key, others)


async def _exchange(address: Address, key: bytes | None, others: Sequence[bytes]) -> object:
    """Request the member list from the peer at `address`, and return the decoded response.

    Return None if the peer closes the connection without responding.
    """
    question = StateRequest(key, os.urandom, others)
    reader, writer = await asyncio.open_connection(*address)
    try:
        writer.write(question.data)
        while data := await reader.read(CHUNK):
            if (answer := question.feed(data)) is not None:
                return answer
    except (ConnectionResetError, BrokenPipeError):
        pass
    finally:
        writer.transport.abort()
    return None
