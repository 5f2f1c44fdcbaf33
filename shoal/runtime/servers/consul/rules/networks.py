"""Allowlists of IP networks."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv6Address, ip_address, ip_network


class Networks:
    """A set of IP networks; an empty set matches every address.

    Args:
        texts: The networks, such as `10.0.0.0/8`.

    >>> Networks(["10.0.0.0/8"]).has("10.1.2.3"), Networks(["10.0.0.0/8"]).has("::ffff:10.1.2.3")
    (True, True)
    >>> Networks(["10.0.0.0/8"]).has("127.0.0.1"), Networks([]).has("127.0.0.1")
    (False, True)
    """

    def __init__(self, texts: Iterable[str]) -> None:
        self._networks = [ip_network(text) for text in texts]

    def has(self, host: str) -> bool:
        """Return whether the IP address `host` is in one of the networks.

        If the set of networks is empty, return True for any `host`. Otherwise, return False if
        `host` is not a valid IP address.
        """
        if not self._networks:
            return True
        try:
            address = ip_address(host.partition("%")[0])
        except ValueError:
            return False
        if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return any(address in network for network in self._networks)
