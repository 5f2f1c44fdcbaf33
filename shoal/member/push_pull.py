"""Ask a member for the members that it knows, without joining: by sending it an empty state."""

from __future__ import annotations

import asyncio
import os

from memberlist.node import Address, Node
from shoal.drivers.shared import CHUNK
from shoal.member.asking import Question
from shoal.member.unreachable import explained, members_in


async def ask_for_members(
    address: Address, *, key: bytes | None = None, patience: float = 5.0
) -> tuple[Node, ...]:
    """Return all members that the member at an address knows, also failed ones and those that left.

    The other members don't notice it. It works with Serf, Consul and plain memberlist.

    Args:
        address: The member's address.
        key: The cluster's key, if it encrypts.
        patience: Seconds to wait.

    Raises:
        Unreachable: No member answered there, or its answer could not be read.
    """
    with explained(address, key, patience):
        async with asyncio.timeout(patience):
            return members_in(await _exchange(address, key), address, key)


async def _exchange(address: Address, key: bytes | None) -> object:
    """Return the answer, or None if the other side only closes."""
    question = Question(key, os.urandom)
    reader, writer = await asyncio.open_connection(*address)
    try:
        writer.write(question.data)
        while data := await reader.read(CHUNK):
            if (answer := question.feed(data)) is not None:
                return answer
        return None
    finally:
        writer.transport.abort()
