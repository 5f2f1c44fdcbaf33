"""Mutual TLS. The servers share one self-signed certificate, and the clients another."""

import ssl
from pathlib import Path


def context(secrets: Path, own: str, peer: str, *, listens: bool) -> ssl.SSLContext:
    """Return a context that presents the certificate of `own`, and accepts only that of `peer`."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if listens else ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_REQUIRED
    tls.load_cert_chain(secrets / f"{own}.crt", secrets / f"{own}.key")
    tls.load_verify_locations(secrets / f"{peer}.crt")
    return tls
