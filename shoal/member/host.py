"""This host's address, which changes when a laptop wakes up in another network."""

from __future__ import annotations

import socket
from ipaddress import ip_address

from memberlist import Address
from shoal.serf.settings import reachable


def moved_to(announced: Address, bound: Address) -> Address | None:
    """Return the host's new address if it no longer has the announced one, or None.

    An announced address that the host still has is kept, even if its routes prefer another. None
    also without a network, as there is no better address then.

    Args:
        announced: The address that we announced to others.
        bound: The address that we listen at, which stands for all of the host.
    """
    if not ip_address(announced[0]).is_loopback and has(announced[0]):
        return None
    found = reachable(bound, None)
    return None if ip_address(found[0]).is_loopback else found


def has(host: str) -> bool:
    """Return whether an address is one of this host's."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as trial:
        try:
            trial.bind((host, 0))
        except OSError:
            return False
    return True
