"""Addresses as text."""

from __future__ import annotations

from memberlist.node import Address


def place(address: Address) -> str:
    """Return an address as "host:port".

    >>> place(("10.0.0.5", 7946)), place(("::1", 7946))
    ('10.0.0.5:7946', '[::1]:7946')
    """
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
