"""Address templates in the configuration, such as `{{ GetInterfaceIP "eth0" }}`.

A template selects and filters the host's IP addresses, and expands to a string of the remaining
addresses.

Source: github.com/hashicorp/go-sockaddr/template.
"""

from __future__ import annotations

import logging
import re
import shlex
import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any, Final, TypeAlias

import ifaddr
from attrs import frozen

from shoal.runtime.net.local_address import own_host

LOGGER = logging.getLogger("shoal.consul.addresses")

_TEMPLATE: Final = re.compile(r"\{\{(.*?)\}\}")

#: The networks that the filter `include "rfc" NUMBER` selects.
_RFC_NETWORKS: Final = {
    "1918": ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"),
    "3927": ("169.254.0.0/16",),
    "4193": ("fc00::/7",),
    "6598": ("100.64.0.0/10",),
}


@frozen
class Place:
    """An IP address of the host.

    Attributes:
        name: The name of the network interface.
        address: The IP address.
        size: The length of the network prefix, in bits.
    """

    name: str
    address: IPv4Address | IPv6Address
    size: int

    @property
    def is_forwardable(self) -> bool:
        """Whether the address is neither a loopback nor a link-local address."""
        return not (self.address.is_loopback or self.address.is_link_local)

    def attribute(self, name: str) -> str:
        """Return an attribute of this IP address, such as "network", for an address template.

        Raises:
            ValueError: The name is unknown.
        """
        known = {
            "address": str(self.address),
            "name": self.name,
            "network": str(ip_network(f"{self.address}/{self.size}", strict=False)),
            "size": str(2 ** (self.address.max_prefixlen - self.size)),
            "type": f"IPv{self.address.version}",
        }
        if name not in known:
            raise ValueError(f"unknown attribute {name!r}; use one of {', '.join(known)}")
        return known[name]

    def order(self, name: str) -> Any:
        """Return the key for sorting addresses by the attribute `name`, such as "size"."""
        if name == "address":
            return self.address.version, int(self.address)
        return -self.size if name == "size" else self.attribute(name)


Places: TypeAlias = list[Place]

#: The predicate for each flag of the filter `include "flags" NAME`.
_FLAGS: Final[dict[str, Callable[[Place], bool]]] = {
    "forwardable": lambda place: place.is_forwardable,
    "global unicast": lambda place: place.is_forwardable,
    "link-local unicast": lambda place: place.address.is_link_local,
    "loopback": lambda place: place.address.is_loopback,
    "up": lambda _: True,
}

#: The other flags of go-sockaddr, which match no address here.
_UNSUPPORTED_FLAGS: Final = (
    "broadcast",
    "down",
    "interface-local multicast",
    "link-local multicast",
    "multicast",
    "point-to-point",
    "unspecified",
)


def machine() -> Places:
    """Return the addresses of this host."""
    return [
        Place(
            adapter.name,
            ip_address(ip.ip if isinstance(ip.ip, str) else ip.ip[0]),
            ip.network_prefix,
        )
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
    ]


def expand(text: str, places: Callable[[], Places] = machine) -> str:
    """Return a string with its address templates expanded.

    Raises:
        ValueError: A template cannot be expanded, for example because it uses an unknown function
            or matches no address.

    >>> eth0 = [Place("eth0", ip_address("10.0.0.5"), 8)]
    >>> expand('{{ GetInterfaceIP "eth0" }} 127.0.0.1', lambda: eth0)
    '10.0.0.5 127.0.0.1'
    >>> expand('{{GetAllInterfaces | include "network" "10.0.0.0/8" | attr "size"}}', lambda: eth0)
    '16777216'
    """

    def carried_out(template: re.Match[str]) -> str:
        try:
            found = _run(template[1], places())
        except TypeError:
            raise ValueError(
                f"{template[0]}: wrong number of arguments to a template function"
            ) from None
        except ValueError as error:
            raise ValueError(f"{template[0]}: {error}") from None
        if not found:
            raise ValueError(f"{template[0]} matches no address on this host")
        return found

    return _TEMPLATE.sub(carried_out, text)


def read_hosts(name: str, text: str, *, several: bool) -> str:
    """Expand the templates in `text`, and return the addresses separated by spaces.

    `name` is the setting's name, for error messages.

    Raises:
        ValueError: A template cannot be expanded, an address is a Unix socket, or `text` has more
            than one address and `several` is false.
    """
    hosts = [host.strip("[]") for host in expand(text).split()]
    if len(hosts) > 1 and not several:
        raise ValueError(f"{name}: expected one address, got {' '.join(hosts)!r}")
    if any(host.startswith("unix:") for host in hosts):
        raise ValueError(f"{name}: Unix sockets are not supported: give an IP address")
    return " ".join(hosts)


