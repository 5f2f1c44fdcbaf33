"""Reads the TLS settings, and builds SSL contexts for client and server-to-server connections."""

from __future__ import annotations

import secrets
import ssl
import tempfile
import warnings
from functools import partial
from pathlib import Path
from typing import Final

from attrs import frozen
from cryptography.hazmat.primitives import serialization

from shoal.errors import CannotStart
from shoal.runtime.servers.common.tls import TLS13_SUITES, ReloadingContext, restrict_ciphers
from shoal.runtime.servers.zookeeper.configuration.keystores import KeyStore
from shoal.runtime.servers.zookeeper.configuration.values import (
    ConfigurationError,
    Values,
    read_text,
)

_PEM: Final = serialization.Encoding.PEM
_TLS12, _TLS13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
_CLIENT_AUTH: Final = {"need": ssl.CERT_REQUIRED, "want": ssl.CERT_OPTIONAL, "none": ssl.CERT_NONE}

#: The versions that each of Java's protocol names allows. Older versions are never offered.
_PROTOCOLS: Final = {
    "TLS": {_TLS12, _TLS13},
    "TLSv1.3": {_TLS13},
    "TLSv1.2": {_TLS12},
    **{name: set[ssl.TLSVersion]() for name in ("TLSv1.1", "TLSv1", "SSLv3")},
}


