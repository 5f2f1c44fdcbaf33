"""The record of one member: name, address, tags, status and versions.

This module defines the member record that the application receives. The rules and timers that
change a member's status are in membership.py.

Source: serf/serf.go Member and MemberStatus.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import Final

from attrs import field, frozen

from serfevents.errors import DecodeError
from serfevents.records import Address
from serfevents.status import Status

#: The maximum length, in characters, of a member name that is accepted from peers. Serf's own names
#: have at most 128 bytes.
NAME_SIZE_MAX: Final = 512
#: Longest name that `is_valid_name` allows. Source: serf/serf.go ValidateNodeName.
VALID_NAME_SIZE_MAX: Final = 128

_VALID_NAME = re.compile(r"[A-Za-z0-9\-.]*")

_MAPPED_PREFIX = bytes(10) + b"\xff\xff"


@frozen
class Member:
    """The local view of one member.

    Attributes:
        name: The member's name, which is unique in the cluster.
        address: The address at which the member is reachable.
        tags: The member's tags; read only.
        status: Whether the member is alive, is leaving, has left or has failed.
        versions: Six bytes: memberlist's minimum, maximum and current protocol version, then the
            same three for Serf. Empty if the member's versions are unknown.
    """

    name: str
    address: Address
    tags: Mapping[str, str] = field(hash=False)
    status: Status
    versions: bytes

    def __reduce__(self) -> tuple[object, ...]:
        # The read-only view of the tags cannot be pickled.
        return _unpickle, (self.name, self.address, dict(self.tags), self.status, self.versions)


def _unpickle(
    name: str, address: Address, tags: dict[str, str], status: Status, versions: bytes
) -> Member:
    return Member(name, address, MappingProxyType(tags), status, versions)


def is_valid_name(name: str) -> bool:
    """Return whether a name has at most 128 characters, all ASCII letters, digits, `-` or `.`.

    Serf requires such names if its option ValidateNodeNames is enabled. A caller can enforce the
    rule in memberlist's `accept` callback.

    >>> is_valid_name("web-1.example"), is_valid_name("web_1")
    (True, False)
    """
    return len(name) <= VALID_NAME_SIZE_MAX and _VALID_NAME.fullmatch(name) is not None


@lru_cache(maxsize=4096)
def pack_ip(host: str) -> bytes:
    """Pack an IPv4 address into 4 bytes, or an IPv6 address into 16 bytes.

    An IPv4-mapped IPv6 address is packed into 4 bytes, so that both forms of an IPv4 address give
    the same bytes.

    Raises:
        ValueError: `host` is not an IP address.
    """
    packed = ipaddress.ip_address(host.partition("%")[0]).packed
    return packed[12:] if packed.startswith(_MAPPED_PREFIX) else packed


@lru_cache(maxsize=4096)
def unpack_ip(packed: bytes) -> str:
    """Format a packed IPv4 or IPv6 address as a string."""
    if packed.startswith(_MAPPED_PREFIX) and len(packed) == 16:
        packed = packed[12:]
    if len(packed) not in (4, 16):
        raise DecodeError(
            "bad-address", f"an IP address must have 4 or 16 bytes, not {len(packed)}"
        )
    return str(ipaddress.ip_address(packed))
