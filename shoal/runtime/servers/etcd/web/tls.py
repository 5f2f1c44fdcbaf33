"""Builds the TLS context of the client port from etcd's TLS flags."""

from __future__ import annotations

import ssl
from functools import partial
from typing import Any, Final

from shoal.errors import CannotStart
from shoal.runtime.servers.common.tls import GO_VERIFY_FLAGS, ReloadingContext, restrict_ciphers
from shoal.runtime.servers.etcd.settings import Settings
from shoal.runtime.servers.etcd.web.revocation import RevocationFile

_VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}


def tls_context(settings: Settings) -> ssl.SSLContext:
    """Return the client port's TLS context, which reloads changed certificate files.

    If `trusted_ca_file` is set, clients must present a certificate.

    Raises:
        CannotStart: A TLS file or setting is invalid. The error message names the flag.
    """
    files = settings.cert_file, settings.key_file, settings.trusted_ca_file
    revocations = RevocationFile(settings.client_crl_file)
    context = _Context(partial(_build, settings, revocations), (*files, settings.client_crl_file))
    context.revocations = revocations
    revocations.check_dates()
    return context


class _Context(ReloadingContext):
    """Checks the dates of the revocation lists at each connection, after any reload."""

    revocations: RevocationFile

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        connection = super().wrap_bio(*args, **options)
        self.revocations.check_dates()
        return connection


def _restrict(context: ssl.SSLContext, settings: Settings) -> None:
    """Apply the TLS version and cipher suite settings to `context`.

    As in Go, the cipher suites do not apply to TLS 1.3.
    """
    minimum = _version("tls-min-version", settings.tls_min_version or "TLS1.2")
    maximum = _version("tls-max-version", settings.tls_max_version or "TLS1.3")
    if minimum > maximum:
        raise CannotStart("--tls-min-version is greater than --tls-max-version")
    context.minimum_version, context.maximum_version = minimum, maximum
    if settings.cipher_suites:
        if minimum is ssl.TLSVersion.TLSv1_3:
            raise CannotStart("--cipher-suites cannot be configured when only TLS1.3 is enabled")
        try:
            restrict_ciphers(context, settings.cipher_suites)
        except ValueError as error:
            raise CannotStart(f"--cipher-suites: {error}") from error


def _version(flag: str, name: str) -> ssl.TLSVersion:
    if name not in _VERSIONS:
        raise CannotStart(f"--{flag} must be TLS1.2 or TLS1.3, not {name!r}")
    return _VERSIONS[name]


def _build(settings: Settings, revocations: RevocationFile) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.verify_flags = GO_VERIFY_FLAGS
    _restrict(context, settings)
    # gRPC clients offer only "h2". A client that offers both, like `curl`, wants JSON or a
    # page.
    context.set_alpn_protocols(["http/1.1", "h2"])
    flag, file = "cert-file", settings.cert_file
    try:
        context.load_cert_chain(file, settings.key_file)
        if settings.trusted_ca_file:
            flag, file = "trusted-ca-file", settings.trusted_ca_file
            context.load_verify_locations(file)
            context.verify_mode = ssl.CERT_REQUIRED
    except OSError as error:  # includes `SSLError`
        setting = f"--{flag} {file}"
        if flag == "cert-file" and _has_certificate(file):  # OpenSSL does not name the invalid file
            setting = f"--key-file {settings.key_file} with {setting}"
        raise CannotStart(f"can't use {setting}: {error.strerror or error}") from error
    if settings.client_crl_file:
        revocations.load(context)
    return context


def _has_certificate(file: str) -> bool:
    """Return whether `file` is readable and contains a certificate in PEM format."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(file)
    except OSError:
        return False
    return True
