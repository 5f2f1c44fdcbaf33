"""JSON Web Tokens, for `--auth-token jwt`.

A token has etcd's claims `username`, `revision` and `exp`. Upstream etcd rejects a token after any
change to users or roles. This server instead checks an additional claim, `credential`, which is
derived from the password hash. A token therefore stays valid until it expires, its user's password
changes, or its user is deleted. A token without `credential` is rejected after any change to users
or roles, as in etcd.

Source: etcd server/auth/jwt.go.
"""

from __future__ import annotations

import hmac
import time
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from math import ceil
from pathlib import Path
from typing import Any, Final

import jwt
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from kvstore.dialects.etcd.messages import Code
from shoal.errors import CannotStart
from shoal.runtime.servers.etcd.configuration.auth_token import JwtOptions
from shoal.runtime.servers.etcd.services.tokens import Tokens
from shoal.runtime.servers.etcd.state.users import Users, refused

#: The maximum number of JSON Web Tokens whose verified claims are cached.
_CACHED_MAX: Final = 10_000


class SigningKey:
    """Signs and verifies JSON Web Tokens (JWTs) with the configured key.

    Raises:
        CannotStart: A key file is unreadable or is invalid for the signing method, or the public
            key does not match the private key.
    """

    def __init__(self, options: JwtOptions) -> None:
        method = options.sign_method
        option = f"priv-key={options.private_key}"
        try:
            self._private = jwt.Key.load(Path(options.private_key).read_bytes(), method)
            probe = self.sign({"exp": 0})
            public: Any = self._private.prepared
            if not method.startswith("HS"):
                public = public.public_key()
                if options.public_key:
                    option = f"pub-key={options.public_key}"
                    public = Path(options.public_key).read_bytes()
                    if b"BEGIN CERTIFICATE" in public:
                        public = x509.load_pem_x509_certificate(public).public_key()
            self._public = jwt.Key.load(public, method)
            self.verify(probe)
        except OSError as error:
            raise CannotStart(f"--auth-token: cannot read {option}: {error.strerror}") from error
        except jwt.InvalidSignatureError as error:
            raise CannotStart(f"--auth-token: {option} does not match priv-key") from error
        except (
            jwt.PyJWTError,
            UnsupportedAlgorithm,
            AttributeError,
            TypeError,
            ValueError,
        ) as error:
            raise CannotStart(f"--auth-token: {option} is not a valid {method} key") from error

    def sign(self, claims: dict[str, Any]) -> str:
        """Return a token with the given claims."""
        return jwt.encode(claims, self._private)

    def verify(self, token: str) -> dict[str, Any]:
        """Return the claims of a token, whether or not the token has expired.

        Raises:
            jwt.PyJWTError: The token is invalid, for example because its signature is wrong.
        """
        return jwt.decode(token, self._public, options={"verify_exp": False})


class WebTokens(Tokens):
    """Issues and verifies JSON Web Tokens.

    Args:
        users: A function that returns the current etcd users and roles.
        ttl: A token's lifetime in seconds.
        key: The signing key.
        clock: Returns the Unix time.
    """

    def __init__(
        self,
        users: Callable[[], Users],
        ttl: float,
        key: SigningKey,
        clock: Callable[[], float] = time.time,
    ) -> None:
        super().__init__(users, ttl, clock, renews=False)
        self._key = key
        self._claims = lru_cache(_CACHED_MAX)(key.verify)

    def make(self, name: str) -> str:
        """Return a token for a user."""
        claims = {"username": name, "revision": self._users().revision}
        expiry = ceil(self._clock() + self._life)
        return self._key.sign(claims | {"exp": expiry, "credential": self._credential(name)})

    def user(self, token: str) -> str:
        """Verify `token`, and return the name of the user to whom the token was issued.

        Raises:
            EtcdError: The token is invalid or has expired.
        """
        claims: dict[str, Any] = {}
        with suppress(jwt.PyJWTError):
            claims = self._claims(token)
        users = self._users()
        match claims:
            case {"username": str(name), "revision": int(revision), "exp": int(expiry)} if (
                name in users.users and self._clock() <= expiry
            ):
                if "credential" not in claims and revision < users.revision:
                    raise refused("revision of auth store is old", Code.INVALID_ARGUMENT)
                if "credential" not in claims or claims["credential"] == self._credential(name):
                    return name
        raise refused("invalid auth token", Code.UNAUTHENTICATED)

    def _credential(self, name: str) -> str:
        return hmac.digest(self._users().users[name].password, b"jwt", "sha256")[:16].hex()
