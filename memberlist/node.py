"""The record of one member: name, address, metadata, incarnation and state.

This module defines `Node`, which the member table, the codec and the application all use. The
module also converts IP addresses between their string and packed forms. It does not depend on
protocol rules, gossip queues or the clock.

Source: SWIM section 4.2 (incarnations), memberlist `state.go`, `net.go`.
"""

from __future__ import annotations

import ipaddress
from enum import IntEnum
from functools import lru_cache
from typing import TypeAlias

from memberlist.errors import DecodeError

#: An endpoint: the IP address as a canonical string, and the port, as `socket` returns them. A
#: member that is addressed by name, not by IP, has no endpoint, and its address is `(name, 0)`.
Address: TypeAlias = tuple[str, int]

#: The maximum incarnation; incarnations are unsigned 32-bit integers on the wire.
INCARNATION_MAX = 2**32 - 1

#: The maximum size of a member's name in bytes; Serf allows only 128 bytes.
NAME_SIZE_MAX = 512

_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
_OCTETS = tuple(map(str, range(256)))


class NodeState(IntEnum):
    """A member's state: alive, suspect, dead or left. The values are the wire protocol's codes."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


ALIVE, SUSPECT, DEAD, LEFT = NodeState


class Node:
    """The record of one cluster member; treat the record as immutable.

    Several member tables may share one record. For speed, the class is not frozen, because a record
    is created for each distinct alive message. The simulator verifies that records do not change.

    Attributes:
        name: The member's name, which is unique in the cluster; 1 to `NAME_SIZE_MAX` bytes of
            UTF-8.
        address: The address at which the member receives packets and streams.
        meta: The application's metadata, at most 512 bytes, as in HashiCorp's memberlist.
        versions: Six bytes: the minimum, maximum and current protocol version, followed by the
            minimum, maximum and current version of the application's protocol. The value is empty
            if the member's versions are unknown.
        incarnation: 0 to `INCARNATION_MAX`; only the member itself increments the incarnation.
        state: Whether the member is alive, suspect, dead or has left.
        ip: The IP of `address` in 4 or 16 bytes, as on the wire; empty if the member is addressed
            by name.
    """

    __match_args__ = ("name", "address", "meta", "versions", "incarnation", "state")
    __slots__ = (
        "address",
        "checked",
        "incarnation",
        "ip",
        "meta",
        "name",
        "state",
        "versions",
        "wire",
        "wire_state",
    )

    def __init__(
        self,
        name: str,
        address: Address,
        meta: bytes,
        versions: bytes,
        incarnation: int,
        state: NodeState = ALIVE,
        ip: bytes | None = None,
    ) -> None:
        self.name = name
        self.address = address
        self.meta = meta
        self.versions = versions
        self.incarnation = incarnation
        self.state = state
        self.ip = pack_host(name, address) if ip is None else ip
        # Cached encodings as an alive message and as a push/pull entry, set by the codec on first
        # use. They are pure functions of the fields above, so tables can share them safely.
        self.wire: bytes | None = None
        self.wire_state: bytes | None = None
        # Whether `check_known` has validated the fields since the application created the record.
        self.checked = False

    def replaced(self, *, state: NodeState, incarnation: int) -> Node:
        """Return a copy of this record with the given state and incarnation."""
        return Node(self.name, self.address, self.meta, self.versions, incarnation, state)

    def _key(self) -> tuple[object, ...]:
        return (
            self.name,
            self.address,
            self.meta,
            self.versions,
            self.incarnation,
            self.state,
        )

    def __eq__(self, other: object) -> bool:
        return self._key() == other._key() if isinstance(other, Node) else NotImplemented

    def __hash__(self) -> int:
        return self._key().__hash__()

    def __repr__(self) -> str:
        host, port = self.address
        return (
            f"<Node {self.name} {NodeState(self.state).name.lower()} "
            f"incarnation={self.incarnation} {host}:{port}>"
        )


@lru_cache(maxsize=65536)
def pack_ip(host: str) -> bytes:
    r"""Convert an IP address string to its packed form of 4 or 16 bytes.

    An IPv4 address inside IPv6 (`::ffff:10.0.0.1`, as dual-stack sockets report it) becomes 4
    bytes, because peers compare addresses bytewise. An IPv6 zone (`%eth0`) is dropped, because it
    is meaningful only on the local host.

    Raises:
        ValueError: `host` is not an IP address.

    >>> pack_ip("127.0.0.1")
    b'\x7f\x00\x00\x01'
    >>> pack_ip("::ffff:127.0.0.1") == pack_ip("127.0.0.1")
    True
    """
    packed = ipaddress.ip_address(host.partition("%")[0]).packed
    return packed[12:] if packed.startswith(_MAPPED_PREFIX) and len(packed) == 16 else packed


def pack_host(name: str, address: Address) -> bytes:
    """Return a member's IP as 4 or 16 bytes, or `b""` if the member is addressed by name."""
    return b"" if address[1] == 0 and address[0] == name else pack_ip(address[0])


