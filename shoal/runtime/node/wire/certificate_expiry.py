"""Exports when the certificates of a node expire."""

from __future__ import annotations

import ssl
from collections.abc import Iterator

from shoal.metrics import Family
from shoal.metrics.certificate_expiry import CLIENT_PORT, PEERS, expiry_gauge, expiry_times


def expiry_metrics(
    store: ssl.SSLContext | None, client_port: ssl.SSLContext | None = None
) -> Iterator[Family]:
    """Return the expiry times of the operator's certificates.

    Args:
        store: The context for connections between members.
        client_port: The context for the clients of a compatible server.
    """
    return expiry_gauge(expiry_times(store, PEERS) | expiry_times(client_port, CLIENT_PORT))
