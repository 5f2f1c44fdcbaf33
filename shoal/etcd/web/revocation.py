"""Loads `--client-crl-file`, and warns while one of its revocation lists is outside its dates."""

from __future__ import annotations

import codecs
import logging
import re
import ssl
import time
from base64 import b64decode
from datetime import UTC, datetime
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

from shoal.errors import CannotStart

LOGGER = logging.getLogger("shoal.etcd")

#: The seconds between two warnings about the same file.
_WARNING_INTERVAL: Final = 600.0
#: A list that is not commented out. OpenSSL skips one after spaces or a byte-order mark.
_PEM: Final = re.compile(
    rb"^[ \t\xef\xbb\xbf]*-----BEGIN X509 CRL-----([^-]*)-----END X509 CRL-----", re.MULTILINE
)
_DATE: Final = "%Y-%m-%d %H:%M:%S UTC"


class _List(NamedTuple):
    issuer: str
    start: datetime
    end: datetime | None

    def problem(self, now: datetime) -> str:
        if now < self.start:
            return f"is not valid before {self.start:{_DATE}}"
        return f"expired at {self.end:{_DATE}}" if self.end and now >= self.end else ""


class RevocationFile:
    """The certificate revocation lists that were last loaded from the file `path`."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._lists: list[_List] = []
        self._warn_at = -inf

    def load(self, context: ssl.SSLContext) -> None:
        """Make `context`, which already has its CAs, refuse the revoked clients.

        Raises:
            CannotStart: The file is invalid. `context` must then be discarded.
        """
        path = Path(self._path)
        try:
            lists = _parse(path.read_bytes()) if path.is_file() else []  # A pipe can be read once.
            _load(context, self._path, len(lists))
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or error
            raise CannotStart(f"can't use --client-crl-file {self._path}: {reason}") from error
        # Without a trusted CA, the server checks no client.
        self._lists = lists if context.verify_mode == ssl.CERT_REQUIRED else []
        self._warn_at = -inf

    def check_dates(self) -> None:
        """Warn of each CA that has no current list, because OpenSSL refuses its clients."""
        if time.monotonic() < self._warn_at:
            return
        now = datetime.now(UTC)
        problems = [(each.issuer, each.problem(now)) for each in self._lists]
        current = {issuer for issuer, problem in problems if not problem}
        for issuer, problem in dict(problems).items():
            if issuer not in current:
                self._warn_at = time.monotonic() + _WARNING_INTERVAL
                LOGGER.warning(
                    "--client-crl-file %s: the revocation list of %r %s, so all clients of that CA"
                    " are refused: replace the list",
                    self._path,
                    issuer,
                    problem,
                )


def _parse(data: bytes) -> list[_List]:
    """Return the distinct lists in a PEM file, or raise `ValueError`."""
    if blocks := dict.fromkeys(b"".join(block.split()) for block in _PEM.findall(data)):
        try:
            return [_decode(b64decode(block)) for block in blocks]
        except ValueError as error:
            raise ValueError(f"a revocation list is damaged: {error}") from error
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise ValueError("the file is in UTF-16: save it as ASCII or UTF-8")
    try:
        _decode(data)
    except ValueError:
        raise ValueError("the file contains no complete revocation list in PEM format") from None
    raise ValueError("the file is in DER format: convert it to PEM with `openssl crl -inform DER`")


def _decode(der: bytes) -> _List:
    from cryptography import x509  # noqa: PLC0415 - slow to import

    try:
        found = x509.load_der_x509_crl(der)
    except x509.InvalidVersion as error:
        raise ValueError(error) from error
    try:
        issuer = found.issuer.rfc4514_string()
    except ValueError:  # OpenSSL accepts names that `cryptography` does not, such as in Latin-1.
        issuer = "a CA with an unreadable name"
    return _List(issuer, found.last_update_utc, found.next_update_utc)


def _load(context: ssl.SSLContext, path: str, count: int) -> None:
    """`ssl` loads lists only together with the certificates in their file, and trusts those."""
    trusted = context.cert_store_stats()["x509"]
    try:
        context.load_verify_locations(path)
    except ssl.SSLError as error:
        raise ValueError(f"the file is not valid PEM: {error}") from error
    loaded = context.cert_store_stats()
    if loaded["x509"] > trusted:
        raise ValueError(
            "the file contains a certificate that is not in --trusted-ca-file: keep only the"
            " revocation lists"
        )
    if loaded["crl"] < count:
        raise ValueError(
            f"OpenSSL reads only {loaded['crl']} of the {count} revocation lists: remove any space"
            " or byte-order mark before `-----BEGIN`"
        )
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
