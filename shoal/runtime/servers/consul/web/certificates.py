"""The agent's TLS configuration: certificates, versions and cipher suites."""

from __future__ import annotations

import re
import ssl
from typing import Any, Final

from attrs import evolve

from shoal.runtime.servers.common.tls import GO_VERIFY_FLAGS
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.settings import Settings

#: Maps the values of `tls_min_version` to TLS versions. Versions before 1.2 are treated as 1.2,
#: because current TLS libraries only partly support the older versions.
_VERSIONS: Final = {
    "tls10": ssl.TLSVersion.TLSv1_2,
    "tls11": ssl.TLSVersion.TLSv1_2,
    "tls12": ssl.TLSVersion.TLSv1_2,
    "tls13": ssl.TLSVersion.TLSv1_3,
}


class ReplaceableContext(ssl.SSLContext):
    """A listener's TLS context that delegates each new connection to the context `current`.

    To reload its certificates, the agent replaces `current`. Loading the new files into the old
    context would not be enough, because OpenSSL cannot remove a CA from a context.
    """

    current: ssl.SSLContext

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Start TLS for a new connection with the SSL context `self.current`.

        asyncio calls this method.
        """
        return self.current.wrap_bio(*args, **options)


def https_context(settings: Settings) -> ssl.SSLContext:
    """Return the TLS context for the HTTPS listener, built from the agent's settings.

    Raises:
        ConfigurationError: A required setting is missing, a certificate or key file is missing or
            invalid, or the TLS version or a cipher suite is unknown.
    """
    files: dict[str, Any] = dict(settings.https_files)
    settings = evolve(settings, **files)
    if settings.cert_file is None or settings.key_file is None:
        raise ConfigurationError("HTTPS needs 'cert_file' and 'key_file'")
    if settings.tls_min_version not in _VERSIONS:
        known = ", ".join(_VERSIONS)
        raise ConfigurationError(
            f"tls_min_version: {settings.tls_min_version!r} is not one of {known}"
        )
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.verify_flags = GO_VERIFY_FLAGS
    context.minimum_version = _VERSIONS[settings.tls_min_version]
    if settings.tls_cipher_suites:
        context.set_ciphers(":".join(map(_openssl_name, settings.tls_cipher_suites)))
    load_files(context, settings)
    if settings.verify_incoming or settings.verify_incoming_https:
        if settings.ca_file is None and settings.ca_path is None:
            raise ConfigurationError("'verify_incoming' needs a 'ca_file' or a 'ca_path'")
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def load_files(context: ssl.SSLContext, settings: Settings) -> None:
    """Load the agent's certificate, its private key and the CA certificates into `context`.

    Raises:
        ConfigurationError: A file cannot be read or is invalid, or the key does not match the
            certificate.
    """
    assert settings.cert_file is not None
    authorities = [] if settings.ca_file is None else [settings.ca_file]
    try:
        if settings.ca_path is not None:
            authorities += sorted(file for file in settings.ca_path.iterdir() if file.is_file())
        context.load_cert_chain(settings.cert_file, settings.key_file)
        for file in authorities:
            context.load_verify_locations(file)
    except OSError as error:  # includes `SSLError`
        raise ConfigurationError(f"Error loading certificates: {error}") from None


def _openssl_name(name: str) -> str:
    """Return OpenSSL's name of a cipher suite.

    Raises:
        ConfigurationError: The cipher suite is not supported.

    >>> _openssl_name("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")
    'ECDHE-RSA-AES128-GCM-SHA256'
    >>> _openssl_name("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256")
    'ECDHE-ECDSA-CHACHA20-POLY1305'
    >>> _openssl_name("TLS_RSA_WITH_AES_256_CBC_SHA")
    'AES256-SHA'
    """
    plain = name.removeprefix("TLS_").replace("_WITH_", "_").removeprefix("RSA_")
    plain = re.sub("AES_(128|256)", r"AES\1", plain).replace("_CBC", "")
    plain = plain.replace("POLY1305_SHA256", "POLY1305").replace("_", "-")
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers(plain)
    except ssl.SSLError:
        raise ConfigurationError(f"unsupported cipher suite {name!r}") from None
    return plain
