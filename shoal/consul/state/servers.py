"""The state of the servers' consensus."""

from __future__ import annotations

from typing import Final

from shoal.consul.state.reader import Found, Reader


def consensus(state: Reader) -> Found:
    """Return the leader and the voters, as the answering server knows them."""
    return Found(state.consensus(), 0)


CALLS: Final = (consensus,)