@frozen
class ClientTls:
    """The TLS settings for client connections on `secureClientPort`."""

    keys: KeyStore
    trusted: KeyStore | None
    client_auth: ssl.VerifyMode
    versions: frozenset[ssl.TLSVersion]
    suites: tuple[str, ...]
    reloads: bool

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for `secureClientPort`.

        Raises:
            CannotStart: A file or a cipher suite cannot be used.
        """
        if not self.reloads:
            return _client_context(self)
        files = [str(store.path) for store in (self.keys, self.trusted) if store is not None]
        return ReloadingContext(partial(_client_context, self), files)


@frozen
class QuorumTls:
    """The key store and trust store for TLS between servers (`sslQuorum`)."""

    keys: KeyStore
    trusted: KeyStore

    def credentials(self) -> ssl.SSLContext | tuple[str, str, str]:
        """Return the TLS credentials in the form that the `tls` argument of `shoal.Node` takes.

        The value is a tuple of file paths if the files are unencrypted PEM, so that the node can
        reload the files. Otherwise the value is an `SSLContext`.

        Raises:
            CannotStart: A file cannot be used.
        """
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS)  # the only protocol for both directions
        context.minimum_version, context.verify_mode = _TLS13, ssl.CERT_REQUIRED
        _load_key(context, self.keys)
        _load_trusted(context, self.trusted)
        files = str(self.trusted.path), str(self.keys.path), str(self.keys.path)
        try:
            trial = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            trial.load_verify_locations(files[0])
            trial.load_cert_chain(files[1], password="")
        except OSError:
            return context
        return files


def read_client_tls(values: Values) -> ClientTls:
    """Read the TLS settings for `secureClientPort` from the `ssl.*` keys of `zoo.cfg`."""
    keys, trusted = _key_store(values, "ssl.keyStore"), _key_store(values, "ssl.trustStore")
    if keys is None:
        raise ConfigurationError("secureClientPort needs ssl.keyStore.location")
    client_auth = values.text("ssl.clientAuth").lower()
    if client_auth and client_auth not in _CLIENT_AUTH:
        raise ConfigurationError(f"ssl.clientAuth must be need, want or none, not {client_auth!r}")
    if trusted is None:
        if client_auth in {"", "need"}:
            raise ConfigurationError(
                "secureClientPort needs ssl.trustStore.location to verify clients; to accept "
                "clients without a certificate, set ssl.clientAuth=none"
            )
        if client_auth == "want":
            values.warnings.append(
                "ssl.trustStore.location is not set, so the server does not request client "
                "certificates"
            )
        client_auth = "none"
    suites = values.words("ssl.ciphersuites")
    mode, reloads = _CLIENT_AUTH[client_auth or "need"], values.flag("client.certReload")
    return ClientTls(keys, trusted, mode, _versions(values, suites), suites, reloads)


def _versions(values: Values, suites: tuple[str, ...]) -> frozenset[ssl.TLSVersion]:
    """Return the TLS versions that the configuration allows.

    `ssl.enabledProtocols` lists the versions; if that setting is absent, `ssl.protocol` is used.
    If `suites` (from `ssl.ciphersuites`) is not empty, TLS 1.3 is allowed only if `suites` includes
    all TLS 1.3 cipher suites. TLS 1.2 is then allowed only if `suites` includes some other cipher
    suite.
    """
    key = "ssl.enabledProtocols" if values.text("ssl.enabledProtocols") else "ssl.protocol"
    names = values.words(key) or ("TLS",)
    versions = frozenset(version for name in names for version in _PROTOCOLS.get(name, ()))
    if not versions or not _PROTOCOLS.keys() >= set(names):
        raise ConfigurationError(f"{key} must name TLSv1.2 or TLSv1.3, not {values.text(key)!r}")
    if suites and not TLS13_SUITES.issubset(suites):
        versions -= {_TLS13}  # the only way to exclude one of its suites
        if not TLS13_SUITES.isdisjoint(suites):
            values.warnings.append(
                "TLS 1.3 is disabled, because ssl.ciphersuites does not list all TLS 1.3 suites"
            )
    if suites and TLS13_SUITES.issuperset(suites):
        versions -= {_TLS12}
    if not versions:
        raise ConfigurationError(
            f"no TLS version satisfies both ssl.ciphersuites and {key}; "
            "TLS 1.3 needs all of these suites: " + ", ".join(sorted(TLS13_SUITES))
        )
    return versions


def read_quorum_tls(values: Values) -> QuorumTls | None:
    """Read the settings for TLS between servers; return None unless `sslQuorum` is true."""
    if not values.flag("sslQuorum"):
        return None
    keys = _key_store(values, "ssl.quorum.keyStore")
    trusted = _key_store(values, "ssl.quorum.trustStore")
    if keys is None or trusted is None:
        raise ConfigurationError(
            "sslQuorum needs ssl.quorum.trustStore.location and ssl.quorum.keyStore.location"
        )
    return QuorumTls(keys, trusted)


def _key_store(values: Values, setting: str) -> KeyStore | None:
    path, password = values.path(f"{setting}.location"), values.text(f"{setting}.password")
    if (file := values.path(f"{setting}.passwordPath")) is not None:
        password = read_text(file).rstrip("\r\n")
    return None if path is None else KeyStore(setting, path, password)


def _client_context(settings: ClientTls) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = min(settings.versions)
    context.maximum_version = max(settings.versions)
    if settings.suites and _TLS12 in settings.versions:
        try:
            restrict_ciphers(context, settings.suites)
        except ValueError as error:
            raise CannotStart(f"ssl.ciphersuites: {error}") from error
    _load_key(context, settings.keys)
    if settings.trusted is not None:
        _load_trusted(context, settings.trusted)
    context.verify_mode = settings.client_auth
    return context


def _load_key(context: ssl.SSLContext, store: KeyStore) -> None:
    key, certificates = store.read()
    if key is None or not certificates:
        raise store.error("the file must contain a private key and its certificate")
    # `ssl` reads keys only from files, so the key is written with a password that is never stored.
    password = secrets.token_hex().encode()
    encryption = serialization.BestAvailableEncryption(password)
    parts = [key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, encryption)]
    parts += (certificate.public_bytes(_PEM) for certificate in certificates)
    with tempfile.TemporaryDirectory() as folder:  # Windows cannot reopen a `NamedTemporaryFile`
        file = Path(folder, "key.pem")
        file.write_bytes(b"".join(parts))
        try:
            context.load_cert_chain(file, password=password)
        except ssl.SSLError as error:
            raise store.error(str(error)) from error


def _load_trusted(context: ssl.SSLContext, store: KeyStore) -> None:
    _, certificates = store.read()
    if not certificates:
        raise store.error("the file contains no certificate")
    context.load_verify_locations(
        cadata="".join(c.public_bytes(_PEM).decode() for c in certificates)
    )
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Java, any entry is an anchor