def _run(template: str, every: Places) -> str:
    words = shlex.shlex(template, posix=True, punctuation_chars="|")
    stages: list[list[str]] = [[]]
    for word in words:
        if word == "|":
            stages.append([])
        else:
            stages[-1].append(word)
    found: Places | str = every
    for name, *arguments in filter(None, stages):
        if name not in _FUNCTIONS or isinstance(found, str):
            raise ValueError(
                f"the template function {name} is unknown or not valid at this position"
            )
        found = _FUNCTIONS[name](found, *arguments)
    if not isinstance(found, str):
        raise ValueError('the template must end with | attr "address"')  # noqa: TRY004 (of the template)
    return found


def _first(places: Places) -> str:
    """Return the first IPv4 address in `places`, or else the first IPv6 address, or else ""."""
    return next((str(place.address) for place in _sort(places, "type")), "")


def _default(places: Places) -> Places:
    """Return the addresses of the interface with the default route."""
    own = own_host(socket.AF_INET, ())
    names = {place.name for place in places if str(place.address) == own}
    return [place for place in places if place.name in names]


def _private(places: Places) -> Places:
    """Return the private addresses, except loopback and link-local addresses.

    The addresses of the interface with the default route come first.
    """
    first = _default(places)
    rest = [place for place in places if place not in first]
    return [each for each in first + rest if each.is_forwardable and each.address.is_private]


def _public(places: Places) -> Places:
    return [place for place in places if place.address.is_global]


def _named(places: Places, name: str) -> Places:
    return [place for place in places if place.name == name]


def _include(places: Places, kind: str, wanted: str) -> Places:
    """Return the addresses that match the template filter `include KIND WANTED`.

    Raises:
        ValueError: The filter cannot be applied, for example because it names an unknown flag.
    """
    if kind != "flags":
        return [place for place in places if _fits(place, kind, wanted)]
    for flag in map(str.strip, wanted.lower().split("|")):
        if flag in _FLAGS:
            places = [*filter(_FLAGS[flag], places)]
        elif flag in _UNSUPPORTED_FLAGS:
            LOGGER.warning("the address flag %r is not supported, and matches no address", flag)
            places = []
        else:
            raise ValueError(f"unknown flag {flag!r}; use one of {', '.join(_FLAGS)}")
    return places


def _exclude(places: Places, kind: str, wanted: str) -> Places:
    """Return the addresses that remain after the template filter `exclude KIND WANTED`.

    These are the addresses that `include KIND WANTED` would not select.
    """
    included = _include(places, kind, wanted)
    return [place for place in places if place not in included]


def _fits(place: Place, kind: str, wanted: str) -> bool:
    """Return whether an address matches the filter `kind` with the value `wanted`.

    `kind` is "network", "rfc" or the name of an address attribute. This function does not handle
    the "flags" filter.
    """
    if kind == "network":
        return place.address in ip_network(wanted, strict=False)
    if kind == "rfc":
        return any(_is_defined_by(place, number.strip()) for number in wanted.split("|"))
    try:
        return re.search(wanted, place.attribute(kind), re.IGNORECASE) is not None
    except (re.error, OverflowError) as error:
        raise ValueError(f"invalid regular expression {wanted!r}: {error}") from None


def _is_defined_by(place: Place, rfc: str) -> bool:
    """Return whether an address lies in a network that the RFC with the number `rfc` defines.

    Raises:
        ValueError: The RFC is not supported.
    """
    if rfc == "6890":  # the registry of all special-purpose networks
        return not place.address.is_global
    if rfc not in _RFC_NETWORKS:
        raise ValueError(f"RFC {rfc} is not supported; use {', '.join(_RFC_NETWORKS)} or 6890")
    return any(place.address in ip_network(network) for network in _RFC_NETWORKS[rfc])


def _sort(places: Places, keys: str) -> Places:
    """Sort addresses by the comma-separated attribute names in `keys`.

    A minus sign before a name reverses the order for that attribute. The sort key `default` is
    accepted, but has no effect.
    """
    for key in map(str.strip, reversed(keys.split(","))):
        name = key.lstrip("+-")
        if name != "default":
            places = sorted(
                places, key=lambda place: place.order(name), reverse=key.startswith("-")
            )
    return places


_FUNCTIONS: Final[dict[str, Callable[..., Places | str]]] = {
    "GetAllInterfaces": lambda places: places,
    "GetDefaultInterfaces": _default,
    "GetPrivateInterfaces": _private,
    "GetPublicInterfaces": _public,
    "GetInterfaceIP": lambda places, name: _first(_named(places, name)),
    "GetPrivateIP": lambda places: _first(_private(places)),
    "GetPublicIP": lambda places: _first(_public(places)),
    "include": _include,
    "exclude": _exclude,
    "sort": _sort,
    "limit": lambda places, count: places[: int(count)],
    "attr": lambda places, name: places[0].attribute(name) if places else "",
    "join": lambda places, name, between: between.join(each.attribute(name) for each in places),
}
