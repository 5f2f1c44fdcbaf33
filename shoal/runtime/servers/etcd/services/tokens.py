"""Authenticates callers by a client certificate, or by a token from a password login.

A token is signed with its user's password hash. A client does not know the hash unless the client
supplied the hash or has a snapshot. The hash is replicated, so every server accepts the other
servers' tokens. A token becomes invalid when the password changes or the user is deleted.

Source: etcd server/auth/simple_token.go.
"""

from __future__ import annotations

import hmac
import time
from collections.abc import Callable
from hashlib import sha256
from math import ceil
from typing import Final
from urllib.parse import quote, unquote

from kvstore.dialects.etcd.messages import Code
from shoal.runtime.servers.etcd.state.users import ROOT, Users, refused
from shoal.runtime.servers.etcd.web.calls import Caller

#: The maximum number of authentication tokens for which the time of the last use is recorded.
_TOKENS_MAX: Final = 10_000


class Tokens:
    """Issues and verifies authentication tokens.

    Args:
        users: A function that returns the current etcd users and roles.
        life: A token's lifetime in seconds, measured from its creation or its last renewal.
        clock: Returns the time in seconds, which must be about the same on all servers.
        renews: Whether each use of a token restarts the token's lifetime. The renewal is not
            replicated, so it applies only on the server at which the token was used.
    """

    def __init__(
        self,
        users: Callable[[], Users],
        life: float,
        clock: Callable[[], float] = time.time,
        *,
        renews: bool = True,
    ) -> None:
        self._renews = renews
        self._users = users
        self._life = life
        self._clock = clock
        self._used: dict[str, float] = {}

    def make(self, name: str) -> str:
        """Return a token for the user `name`.

        The name is percent-encoded if necessary, because gRPC metadata allows only printable ASCII.
        """
        is_plain = name.isascii() and name.isprintable() and name == name.strip()
        text = f"{name if is_plain else quote(name)}.{ceil(self._clock())}"
        return f"{text}.{self._sign(name, text)}"

    def user(self, token: str) -> str:
        """Verify `token`, and return the name of the user to whom the token was issued.

        Raises:
            EtcdError: The token is invalid or has expired.
        """
        text, _, signature = token.rpartition(".")
        written, _, made = text.rpartition(".")
        now = self._clock()
        names = (
            name for name in (written, unquote(written)) if self._signed(name, text, signature)
        )
        name = next(names, None)
        if name is None or now - max(int(made), self._used.get(token, 0)) > self._life:
            self._used.pop(token, None)
            raise refused("invalid auth token", Code.UNAUTHENTICATED)
        self._used.pop(token, None)  # keeps the least recently used token first
        self._used[token] = now if self._renews else 0
        if len(self._used) > _TOKENS_MAX:
            del self._used[next(iter(self._used))]
        return name

    def _signed(self, name: str, text: str, signature: str) -> bool:
        user = self._users().users.get(name)
        # A user without a password has no secret to sign with.
        return bool(user and user.password) and hmac.compare_digest(
            self._sign(name, text).encode(), signature.encode()
        )

    def _sign(self, name: str, text: str) -> str:
        return hmac.new(self._users().users[name].password, text.encode(), sha256).hexdigest()


def user_of(caller: Caller, tokens: Tokens, *, by_certificate: bool) -> str:
    """Return the name of the calling user, or "" for an anonymous caller.

    The server's own internal requests run as the user `root`.

    Raises:
        EtcdError: The caller's token is invalid.
    """
    if caller.is_server:
        return ROOT
    token = caller.metadata.get(b"token") or caller.metadata.get(b"authorization")
    if token:
        try:
            return tokens.user(token.decode())
        except ValueError:
            raise refused("invalid auth token", Code.UNAUTHENTICATED) from None
    return caller.certificate_name if by_certificate else ""
