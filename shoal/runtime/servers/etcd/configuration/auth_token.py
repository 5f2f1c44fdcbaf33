"""Parses the value of `--auth-token`: `simple`, or `jwt` followed by options.

Source: etcd server/auth/options.go.
"""

from __future__ import annotations

from typing import Final

from attrs import frozen

from shoal.base.parsing.durations import SECOND, parse_duration
from shoal.runtime.servers.etcd.configuration.flags import ConfigurationError

SIGN_METHODS: Final = [
    f"{family}{bits}" for family in ("RS", "PS", "ES", "HS") for bits in (256, 384, 512)
] + ["EdDSA"]


@frozen
class JwtOptions:
    """How JSON Web Tokens are signed.

    Attributes:
        sign_method: One of `SIGN_METHODS`.
        private_key: The path of the signing key.
        public_key: The path of the matching public key or certificate; may be empty.
        ttl: A token's lifetime in seconds.
        unknown: The names of the `jwt` options that were given but not recognised.
    """

    sign_method: str
    private_key: str
    public_key: str
    ttl: float
    unknown: tuple[str, ...]


def read_auth_token(text: str) -> JwtOptions | None:
    """Parse `--auth-token`; return the options for the token type `jwt`, or None for `simple`.

    Raises:
        ConfigurationError: The token type or an option is invalid.
    """
    kind, *pairs = text.split(",")
    if kind in ("", "simple"):
        return None
    if kind != "jwt":
        raise ConfigurationError(f"--auth-token must be simple or jwt, not {kind!r}")
    options = {name: value for name, _, value in (pair.partition("=") for pair in pairs)}
    if not (private_key := options.pop("priv-key", "")):
        raise ConfigurationError(
            "--auth-token: jwt requires priv-key; a verify-only pub-key is not supported"
        )
    if (method := options.pop("sign-method", "")) not in SIGN_METHODS:
        raise ConfigurationError(
            f"--auth-token: sign-method must be one of {', '.join(SIGN_METHODS)}, not {method!r}"
        )
    public_key, ttl = options.pop("pub-key", ""), options.pop("ttl", "") or "5m"
    try:
        seconds = parse_duration(ttl) / SECOND
    except ValueError:
        seconds = -1
    if seconds < 0:
        raise ConfigurationError(f"--auth-token: ttl must be a duration such as 5m, not {ttl!r}")
    return JwtOptions(method, private_key, public_key, seconds or 300, tuple(options))
