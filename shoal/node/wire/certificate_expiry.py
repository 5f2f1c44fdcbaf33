"""Reads the expiry times of a TLS context's certificates."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import suppress

from shoal.metrics import Family, gauge
from shoal.node.wire.certificates import Certificates, Pair
from shoal.node.wire.tls import TlsStream


def expiry_metrics(tls: Certificates | None) -> Iterator[Family]:
    """Yield the expiry times of the certificates that a node was given as `tls`."""
    if isinstance(tls, Pair):
        name, times = "shoal_tls_certificate_expiry_timestamp_seconds", _times(tls.contexts()[0])
        yield gauge(name, "When a certificate expires.", times, "certificate")


def _times(context: ssl.SSLContext) -> dict[str, float]:
    """Return the Unix times at which a server's certificate ("own") and its CA ("ca") expire.

    Of several CAs, the one that issued the certificate counts, or else the last to expire.
    """
    from cryptography import x509  # noqa: PLC0415 - slow to import

    times = {}
    authorities = [x509.load_der_x509_certificate(each) for each in context.get_ca_certs(True)]
    for own in map(x509.load_der_x509_certificate, _presented(context)):
        times["own"] = own.not_valid_after_utc.timestamp()
        authorities = [each for each in authorities if each.subject == own.issuer] or authorities
    if authorities:
        times["ca"] = max(each.not_valid_after_utc.timestamp() for each in authorities)
    return times


def _presented(context: ssl.SSLContext) -> list[bytes]:
    """`ssl` reveals a context's certificate only to a peer, so run a handshake in memory."""
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    found: list[bytes] = []
    with suppress(ssl.SSLError, ValueError):
        server, client = TlsStream(context, accepts=True), TlsStream(trusting, accepts=False)
        client.on_peer = found.append
        client.begin()
        for _ in range(2):  # the server may ask for another key share
            server.receive(client.take())
            client.receive(server.take())
    return found
