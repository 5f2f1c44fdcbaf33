"""The operator's choice of voters, which the autopilot applies in a safe order."""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import Enum, auto
from typing import TypeAlias


class Assignment(Enum):
    """The role that the operator has assigned to a server."""

    VOTER = auto()
    """The server becomes a voter once its log has caught up, and stays a voter if it fails."""
    OBSERVER = auto()
    """The server receives the log, but neither votes nor becomes the leader."""
    REMOVED = auto()
    """The server must be removed from the Raft configuration, and must not be added again."""


#: A function that returns a server's `Assignment`, given the server's Raft ID and member name. Only
#: the function on the current leader affects the Raft configuration. The function must be pure and
#: fast.
Roster: TypeAlias = Callable[[str, str], Assignment]


def keeps_quorum(voters: Collection[str], reachable: Collection[str], without: str) -> bool:
    """Return whether a quorum would be reachable after the removal of the voter `without`.

    >>> keeps_quorum("abc", reachable="ab", without="c")
    True
    >>> keeps_quorum("abc", reachable="ab", without="b"), keeps_quorum("a", "a", without="a")
    (False, False)
    """
    remaining = set(voters) - {without}
    return 2 * len(remaining.intersection(reachable)) > len(remaining)
