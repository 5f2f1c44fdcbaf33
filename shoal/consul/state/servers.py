"""The Raft status of the servers."""

from __future__ import annotations

from typing import Final

from shoal.consul.state.reader import Found, Reader


def consensus(state: Reader) -> Found:
    """Return the leader, voters and learners, as the responding server knows them."""
    return Found(state.consensus(), 0)


CALLS: Final = (consensus,)
