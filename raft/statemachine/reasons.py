"""The causes of failed requests, and their messages."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from raft.membership.configuration import Configuration
from raft.messages import Refusal
from raft.outputs import ElectionFailed
from raft.raft import Raft
from raft.statemachine.outputs import FailureCode, RequestFailed

#: A backlog of more bytes is mentioned in a timeout.
_BACKLOG_LARGE: Final = 1 << 18
HOW_TO_JOIN: Final = (
    ": a server joins through `initial`, discovery or `add_server` on a member;"
    " after a restart, it needs the same storage"
)
#: The first advice in every report of a divergence.
ROLL_BACK: Final = (
    "after a deploy, roll back first, because a changed result, snapshot or digest needs a new"
    " version"
)


class Failure(NamedTuple):
    code: FailureCode
    reason: str

    def of(self, request: int, context: Any, *, indeterminate: bool = False) -> RequestFailed:
        return RequestFailed(request, self.reason, indeterminate, context, code=self.code)


REMOVED: Final = Failure(
    FailureCode.REMOVED, "this server was removed from the cluster: send the request to a member"
)
WITNESS: Final = Failure(
    FailureCode.WITNESS, "a witness has no application state: send the request to another server"
)
AWAITS_COMPARISON: Final = Failure(
    FailureCode.DIVERGED, "this server had diverged before its restart, and awaits a new comparison"
)


def refused(reason: str) -> Failure:
    return Failure(FailureCode.CHANGE_REFUSED, reason)


def explain_timeout(raft: Raft, reason: str, advice: str = "") -> Failure:
    """Return a timeout, with its cause if known. `advice` is for a server outside a cluster."""
    # The entry that adds this server takes effect only once it has been received and applied.
    may_be_joining = raft.leader is not None or raft.applied_index < raft.commit_index
    if not may_be_joining and raft.id not in raft.configuration.members:
        reason += f", and {raft.id!r} has not joined a Raft cluster{advice}{if_renamed(raft)}"
    elif raft.last_index < raft.configuration.bootstrap_index:
        reason += ", and this server has only a part of the initial state: start one that has it"
    elif wait := why_no_election(raft):
        reason += f", and {wait}"
    elif (leader := raft._server.leader) and leader.backlog_size > _BACKLOG_LARGE:  # noqa: SLF001
        reason += f", and the leader has yet to commit {leader.backlog_size} bytes"
    return Failure(FailureCode.TIMEOUT, reason)


def why_no_election(raft: Raft) -> str:
    """Return why an empty log keeps this server from being elected, or ""."""
    elections = raft._server.elections  # noqa: SLF001
    if elections.rival:
        return (
            f"this server is empty, but {elections.rival!r} leads a cluster that has a member of"
            " its name: after a lost disk, start it under a new name and without `initial`;"
            " otherwise, stop that cluster and restart this server"
        )
    if foreign := sorted(elections.foreign.intersection(elections.awaited)):
        return (
            f"the election waits for {elections.awaited}, but {foreign} began with another"
            " `initial` or `backup` than this server: to form a new cluster, correct the server"
            " that is wrong, and empty its storage; to join a running cluster, start the new server"
            " with empty storage and no `initial`"
        )
    if elections.awaited:
        return (
            f"the election waits for {elections.awaited}: a majority that needs a server with an"
            " empty log counts only if all voters run and agree"
        )
    return ""


def if_renamed(raft: Raft) -> str:
    """Return a clause with advice for a server whose log lists only other servers, or ""."""
    members = raft.configuration.members
    if not members or raft.id in members:
        return ""
    return f"; its log lists only {sorted(members)}: if it was renamed, give it its old name"


def shows_removal(election: ElectionFailed, configuration: Configuration) -> bool:
    """Return whether at least half of the voters refused this server as not a member.

    Fewer refusals prove no removal: those voters may have missed the entry that added this server.
    """
    count = sum(refusal is Refusal.NOT_A_MEMBER for _, refusal in election.refusals)
    return 2 * count >= len(configuration.voters)
