"""TLS for clients, with etcd's flags."""

from __future__ import annotations

import ssl

from shoal.errors import CannotStart
from shoal.etcd.settings import Settings


def tls_context(settings: Settings) -> ssl.SSLContext:
    """Return how connections are encrypted; with a `trusted_ca_file` clients need a certificate.

    Raises:
        CannotStart: A file can't be used; the message names its flag.
    """
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    # Clients of gRPC offer only "h2". Who offers both, as `curl` does, wants JSON or a page.
    context.set_alpn_protocols(["http/1.1", "h2"])
    flag, file = "cert-file", settings.cert_file
    try:
        context.load_cert_chain(file, settings.key_file)
        if settings.trusted_ca_file:
            flag, file = "trusted-ca-file", settings.trusted_ca_file
            context.load_verify_locations(file)
            context.verify_mode = ssl.CERT_REQUIRED
        if settings.client_crl_file:
            flag, file = "client-crl-file", settings.client_crl_file
            context.load_verify_locations(file)
            context.verify_flags |= ssl.VerifyFlags.VERIFY_CRL_CHECK_LEAF
    except OSError as error:  # an `SSLError` is one
        raise CannotStart(f"can't use --{flag} {file}: {error.strerror or error}") from error
    return context
