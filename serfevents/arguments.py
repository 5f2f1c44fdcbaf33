"""Argument checks, which reject an invalid call before any state changes.

Some checks return the normalised argument, which the caller should store instead of the original.
"""

from __future__ import annotations

from math import inf
from random import Random
from typing import Any, Final

from serfevents.callbacks import check_plain
from serfevents.members import VALID_NAME_SIZE_MAX, pack_ip, unpack_ip
from serfevents.records import Address

#: Maximum absolute value of a time in seconds; larger floats do not have enough precision for
#: deadlines.
TIME_MAX: Final = 1e12

#: A step of this many seconds, about 32 years, is taken for a mix of Unix and monotonic time.
JUMP_MIN: Final = 1e9


def check_type(value: object, kind: type[Any], what: str) -> None:
    if not isinstance(value, kind):
        wanted, found = kind.__name__, type(value).__name__
        if wanted == found:  # Each package has a `Config`, for example.
            wanted, found = f"{kind.__module__}.{wanted}", f"{type(value).__module__}.{found}"
        raise TypeError(f"{what} must be a {wanted}, not {found}")


def own_stream(rng: Random, name: str) -> Random:
    """Return a new random generator for a member, seeded from `rng` and the member's name.

    If the seed did not include the name, two members with equally seeded `rng` arguments would
    choose equal IDs for their queries. If two such queries had the same Lamport time, one would be
    dropped as a duplicate of the other.
    """
    check_type(rng, Random, "rng")
    return Random(f"{rng.getrandbits(64):x} {name}".encode("utf-8", "surrogateescape"))


def check_bytes(value: bytes, what: str) -> bytes:
    """Return `value`, or raise `TypeError` if `value` is not `bytes`."""
    if not isinstance(value, bytes):
        raise TypeError(f"{what} must be bytes, not {type(value).__name__}")
    return value


def check_text(value: str, what: str) -> str:
    """Return `value`, or raise TypeError if `value` is not a string."""
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a string, not {type(value).__name__}")
    return value


def check_name(name: str) -> str:
    size = len(check_text(name, "a name").encode("utf-8", "surrogateescape"))
    if not 0 < size <= VALID_NAME_SIZE_MAX:
        raise ValueError(f"a name must have 1 to {VALID_NAME_SIZE_MAX} bytes, not {name!r}")
    return name


def check_keys(keys: object) -> None:
    """Raise TypeError unless `keys` is None or a function.

    The function must return the gossip encryption keys. A list is not accepted, because the state
    machine needs the current keys, which can change.
    """
    check_plain(keys, "keys")
    if keys is not None and not callable(keys):
        raise TypeError(
            f"keys must be a function that returns the encryption keys, not {type(keys).__name__}"
        )


def check_forget_after(forget_after: object) -> None:
    check_plain(forget_after, "forget_after")
    if forget_after is not None and not callable(forget_after):
        raise TypeError(
            "forget_after must be a function that takes a member and a timeout, not "
            f"{type(forget_after).__name__}; for a fixed time, set Config.reconnect_timeout and "
            "Config.tombstone_timeout"
        )


def check_record(name: str, meta: bytes, versions: bytes) -> None:
    """Raise TypeError unless a member's `name` is a string and `meta` and `versions` are bytes."""
    check_text(name, "name")
    check_bytes(meta, "meta")
    check_bytes(versions, "versions")


def check_address(address: Address) -> Address:
    """Validate this member's advertised address, and return it with the IP in canonical form.

    >>> check_address(("2001:DB8::0001", 7946)), check_address(("::ffff:10.0.0.1", 7946))
    (('2001:db8::1', 7946), ('10.0.0.1', 7946))
    """
    match address:
        case [str(host), int(port)] if host and 0 < port < 65536:
            packed = pack_ip(host)
        case _:
            raise ValueError(f"expected an address (host, port), not {address!r}")
    if not any(packed):
        raise ValueError(
            f"peers cannot reach this member at {host}: pass the address that peers should use"
        )
    return unpack_ip(packed), port


def check_relay_factor(relay_factor: int) -> None:
    """Raise ValueError unless `relay_factor` is an integer from 0 to 255 (one byte on the wire)."""
    if not isinstance(relay_factor, int) or not 0 <= relay_factor <= 255:
        raise ValueError(f"relay_factor must be a number from 0 to 255, not {relay_factor!r}")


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
    """Return `now`, after checking that it is a number between `-TIME_MAX` and `TIME_MAX`.

    Within this range, a float has millisecond precision.
    """
    if type(now) is not float and not isinstance(now, (int, float)):
        raise TypeError(f"now must be a number of seconds, not {type(now).__name__}")
    if not -TIME_MAX <= now <= TIME_MAX:
        raise ValueError(f"now must be finite, and within {TIME_MAX:.0e} seconds, not {now}")
    return now


def check_timeout(timeout: float | None, longest: float) -> None:
    if timeout is None:
        return
    if not isinstance(timeout, (int, float)):
        raise TypeError(f"timeout must be a number of seconds, not {type(timeout).__name__}")
    if not 0 < timeout <= longest:
        raise ValueError(f"timeout must be within (0, {longest:.0f}] seconds, not {timeout}")
