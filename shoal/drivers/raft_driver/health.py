"""Whether a server's state still follows its cluster's."""

from __future__ import annotations

from typing import Final

from raft import Raft
from raft.statemachine import FailureCode
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_driver.runner import REMOVED, Runner

#: Election timeouts of silence after which a voter has given up on its leader.
_SILENCE_MAX: Final = 2


def has_leader(raft: Raft, now: float) -> bool:
    """Return whether this server leads, or has recently heard from the leader.

    `Raft.leader` alone would not do: a learner never campaigns, so it keeps a silent leader.
    """
    if raft.leader in (None, raft.id):
        return raft.leader is not None
    return now - raft.leader_heard_at <= _SILENCE_MAX * raft.config.election_timeout


def state_error(runner: Runner) -> RequestError | None:
    """Return the error of a server that has halted or diverged, or was removed."""
    if failure := runner.machine.failure:
        return RequestError(failure.reason, failure.code)
    return RequestError(REMOVED, FailureCode.REMOVED) if runner.is_removed else None
