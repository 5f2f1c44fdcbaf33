"""A reference for a quorum's commit index."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raft.membership.quorum import (
    quorum_reached,
)


def committed_index(
    match: Mapping[str, int], voters: Sequence[str], outgoing: Sequence[str] = ()
) -> int:
    """Return what a quorum of servers has, by what is known of some of them."""
    return quorum_reached(*([match.get(voter, 0) for voter in half] for half in (voters, outgoing)))
