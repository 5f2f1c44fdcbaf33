"""TLS for the compatible servers: cipher suites, certificate checks and file reloading."""

from __future__ import annotations

import logging
import re
import ssl
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final, Self

from shoal.errors import ShoalError

LOGGER = logging.getLogger("shoal.frontend")

#: The cipher suites of TLS 1.3. Python's `ssl` module cannot disable them individually.
TLS13_SUITES: Final = frozenset(
    {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
)

#: The `verify_flags` that accept what Go accepts: an intermediate CA without its root, and a CA
#: without `keyUsage`. From Python 3.13, `ssl.create_default_context` refuses the latter.
GO_VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN

_SUITE: Final = re.compile(r"(?:TLS|SSL)_([A-Za-z0-9_]+)_WITH_([A-Z0-9_]+)")


def openssl_name(suite: str) -> str:
    """Return OpenSSL's name of a TLS 1.2 cipher suite, given the IANA name that Go and Java use.

    The conversion is meant for AES-GCM, AES-CBC and ChaCha20 suites. For other suites, such as
    3DES, the result may be a name that OpenSSL does not recognize.

    Raises:
        ValueError: `suite` does not have the form of a TLS 1.2 name, `TLS_..._WITH_...`.

    >>> openssl_name("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")
    'ECDHE-RSA-AES128-GCM-SHA256'
    >>> openssl_name("TLS_RSA_WITH_AES_256_CBC_SHA")
    'AES256-SHA'
    """
    match = _SUITE.fullmatch(suite)
    if match is None:
        raise ValueError(f"unknown cipher suite {suite!r}")
    cipher = match[2].replace("AES_", "AES").replace("_CBC", "")
    cipher = cipher.replace("POLY1305_SHA256", "POLY1305")
    return (cipher if match[1] == "RSA" else f"{match[1]}_{cipher}").replace("_", "-")


def restrict_ciphers(context: ssl.SSLContext, suites: Iterable[str]) -> None:
    """Restrict TLS 1.2 to the cipher suites in `suites`.

    If `suites` contains only TLS 1.3 suites, TLS 1.2 is disabled.

    Raises:
        ValueError: A name is malformed, or OpenSSL supports none of the TLS 1.2 suites.
    """
    names = [openssl_name(suite) for suite in suites if suite not in TLS13_SUITES]
    if not names:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        return
    try:
        context.set_ciphers(":".join(names))
    except ssl.SSLError:
        raise ValueError(f"OpenSSL supports none of the cipher suites {', '.join(names)}") from None
    if missing := set(names) - {cipher["name"] for cipher in context.get_ciphers()}:
        LOGGER.warning("OpenSSL does not support the cipher suites %s", ", ".join(sorted(missing)))


class ReloadingContext(ssl.SSLContext):
    """A server-side TLS context that is rebuilt when a certificate, key or other TLS file changes.

    A new context is used only after it is completely built, so no connection skips certificate
    verification during a reload. A client cannot resume a TLS session from before the reload. If
    `build` raises `ShoalError` for the new files, the previous context stays in use.

    Args:
        build: A function that reads the TLS files and returns a new `ssl.SSLContext`.
        files: The files that `build` reads.
    """

    def __new__(cls, build: Callable[[], ssl.SSLContext], files: Sequence[str]) -> Self:  # noqa: ARG004
        """Create a TLS server context.

        `ssl.SSLContext` requires its `protocol` argument in `__new__`, not in `__init__`.
        """
        return super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)

    def __init__(self, build: Callable[[], ssl.SSLContext], files: Sequence[str]) -> None:
        self._build = build
        self._files = [Path(file) for file in files if file]
        self._stamps = self._read_stamps()
        self._current = build()

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Wrap a new connection; asyncio calls this method for each client."""
        return self._reloaded().wrap_bio(*args, **options)

    def get_ca_certs(self, binary_form: bool = False) -> Any:
        return self._reloaded().get_ca_certs(binary_form)

    def _reloaded(self) -> ssl.SSLContext:
        stamps = self._read_stamps()
        if stamps != self._stamps:
            self._stamps = stamps
            try:
                self._current = self._build()
            except ShoalError as error:
                LOGGER.warning(
                    "cannot reload the TLS files, so the previous TLS files stay in use: %s", error
                )
            else:
                LOGGER.info("reloaded the TLS files")
        return self._current

    def _read_stamps(self) -> list[tuple[int, int, int]]:
        try:
            stats = [file.stat() for file in self._files]
        except OSError:
            return []
        return [(stat.st_ino, stat.st_ctime_ns, stat.st_size) for stat in stats]
