"""Checks the arguments `tls`, `plaintext` and `token`."""

from __future__ import annotations

from ssl import SSLContext
from typing import Final

from raft.arguments import check_type
from shoal.base.net.certificates import Files, Pair, read_tls

#: The most characters of a token's secret.
SECRET_MAX: Final = 256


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
