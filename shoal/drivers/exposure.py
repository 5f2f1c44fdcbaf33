"""The rule that gossip beyond loopback needs a key, or an explicit choice of plain text."""

from __future__ import annotations

from ipaddress import ip_address

from memberlist import Address, Memberlist
from shoal.drivers.shared import find_own


def is_exposed(host: str) -> bool:
    """Return whether other hosts can reach a socket that binds `host`, an IP address or a name.

    >>> [is_exposed(host) for host in ("localhost", "::ffff:127.0.0.1", "0.0.0.0", "10.0.0.5")]
    [False, False, True, True]
    """
    try:
        ip = ip_address(find_own(host, 0)[1][0])
    except OSError:  # It cannot be bound either.
        return False
    return not (getattr(ip, "ipv4_mapped", None) or ip).is_loopback


def check_exposure(host: str, remedy: str, *, has_key: bool, plaintext: bool) -> None:
    """Raise `ValueError` if other hosts could join without a key, unless `plaintext` allows it."""
    if type(plaintext) is not bool:  # A setting such as "false" must not open the port.
        raise TypeError(f"plaintext must be True or False, not {type(plaintext).__name__}")
    if not (has_key or plaintext) and is_exposed(host):
        raise ValueError(
            f"without a key, any host that reaches {host} can join the pool and read its traffic:"
            f" {remedy}"
        )


def check_secured(machine: object, bound: Address, *, plaintext: bool) -> None:
    """Check the state machine of a driver that listens on `bound`.

    Raises:
        ValueError: Other hosts can reach `bound`, the machine has no key, and `plaintext` is false.
    """
    membership = getattr(machine, "membership", machine)
    remedy = "pass a `keyring` or, on a private network, `plaintext=True`"
    if not isinstance(membership, Memberlist):
        remedy += f"; the driver looks for the key in `{type(machine).__name__}.membership`"
    has_key = isinstance(membership, Memberlist) and membership.has_key
    check_exposure(bound[0], remedy, has_key=has_key, plaintext=plaintext)
