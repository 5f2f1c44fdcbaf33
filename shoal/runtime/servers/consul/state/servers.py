"""The query that reports the Raft leader, the voters and the learners."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.state.reader import Found, Reader


def consensus(state: Reader) -> Found:
    """Return the Raft leader, voters and learners, as the responding server knows them."""
    return Found(state.consensus(), 0)


CALLS: Final = (consensus,)
