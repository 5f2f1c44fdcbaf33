"""This host's own addresses, as the system's routes give them. Nothing is sent for it."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address

from memberlist import Address


def reachable(bound: Address, advertised: Address | None, towards: Iterable[str] = ()) -> Address:
    """Return the address that others reach us at: the advertised one, or the one we listen at.

    If that stands for all addresses of the host, return the one that `own_host` finds.

    Args:
        bound: The address that we listen at.
        advertised: The one that the user gave, or None.
        towards: IPs of other members, if any are known.
    """
    host, port = advertised or bound
    if not ip_address(host).is_unspecified:
        return host, port
    return own_host(socket.AF_INET6 if ":" in host else socket.AF_INET, towards), port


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


#: Addresses outside every network, which lead to the default route.
OUTSIDE = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}


def own_host(family: socket.AddressFamily, towards: Iterable[str] = ()) -> str:
    """Return the address at which others reach a socket that listens at all addresses.

    Virtual machines may all have the same address on the way outside, and closed networks have no
    way outside. So the route to another member counts first, and at last any interface.

    Args:
        family: The socket's. One for IPv6 takes IPv4 too, where the host has no other address.
        towards: IPs of other members.

    Returns:
        The loopback address if there is no other.
    """
    families = [family] if family == socket.AF_INET else [family, socket.AF_INET]
    for version in families:
        targets = [ip for ip in towards if (":" in ip) == (version == socket.AF_INET6)]
        sources = {ip: _source(version, (ip, 9)) for ip in (*targets, OUTSIDE[version])}
        routed = [found for ip, found in sources.items() if found != ip]  # else that is ourselves
        for found in (*routed, *_of_interfaces(version)):
            ip = ip_address(found or 0)  # the loopback interface reports the unspecified address
            if not (ip.is_unspecified or ip.is_loopback or ip.is_link_local):
                return found
    return "127.0.0.1" if family == socket.AF_INET else "::1"


def _source(family: int, to: tuple[str, int], *options: tuple[int, int, bytes]) -> str:
    """Return the address that a packet would come from, or "" without a route."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        for option in options:
            probe.setsockopt(*option)
        probe.connect(to)  # sends nothing: the system only looks for a route
        return str(probe.getsockname()[0]).partition("%")[0]
    return ""


def _of_interfaces(family: int) -> Iterator[str]:
    """Return the address of each interface: the one that it would send to a group from."""
    with suppress(OSError):
        for index, _ in socket.if_nameindex():
            if family == socket.AF_INET6:
                option = socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, struct.pack("=i", index)
                yield _source(family, ("ff0e::1", 9), option)
            else:
                name = struct.pack("=4s4si", bytes(4), bytes(4), index)
                option = socket.IPPROTO_IP, socket.IP_MULTICAST_IF, name
                yield _source(family, ("224.0.0.1", 9), option)
