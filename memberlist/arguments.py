"""Argument checks, which reject an invalid call before any state changes.

Some checks return the normalised argument, which the caller should store instead of the original.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from math import inf
from random import Random
from typing import Any, Final

from memberlist.config import META_SIZE_MAX, Config
from memberlist.node import (
    INCARNATION_MAX,
    NAME_SIZE_MAX,
    Address,
    Node,
    is_resolved,
    pack_ip,
    unpack_ip,
)

#: Maximum absolute value of a time in seconds; larger floats are too coarse for deadlines.
TIME_MAX: Final = 1e12

#: A step of this many seconds, about 32 years, is taken for a mix of Unix and monotonic time.
JUMP_MIN: Final = 1e9


def check_type(value: object, kind: type[Any], what: str) -> None:
    if not isinstance(value, kind):
        wanted, found = kind.__name__, type(value).__name__
        if wanted == found:  # Each package has a `Config`, for example.
            wanted, found = f"{kind.__module__}.{wanted}", f"{type(value).__module__}.{found}"
        raise TypeError(f"{what} must be a {wanted}, not {found}")


def check_bytes(value: bytes, what: str) -> bytes:
    if not isinstance(value, bytes):
        raise TypeError(f"{what} must be bytes, not {type(value).__name__}")
    return value


def check_text(value: str, what: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a string, not {type(value).__name__}")
    return value


def check_name(name: str) -> str:
    """Return a member's name, which must be a string of 1 to `NAME_SIZE_MAX` bytes of UTF-8."""
    check_text(name, "a name")
    if not 0 < len(name.encode()) <= NAME_SIZE_MAX:
        raise ValueError(f"a name must have 1 to {NAME_SIZE_MAX} bytes, not {name!r}")
    return name


def check_seed(seed: Address) -> Address:
    """Validate and return a seed's `(host, port)`; the host may be an IP or a DNS name."""
    match seed:
        case [str(host), int(port)] if host and 0 < port < 65536:
            return host, port
    raise ValueError(
        f"expected an address (host, port), not {seed!r}; for a string, use"
        " `memberlist.parse_address(text, 7946)`, where 7946 is the default port"
    )


def check_peer(peer: str | Address) -> Address:
    """Validate a peer's name, and return the name in the form of an address: `(name, 0)`.

    This function is for members that address their peers by name instead of by IP address. `peer`
    is either the name or the tuple `(name, 0)`.
    """
    match peer:
        case str(name) | [str(name), 0]:
            return check_name(name), 0
    raise ValueError(
        f"this member has no address, so a peer must be given by name, not as {peer!r}"
    )


def check_seeds(seeds: Sequence[Any], check: Callable[[Any], Address]) -> list[Address]:
    if isinstance(seeds, str) or not isinstance(seeds, Iterable):
        raise TypeError(f"seeds must be a list of addresses (host, port) or names, not {seeds!r}")
    seeds = list(seeds)
    if len(seeds) == 2 and isinstance(seeds[0], str) and isinstance(seeds[1], int):
        raise TypeError(
            f"seeds must be a list of addresses, not a single address: pass [{tuple(seeds)!r}]"
        )
    if not seeds:
        raise ValueError("seeds is empty: a join needs at least one address")
    return [check(seed) for seed in seeds]


def check_names(names: Sequence[str], seeds: Sequence[Address]) -> list[str]:
    """Validate the member names of a join's seeds, and return the names as a list."""
    if isinstance(names, str) or not isinstance(names, Iterable):
        raise TypeError(f"names must be a list of names, not {names!r}")
    names = [check_name(name) for name in names]
    if names and len(names) != len(seeds):
        raise ValueError(
            f"got {len(names)} names for {len(seeds)} seeds: pass one name for each seed, or no "
            "names"
        )
    for seed in seeds if names else ():
        if not is_resolved(seed):
            raise ValueError(f"a seed with a member name must be an IP address, not {seed[0]!r}")
    return names


def check_source(source: Address) -> None:
    if not isinstance(source, tuple):
        raise TypeError(f"source must be an address (host, port), not {source!r}")


def check_random(rng: Random) -> None:
    if not isinstance(rng, Random):
        raise TypeError(
            f"rng must be a random.Random, not {type(rng).__name__}: pass Random() in "
            "production, or Random(seed) in a test that must be repeatable"
        )


