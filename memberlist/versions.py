"""Protocol versions: which members are compatible, and which features a peer supports.

A member announces six version numbers of one byte each. The first three are the minimum, maximum
and current version of the memberlist protocol. The last three are the minimum, maximum and current
version of the application's protocol. Protocol version 1 is the oldest. Version 2 adds a new
encryption format, and adds the target's port to indirect pings. Version 3 adds pings over TCP,
version 4 adds nacks, and version 5 adds checksums. A peer's support for TCP pings, nacks and
checksums depends on its maximum version, not on its current version.

Source: memberlist `state.go` (`verifyProtocol`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

STREAM_PING_VERSION: Final = 3
NACK_VERSION: Final = 4
CRC_VERSION: Final = 5

_SIZE: Final = 6


def verify_protocol(alive: Iterable[bytes], everyone: Iterable[bytes]) -> str | None:
    """Return why the members on the two sides of a push/pull are incompatible, or None.

    The version ranges of the alive members must overlap. The current version of every member,
    including dead members, must be within the overlap. Both conditions apply separately to the
    protocol version and to the application version.

    Members without versions are ignored, whereas HashiCorp's memberlist reads missing versions as
    zeros. With HashiCorp's behaviour, a single member record without versions could make every
    push/pull in the cluster fail.

    Args:
        alive: The distinct `Node.versions` values of the alive members on both sides.
        everyone: The distinct `Node.versions` values of all members on both sides. In both
            arguments, values of fewer than six bytes are ignored.

    Returns:
        An explanation, or None if the members are compatible.

    >>> verify_protocol([bytes([1, 5, 2, 0, 0, 0])], [bytes([1, 5, 2, 0, 0, 0])])
    >>> verify_protocol([bytes([3, 5, 3, 0, 0, 0])], [bytes([1, 2, 2, 0, 0, 0])])
    "a member's protocol version 2 is outside the range of all alive members (3 to 5)"
    """
    ranges = [versions for versions in alive if len(versions) >= _SIZE]
    currents = [versions for versions in everyone if len(versions) >= _SIZE]
    if problem := _verify("protocol", ranges, currents, 0):
        return problem
    if not (problem := _verify("application", ranges, currents, 3)):
        return None
    if all(any(versions[3:_SIZE]) for versions in currents):
        return f"{problem}: check each member's app_versions"
    return f"{problem}: a member's Config has no app_versions; in a Serf pool, set (2, 5, 5)"


def _verify(
    what: str, ranges: Sequence[bytes], currents: Sequence[bytes], offset: int
) -> str | None:
    lowest = max((versions[offset] for versions in ranges), default=0)
    highest = min((versions[offset + 1] for versions in ranges), default=255)
    for versions in currents:
        current = versions[offset + 2]
        if not lowest <= current <= highest:
            return (
                f"a member's {what} version {current} is outside the range of all alive members "
                f"({lowest} to {highest})"
            )
    return None


def supports_stream_ping(versions: bytes) -> bool:
    """Return whether a member that announces these protocol versions supports TCP pings."""
    return len(versions) > 1 and versions[1] >= STREAM_PING_VERSION


def supports_nack(versions: bytes) -> bool:
    """Return whether a member sends nacks, given the protocol versions that it announces."""
    return len(versions) > 1 and versions[1] >= NACK_VERSION


def supports_crc(versions: bytes) -> bool:
    """Return whether a member that advertises the protocol `versions` supports packet checksums."""
    return len(versions) > 1 and versions[1] >= CRC_VERSION
