"""The operator's decisions about which servers vote.

`shoal.Node` and the Consul server leave these decisions to the autopilot. In etcd the operator
decides with `member add` and `member remove`, and in ZooKeeper with `zoo.cfg`. The etcd and
ZooKeeper servers therefore give the autopilot a `Roster`. The autopilot then only applies the
operator's decisions in a safe order.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import Enum, auto
from typing import TypeAlias


class Assignment(Enum):
    """The role that the operator has assigned to a server."""

    VOTER = auto()
    """The server votes once it has caught up, and remains a voter while it is down."""
    OBSERVER = auto()
    """The server receives the log, but neither votes nor becomes the leader."""
    REMOVED = auto()
    """The server is removed from Raft's configuration and is not added again."""


#: Returns the assignment of a server, given its Raft ID and its member name. Only the leader's
#: roster has an effect. The function must be pure and fast.
Roster: TypeAlias = Callable[[str, str], Assignment]


def keeps_quorum(voters: Collection[str], reachable: Collection[str], without: str) -> bool:
    """Return whether a majority of the voters other than `without` is reachable.

    >>> keeps_quorum("abc", reachable="ab", without="c")
    True
    >>> keeps_quorum("abc", reachable="ab", without="b"), keeps_quorum("a", "a", without="a")
    (False, False)
    """
    remaining = set(voters) - {without}
    return 2 * len(remaining.intersection(reachable)) > len(remaining)
