"""Finds this host's addresses from the routing table, without sending packets."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address

from memberlist import Address


def reachable(bound: Address, advertised: Address | None, towards: Iterable[str] = ()) -> Address:
    """Return the address to advertise: `advertised` if it is given, and `bound` otherwise.

    If the selected address is a wildcard such as `0.0.0.0`, replace the wildcard with the local IP
    address that `own_host` chooses.

    Args:
        bound: The listening address.
        advertised: The address that the user specified, or None.
        towards: The IP addresses of other members, if any are known.
    """
    host, port = advertised or bound
    if not ip_address(host).is_unspecified:
        return host, port
    return own_host(socket.AF_INET6 if ":" in host else socket.AF_INET, towards), port


def moved_to(announced: Address, bound: Address) -> Address | None:
    """Return a new address to advertise, or None to keep the advertised address.

    A new address is needed if the host no longer has the advertised IP address. If the host still
    has that address, the address is kept even if the routing table prefers another address. The
    exception is an advertised loopback address, which is replaced as soon as the host has another
    address. If the host has only a loopback address, the result is None.

    Args:
        announced: The currently advertised address.
        bound: The listening address, which is a wildcard.
    """
    if not ip_address(announced[0]).is_loopback and has(announced[0]):
        return None
    found = reachable(bound, None)
    return None if ip_address(found[0]).is_loopback else found


def has(host: str) -> bool:
    """Return whether an IP address belongs to this host."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as trial:
        try:
            trial.bind((host, 0))
        except OSError:
            return False
    return True


#: Addresses reserved for documentation. They belong to no real network, so they select the default
#: route.
OUTSIDE = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}


def own_host(family: socket.AddressFamily, towards: Iterable[str] = ()) -> str:
    """Return the address at which peers can reach a socket bound to a wildcard address.

    The first choice is the source address of the route to another member. The second choice is the
    source address of the default route, and the last resort is the address of any interface. The
    default route is only the second choice, for two reasons. Isolated networks have no default
    route. Also, several virtual machines may have the same source address on their default routes.

    Args:
        family: The socket's address family. IPv6 falls back to IPv4 if the host has no routable
            IPv6 address.
        towards: The IP addresses of other members.

    Returns:
        The address. This is the loopback address if the host has no routable address.
    """
    families = [family] if family == socket.AF_INET else [family, socket.AF_INET]
    for version in families:
        targets = [ip for ip in towards if (":" in ip) == (version == socket.AF_INET6)]
        sources = {ip: _source(version, (ip, 9)) for ip in (*targets, OUTSIDE[version])}
        routed = [found for ip, found in sources.items() if found != ip]  # skip local targets
        for found in (*routed, *_of_interfaces(version)):
            ip = ip_address(found or 0)  # the loopback interface reports the unspecified address
            if not (ip.is_unspecified or ip.is_loopback or ip.is_link_local):
                return found
    return "127.0.0.1" if family == socket.AF_INET else "::1"


def _source(family: int, to: tuple[str, int], *options: tuple[int, int, bytes]) -> str:
    """Return the source address for packets to `to`, or "" if there is no route."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        for option in options:
            probe.setsockopt(*option)
        probe.connect(to)  # sends nothing; the kernel only looks up a route
        return str(probe.getsockname()[0]).partition("%")[0]
    return ""


def _of_interfaces(family: int) -> Iterator[str]:
    """Yield one IP address per network interface; yield "" for an interface whose lookup fails.

    Each address is the source address that the kernel selects for multicast on that interface.
    """
    with suppress(OSError):
        for index, _ in socket.if_nameindex():
            if family == socket.AF_INET6:
                option = socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, struct.pack("=i", index)
                yield _source(family, ("ff0e::1", 9), option)
            else:
                name = struct.pack("=4s4si", bytes(4), bytes(4), index)
                option = socket.IPPROTO_IP, socket.IP_MULTICAST_IF, name
                yield _source(family, ("224.0.0.1", 9), option)