def check_address(address: Address) -> Address:
    """Validate this member's advertised address, and return it with the IP in canonical form.

    Peers gossip the IP in canonical form. If the IP were stored in another notation, this member
    would mistake gossip about itself for a name conflict.

    >>> check_address(("2001:DB8::0001", 7946)), check_address(("::ffff:10.0.0.1", 7946))
    (('2001:db8::1', 7946), ('10.0.0.1', 7946))
    """
    match address:
        case [str(host), int(port)] if 0 < port < 65536:
            pass
        case _:
            raise ValueError(
                f"address must be (IP, port) with a port from 1 to 65535, not {address!r}"
            )
    try:
        packed = pack_ip(host)
    except ValueError:
        raise ValueError(
            f"address must contain an IP address, not {host!r}: the address is advertised "
            "unchanged, so resolve the name first and pass the IP at which peers reach this "
            "member"
        ) from None
    if not any(packed):
        raise ValueError(
            f"address is {host}, at which peers cannot reach this member: pass the IP that peers "
            "should use, which may differ from the bind address"
        )
    return unpack_ip(packed), port


def check_known(node: Node) -> Node:
    """Validate and return a member record that was saved by an earlier run.

    The returned record has its IP address in canonical form, as in `check_address`. The record's
    `checked` flag is set, so later calls with that record skip the validation. This saves time when
    many state machines receive the same record.
    """
    if not isinstance(node, Node):
        raise TypeError(f"a known member must be a Node, not {type(node).__name__}")
    if node.checked:
        return node
    host, port = check_seed(node.address) if node.ip else check_peer(node.address)
    meta, versions, incarnation = node.meta, node.versions, node.incarnation
    if not isinstance(node.name, str) or not isinstance(incarnation, int):
        raise TypeError(f"a known member needs a name and an integer incarnation: {node!r}")
    name_size = len(node.name.encode("utf-8", "surrogateescape"))
    if not (0 < name_size <= NAME_SIZE_MAX and 0 <= incarnation <= INCARNATION_MAX):
        raise ValueError(f"a known member's name or incarnation is out of range: {node!r}")
    if len(check_bytes(meta, "meta")) > META_SIZE_MAX:
        raise ValueError(f"a known member's metadata is too long ({len(meta)} bytes): {node!r}")
    if len(check_bytes(versions, "versions")) not in (0, 6):
        raise ValueError(f"a known member's versions must be six bytes, or empty: {node!r}")
    canonical = unpack_ip(node.ip) if node.ip else host
    if canonical != host:
        node = Node(node.name, (canonical, port), meta, versions, incarnation, node.state)
    node.checked = True
    return node


def check_transport(own: Node, config: Config, known: Sequence[Node]) -> None:
    """Raise `ValueError` if the arguments mix members with and without IP addresses."""
    if not own.ip and config.allowed_networks is not None:
        raise ValueError(
            "allowed_networks cannot be used by a member without an IP address: use accept= to "
            "filter peers by name"
        )
    # `Roster` ensures that all known members are on the same kind of transport.
    if known and bool(known[0].ip) != bool(own.ip):
        raise ValueError(
            f"the known member {known[0]!r} and the local member {own!r} must both have IP "
            "addresses, or both have none"
        )


def later_time(latest: float, now: float) -> float:
    """Return the later of two times, and raise ValueError if they come from different clocks.

    0 matches any clock, because programs pass it to the constructor.
    """
    if type(now) is not float or not now <= latest:  # also true for nan
        check_time(now)
    if JUMP_MIN <= abs(now - latest) < inf and now and latest:
        raise ValueError(
            "`now` differs from the previous call's by decades, so timers would fire at once or"
            " never: pass the same clock, such as `time.monotonic()`, to every call"
        )
    return max(latest, now)


def check_time(now: float) -> float:
    """Return `now` if it is within `TIME_MAX` seconds of 0; otherwise raise an error.

    The check rejects wall-clock milliseconds or nanoseconds that are passed as seconds by mistake.
    """
    if type(now) is not float and not isinstance(now, (int, float)):
        raise TypeError(f"now must be a number of seconds, not {type(now).__name__}")
    if not -TIME_MAX <= now <= TIME_MAX:
        raise ValueError(f"now must be finite, and within {TIME_MAX:.0e} seconds, not {now}")
    return now


def check_timeout(timeout: float) -> None:
    if not isinstance(timeout, (int, float)):
        raise TypeError(f"timeout must be a number of seconds, not {type(timeout).__name__}")
    if not 0 < timeout < math.inf:
        raise ValueError(f"timeout must be positive and finite, not {timeout}")
