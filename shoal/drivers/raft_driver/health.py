"""Whether a server's state still follows its cluster's."""

from __future__ import annotations

from typing import Final

from raft import Raft
from raft.statemachine import FailureCode
from shoal.drivers.raft_driver.errors import RequestError
from shoal.drivers.raft_driver.runner import REMOVED, Runner

#: Election timeouts of silence after which a voter has given up on its leader.
_SILENCE_MAX: Final = 2


def has_leader(raft: Raft, now: float) -> bool:
    """A server that cannot campaign, such as a learner, never forgets a silent leader."""
    if raft.leader in (None, raft.id):
        return raft.leader is not None
    return now - raft.leader_heard_at <= _SILENCE_MAX * raft.config.election_timeout


def state_error(runner: Runner) -> RequestError | None:
    """Return the error of a server that has halted or diverged, or was removed."""
    if problem := runner.machine.problem:
        is_halted = runner.applier.halted is not None
        return RequestError(problem, FailureCode.HALTED if is_halted else FailureCode.DIVERGED)
    return RequestError(REMOVED, FailureCode.REMOVED) if runner.is_removed else None