def is_valid_name(name: str) -> bool:
    """Return whether a name is 1 to `NAME_SIZE_MAX` bytes of valid UTF-8."""
    try:
        return 0 < len(name.encode()) <= NAME_SIZE_MAX
    except UnicodeEncodeError:
        return False


def is_resolved(address: Address) -> bool:
    """Return whether an address needs no DNS lookup.

    The result is true for `(ip, port)`. It is also true for `(name, 0)`, because port 0 means that
    `name` is a member's name instead of a host name.
    """
    return address[1] == 0 or is_ip(address[0])


def is_ip(host: str) -> bool:
    """Return whether a host is an IP address, not a name.

    >>> is_ip("::1"), is_ip("localhost")
    (True, False)
    """
    try:
        pack_ip(host)
    except ValueError:
        return False
    return True


@lru_cache(maxsize=65536)
def unpack_ip(packed: bytes) -> str:
    """Convert a packed IP address of 4 or 16 bytes to its canonical string.

    An IPv4-mapped IPv6 address is returned as an IPv4 address.

    Raises:
        DecodeError: The length of `packed` is neither 4 nor 16.

    >>> unpack_ip(bytes(15) + bytes([1]))
    '::1'
    """
    if len(packed) not in (4, 16):
        raise DecodeError(
            "bad-address", f"an IP address must have 4 or 16 bytes, not {len(packed)}"
        )
    if packed.startswith(_MAPPED_PREFIX) and len(packed) == 16:
        packed = packed[12:]
    return unpack_ipv4(packed) if len(packed) == 4 else str(ipaddress.IPv6Address(packed))


def unpack_ipv4(packed: bytes) -> str:
    """Convert a packed IPv4 address to dotted form, several times faster than `ipaddress`."""
    a, b, c, d = packed
    return f"{_OCTETS[a]}.{_OCTETS[b]}.{_OCTETS[c]}.{_OCTETS[d]}"


def canonical(address: Address) -> Address:
    """Return an address with its IP address normalised, or its host name in lower case.

    An address with port 0 is returned unchanged, because `(name, 0)` represents a member that has a
    name but no network address.

    >>> canonical(("::ffff:10.0.0.1", 7946)), canonical(("DB.example", 7946))
    (('10.0.0.1', 7946), ('db.example', 7946))
    """
    host, port = address
    if port == 0:
        return address
    return (unpack_ip(pack_ip(host)) if is_ip(host) else host.lower()), port


def parse_address(text: str, port: int) -> Address:
    """Parse `host`, `host:port`, `[ipv6]` or `[ipv6]:port`, with an optional `name/` prefix.

    The `name/` prefix is ignored. The host may be a DNS name, which the driver resolves when it
    opens a stream.

    Args:
        text: The address as the user entered it.
        port: The port to assume when the text has none; 1 to 65535.

    Raises:
        ValueError: `text` cannot be parsed, for example because the host is missing or the port is
            not a number from 1 to 65535. A host that is a number from 1024 to 65535 is also
            rejected, because it is probably a port. So is a comma-separated list of addresses.

    >>> parse_address("web1/[::1]:7000", 7946), parse_address("10.0.0.5", 7946)
    (('::1', 7000), ('10.0.0.5', 7946))
    """
    name, _, rest = text.strip().rpartition("/")
    if rest.startswith("["):
        host, bracket, tail = rest[1:].partition("]")
        if not bracket or (tail and not tail.startswith(":")):
            raise ValueError(
                f"the address {text!r} is invalid: write an IPv6 address as [HOST]:PORT"
            )
        digits = tail[1:]
    elif rest.count(":") == 1:
        host, _, digits = rest.partition(":")
    else:
        host, digits = rest, ""
    if not host:
        raise ValueError(f"the address {text!r} has no host")
    # A name may contain a comma, but a comma after an address separates the items of a list.
    before_comma = name.rpartition(",")[0]
    if "," in host or "/" in before_comma or is_ip(before_comma.split(",")[0].partition(":")[0]):
        raise ValueError(f"expected a single address, but {text!r} contains a comma")
    # The resolver parses the host "0" as 0.0.0.0, as the user intends. It would also parse a lone
    # port such as "7946" as 0.0.31.10.
    if host.isdecimal() and 1023 < int(host) < 65536:
        raise ValueError(f"{host} is a port without a host: write HOST:PORT")
    if digits and not (digits.isascii() and digits.isdigit()):
        raise ValueError(f"the port {digits!r} in the address {text!r} is not a number")
    number = int(digits) if digits else port
    if not 0 < number < 65536:
        raise ValueError(f"the port must be from 1 to 65535, not {number}")
    return host, number
