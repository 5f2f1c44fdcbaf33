"""Checks the arguments `tls`, `plaintext` and `token`, and keeps the token out of errors."""

from __future__ import annotations

from collections.abc import Mapping
from ssl import SSLContext
from typing import Final, NoReturn

from raft.arguments import check_type
from shoal.base.net.certificates import Files, Pair, read_tls

#: The most characters of a token's secret.
SECRET_MAX: Final = 256
#: A shorter secret may be an ordinary word of a message.
_DISTINCT: Final = 12


def authorization(token: str | None) -> dict[str, str]:
    """Return the headers that present a token's secret. No error quotes it."""
    if token is None:
        return {}
    if not isinstance(token, str):
        raise TypeError(f"token must be a str, not {type(token).__name__}")
    secret = token.strip()  # A file ends with a newline.
    if not (0 < len(secret) <= SECRET_MAX and secret.isascii() and secret.isprintable()):
        raise ValueError(f"token must be a secret of 1 to {SECRET_MAX} printable ASCII characters")
    return {"Authorization": f"Bearer {secret}"}


def without_secret(text: str, headers: Mapping[str, str]) -> str:
    """Hide the secret of a request's `headers` in a response, as a proxy's error page repeats them.

    >>> without_secret("bad header: Bearer bad", authorization("bad"))
    'bad header: ...'
    """
    if (header := headers.get("Authorization")) is None:
        return text
    secret = header.removeprefix("Bearer ")
    return text.replace(secret if len(secret) >= _DISTINCT else header, "...")


def raise_unchained(error: Exception) -> NoReturn:
    """Raise `error` in place of one of aiohttp's, which has the request's headers.

    `from None` would only hide that from a traceback, and keep it in `__context__`.
    """
    try:
        raise error from None
    finally:
        error.__context__ = None
        del error  # Its traceback would keep it in a cycle.


def read_security(tls: Files | SSLContext | Pair | None, *, plaintext: bool) -> Pair | None:
    """Return the certificates, or None for plaintext."""
    check_type(plaintext, bool, "plaintext")  # A setting such as "false" must not turn TLS off.
    if plaintext == (tls is not None):
        raise ValueError(
            "a client can read and change all data, so pass exactly one of"
            " `tls=(ca, certificate, private_key)` and, on a private network, `plaintext=True`"
        )
    if isinstance(tls, Pair):  # `connect` reads the files once, for all of its sessions.
        return tls
    return None if plaintext else read_tls(tls, serves=False)
