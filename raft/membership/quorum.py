"""Quorum arithmetic for simple majorities and for joint configurations.

An empty voter set never blocks a decision: the set is treated as granting every vote and as having
reached every index. A non-joint configuration is therefore treated as a joint one without outgoing
voters.

Source: Raft dissertation 3.4 and 4.3; etcd-io/raft quorum/majority.go and quorum/joint.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import TypeVar

INFINITY = 2**64 - 1
"""The result of `quorum_reached` for an empty voter set.

`quorum_reached` takes the minimum over the new and the old voters. `INFINITY` exceeds every log
index, so an empty voter set never lowers that minimum.
"""

Value = TypeVar("Value", int, float)


class VoteResult(Enum):
    """The state of an election: won, lost or undecided."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


_PENDING, _WON, _LOST = VoteResult.PENDING, VoteResult.WON, VoteResult.LOST


def majority(size: int) -> int:
    """Return how many of `size` voters make a quorum.

    >>> [majority(size) for size in (1, 2, 3, 4, 5)]
    [1, 2, 2, 3, 3]
    """
    return size // 2 + 1


def quorum_reached(values: Sequence[Value], outgoing: Sequence[Value] = ()) -> Value:
    """Return the largest value that a quorum of the voters has reached or exceeded.

    Each voter has a value, such as an index, a heartbeat round or a time. In a joint configuration,
    `values` belongs to the new voters and `outgoing` to the old ones. The result is `INFINITY` if
    both are empty.

    >>> quorum_reached([9, 5, 7])
    7
    >>> quorum_reached([9, 7, 8], [5])
    5
    """
    # Choose the value that has majority(size) - 1 values after it in sorted order.
    reached = sorted(values)[(len(values) - 1) // 2] if values else INFINITY
    return min(reached, quorum_reached(outgoing)) if outgoing else reached


def vote_result(
    votes: Mapping[str, bool], voters: Iterable[str], outgoing: Iterable[str] = ()
) -> VoteResult:
    """Return whether an election is won, lost or undecided.

    In a joint configuration, `voters` are the new voters and `outgoing` the old ones. The `votes`
    of other servers are ignored.

    >>> vote_result({"n1": True, "n2": False}, ("n1", "n2", "n3")).name
    'PENDING'
    """
    incoming_result = _majority_vote(votes, voters)
    outgoing_result = _majority_vote(votes, outgoing)
    if incoming_result is outgoing_result:
        return incoming_result
    # The election is lost if it is lost in either voter set. Otherwise, it is won in one set and
    # undecided in the other.
    return _LOST if _LOST in (incoming_result, outgoing_result) else _PENDING


def _majority_vote(votes: Mapping[str, bool], voters: Iterable[str]) -> VoteResult:
    """Return the election's result among `voters`. An empty voter set gives `WON`."""
    answers = list(map(votes.get, voters))
    if not answers:
        return _WON
    needed = majority(len(answers))
    granted = answers.count(True)
    if granted >= needed:
        return _WON
    return _PENDING if granted + answers.count(None) >= needed else _LOST
