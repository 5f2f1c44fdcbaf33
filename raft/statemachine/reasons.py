"""Explains why a request has timed out."""

from __future__ import annotations

from typing import Final

from raft.raft import Raft

HOW_TO_JOIN: Final = (
    ": a server joins through `initial`, discovery or `add_server` on a member;"
    " after a restart, it needs the same storage"
)


def explain_timeout(raft: Raft, reason: str, advice: str = "") -> str:
    """Return `reason`. If this server has not joined a cluster, append that fact and `advice`."""
    # The entry that adds this server takes effect only once it has been received and applied.
    may_be_joining = raft.leader is not None or raft.applied_index < raft.commit_index
    if may_be_joining or raft.id in raft.configuration.members:
        return reason
    return f"{reason}, and {raft.id!r} has not joined a Raft cluster{advice}"
