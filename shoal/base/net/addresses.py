"""Formats network addresses as strings."""

from __future__ import annotations

from memberlist.node import Address


def format_address(address: Address) -> str:
    """Return an address as "host:port".

    >>> format_address(("10.0.0.5", 7946)), format_address(("::1", 7946))
    ('10.0.0.5:7946', '[::1]:7946')
    """
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
