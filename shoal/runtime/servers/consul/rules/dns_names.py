"""Parses DNS names into lookups of nodes, services, prepared queries and addresses.

Except for reverse lookups, a name consists of one of the following forms, followed by the Consul
domain. DC is a datacenter, and HEX is an IP address in hexadecimal.

NODE.node[.DC]              the name of a node may contain dots
[TAG.]NAME.service[.DC]     a tag may also contain dots
_NAME._TAG.service[.DC]     RFC 2782; the tag `tcp` matches every instance
QUERY.query[.DC]
HEX.addr[.DC]
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from ipaddress import ip_address
from typing import Final

from attrs import frozen


class Kind(Enum):
    """The kind of lookup that a DNS name requests."""

    NODE = auto()
    SERVICE = auto()
    QUERY = auto()
    ADDRESS = auto()
    REVERSE = auto()
    NOTHING = auto()  # an unrecognised name in the Consul domain
    FOREIGN = auto()  # a name in another domain


@frozen
class Target:
    """The node, service, query or address that a name refers to.

    Attributes:
        kind: The kind of target.
        name: The name of the node, service or query, or an address.
        tag: The tag that a service instance must have; "" for any.
        datacenter: The datacenter; "" for the local datacenter.
    """

    kind: Kind
    name: str = ""
    tag: str = ""
    datacenter: str = ""


_KINDS: Final = {
    "node": Kind.NODE,
    "service": Kind.SERVICE,
    "query": Kind.QUERY,
    "addr": Kind.ADDRESS,
}
_NOTHING: Final = Target(Kind.NOTHING)


def read_name(name: str, domains: Iterable[str], *, is_srv: bool) -> Target:
    """Parse a DNS name into the node, service, prepared query or address to look up.

    Args:
        name: The name, ending with a dot.
        domains: The Consul domains, each ending with a dot.
        is_srv: Whether the query is for an SRV record. In an SRV query, a name of the form
            `_NAME._TAG` may omit the `service` label.

    >>> read_name("v1.web.service.dc2.consul.", ["consul."], is_srv=False)
    Target(kind=<Kind.SERVICE: 2>, name='web', tag='v1', datacenter='dc2')
    """
    name = name.lower()
    if name.endswith((".in-addr.arpa.", ".ip6.arpa.")):
        return Target(Kind.REVERSE, _reversed(name))
    for domain in domains:
        if name == domain or name.endswith("." + domain):
            labels = [label for label in name[: -len(domain)].split(".") if label]
            return _read_labels(labels, is_srv=is_srv)
    return Target(Kind.FOREIGN)


def _read_labels(labels: list[str], *, is_srv: bool) -> Target:
    """Parse the DNS labels that precede the Consul domain, such as ["web", "service"]."""
    for at in reversed(range(len(labels))):
        if (kind := _KINDS.get(labels[at])) is not None:
            parts, rest = labels[:at], labels[at + 1 :]
            break
        if is_srv and labels[at].startswith("_"):
            kind, parts, rest = Kind.SERVICE, labels[: at + 1], labels[at + 1 :]
            break
    else:
        return _NOTHING
    if not parts or len(rest) > 1:
        return _NOTHING
    datacenter = "".join(rest)
    if kind is Kind.SERVICE:
        return _service(parts, datacenter)
    if kind is Kind.ADDRESS:
        return Target(kind, _from_hex(parts[0])) if len(parts) == 1 else _NOTHING
    return Target(kind, ".".join(parts), "", datacenter)


def _service(parts: list[str], datacenter: str) -> Target:
    *tag, name = parts
    if len(parts) == 2 and all(part.startswith("_") for part in parts):
        name, tag = parts[0][1:], [] if parts[1] == "_tcp" else [parts[1][1:]]
    return Target(Kind.SERVICE, name, ".".join(tag), datacenter)


# --- addresses


def _from_hex(text: str) -> str:
    """Decode an address from 8 or 32 hexadecimal digits; return "" for any other string.

    >>> _from_hex("0a000102"), _from_hex("zz")
    ('10.0.1.2', '')
    """
    if len(text) not in (8, 32):
        return ""
    try:
        return str(ip_address(bytes.fromhex(text)))
    except ValueError:
        return ""


def to_hex(address: str) -> str:
    """Encode an address in hexadecimal, for use as a DNS label.

    >>> to_hex("10.0.1.2")
    '0a000102'
    """
    return ip_address(address).packed.hex()


def _reversed(name: str) -> str:
    """Return the address in a reverse-lookup (`arpa`) name; "" if the name is invalid.

    >>> _reversed("1.0.0.10.in-addr.arpa.")
    '10.0.0.1'
    """
    labels = name.split(".")[:-3][::-1]
    try:
        if name.endswith(".in-addr.arpa."):
            return str(ip_address(".".join(labels)))
        return str(ip_address(int("".join(labels), 16).to_bytes(16))) if len(labels) == 32 else ""
    except (OverflowError, ValueError):
        return ""
