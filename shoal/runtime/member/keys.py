"""Chooses which of a member's several keys encrypts its traffic.

A member that starts during or after a key rotation lists the old key first, but the cluster may
have stopped accepting that key. The member therefore asks its peers which key they use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from random import SystemRandom
from typing import Final

from memberlist import Address
from shoal.base import timeouts
from shoal.errors import Unreachable
from shoal.runtime.net.race import AllFailed, race

#: Maximum number of peers that one search queries, and its timeout in seconds.
PEERS_MAX, TIMEOUT = 5, 2.0

#: Seconds between two searches of a member that has not found a peer.
PAUSE: Final = 1.0

#: Returns if the member at an address encrypts with a key, and otherwise raises `Unreachable`.
Probe = Callable[[Address, bytes], Awaitable[object]]


async def find_key(
    probe: Probe, peers: Sequence[Address], keys: Sequence[bytes]
) -> tuple[Address, bytes] | None:
    """Return a peer that encrypts with one of `keys`, and that key; None if there is none."""

    async def ask(peer: Address) -> tuple[Address, bytes]:
        for key in keys[:-1]:
            with suppress(Unreachable):
                await probe(peer, key)
                return peer, key
        await probe(peer, keys[-1])
        return peer, keys[-1]

    some = SystemRandom().sample(peers, min(len(peers), PEERS_MAX))
    with suppress(AllFailed, TimeoutError):
        async with timeouts.timeout(TIMEOUT):
            return await race([partial(ask, peer) for peer in some], Unreachable)
    return None
