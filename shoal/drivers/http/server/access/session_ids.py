"""Encrypts the IDs of Raft sessions for each token.

A real ID is an index in the log, so a client could guess another's, and fetch its stored results.
Decrypted with another token's key, an ID names no open session.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final

from kvstore import Credential, Token, hash_secret
from kvstore.replica import Replica
from raft.statemachine import FailureCode
from shoal.drivers.http.server.access.identities import Identities
from shoal.drivers.http.server.access.tokens import add_token
from shoal.drivers.http.wire.tokens import SERVERS, new_secret
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_driver.driver import RaftDriver

#: An ID that no log reaches.
NO_SESSION: Final = 1 << 61

_HALF: Final = 31  # the bits in each half of an ID
_ROUNDS: Final = range(8)


class NoKey(RequestError):
    """The store lacks the token `SERVERS`."""

    def __init__(self, reason: str = "it is missing") -> None:
        super().__init__(f"the server needs the token {SERVERS!a}: {reason}", FailureCode.BUSY)


class SessionKeys:
    """Keeps the key in the store, so that a session continues at any server."""

    def __init__(self, server: RaftDriver[Any], replica: Replica, identities: Identities) -> None:
        self._server, self._replica, self._identities = server, replica, identities
        self._creating = asyncio.Lock()

    def key_of(self, credential: Credential) -> bytes:
        """Return a token's own key, or raise `NoKey`."""
        if (token := self._identities.token(SERVERS)) is None:
            raise NoKey
        return token.secret.encode() + credential.digest

    async def create(self) -> None:
        """If two servers do this at once, the sessions under the first key seem to expire."""
        async with self._creating:
            if self._identities.token(SERVERS) is None:
                token = Token(SERVERS, hash_secret(new_secret()))
                reason = await add_token(self._server, self._replica, token)
                if reason and self._identities.token(SERVERS) is None:
                    raise NoKey(reason)


def encrypt(key: bytes, session: int) -> int:
    return _permute(key, session, _ROUNDS)


@lru_cache(16_384)
def decrypt(key: bytes, session: int) -> int:
    return _permute(key, session, _ROUNDS[::-1])


def _permute(key: bytes, session: int, rounds: range) -> int:
    """A Feistel network, which the reversed rounds invert."""
    if not 0 < session <= 1 << 2 * _HALF:
        return NO_SESSION
    left, right = divmod(session - 1, 1 << _HALF)
    for number in rounds:
        digest = blake2b(bytes([number]) + right.to_bytes(4) + key, digest_size=4).digest()
        left, right = right, left ^ (int.from_bytes(digest) >> 1)
    return (right << _HALF | left) + 1
