"""Finds out when the certificates of a TLS context expire."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from shoal.metrics import Family, gauge


def expiry_metrics(
    store: ssl.SSLContext | None, client_port: ssl.SSLContext | None = None
) -> Iterator[Family]:
    """Yield the expiry times of the operator's certificates.

    Args:
        store: The context for connections between members.
        client_port: The context for the clients of a compatible server.
    """
    times: dict[str, float] = {}
    for context, labels in (store, ("own", "ca")), (client_port, ("client_port", "client_port_ca")):
        if context is not None:
            found = zip(labels, _times(context), strict=True)
            times |= {label: min(each) for label, each in found if each}
    if times:
        name = "shoal_tls_certificate_expiry_timestamp_seconds"
        yield gauge(name, "When a certificate expires.", times, "certificate")


def _times(context: ssl.SSLContext) -> tuple[list[float], list[float]]:
    """Return the Unix times at which a server's certificate and its CAs expire.

    Of the trusted CAs, the one that issued the chain counts, or else the last to expire.
    """
    from cryptography import x509  # noqa: PLC0415 - slow to import

    chain = [x509.load_pem_x509_certificate(each.encode()) for each in _presented(context)]
    trusted = [x509.load_der_x509_certificate(each) for each in context.get_ca_certs(True)]
    issuers = [each for each in trusted if chain and each.subject == chain[-1].issuer] or trusted
    times = [each.not_valid_after_utc.timestamp() for each in chain]
    latest = sorted(each.not_valid_after_utc.timestamp() for each in issuers)[-1:]
    return times[:1], times[1:] + latest


def _presented(context: ssl.SSLContext) -> list[str]:
    """Return a context's certificate chain, which `ssl` reveals only to a peer.

    The handshake may fail for lack of a client certificate, so `getpeercert` does not work.
    """
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client: Any = trusting.wrap_bio(down, up)
    with suppress(ssl.SSLError, ValueError):
        server = context.wrap_bio(up, down, server_side=True)
        for side in (client, server, client, server, client):  # it may ask for another key share
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    chain = client._sslobj.get_unverified_chain()  # noqa: SLF001 - public only from Python 3.13
    return [each.public_bytes() for each in chain or ()]
