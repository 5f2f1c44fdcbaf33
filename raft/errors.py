"""The main exceptions of the `raft` package.

If a call raises one of these exceptions, the requested operation was not performed.
"""

from __future__ import annotations

from enum import Enum


def reduce_error(error: Exception) -> tuple[object, ...]:
    """Pickle or copy an exception without its `__init__`, which may not accept `args`."""
    return _restore, (type(error), error.args), error.__dict__


def _restore(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)


class RaftError(Exception):
    """Base class of this package's errors.

    Most invalid arguments raise `TypeError` or `ValueError` instead.
    """

    __reduce__ = reduce_error


class Drop(Enum):
    """Why a proposal or membership change was dropped.

    By default, the `ProposalDropped` error message starts with the enum value. Add new reasons at
    the end, because `raft.codec` encodes a reason as its position in this enum.
    """

    NOT_LEADER = "this server does not lead"
    NO_LEADER = "no leader is known"
    TRANSFERRING = "leadership is being transferred"
    BACKLOG_FULL = "too much is proposed and not yet committed"
    TOO_LARGE = "the payload is larger than the limit"
    TOO_MANY = "too many forwarded proposals wait for their outcome"
    FORWARDING_OFF = "forwarding is switched off"
    DISK_BEHIND = "too much is proposed and not yet durable on the leader"


#: The remedy that the error message appends to the reason, for the reasons that have one.
_ADVICE = {
    Drop.BACKLOG_FULL: ": wait for BacklogDrained",
    Drop.DISK_BEHIND: ": wait for BacklogDrained",
    Drop.TOO_LARGE: " (Config.payload_size_max)",
    Drop.FORWARDING_OFF: ": set Config(forwarding=True) on every server",
}


class ProposalDropped(RaftError):
    """A proposal or membership change was not appended to the log, and will never take effect.

    The remedy depends on `reason`:

    - `NO_LEADER`: wait for `LeaderChanged`.
    - `TRANSFERRING`: wait for `TransferFinished`.
    - `BACKLOG_FULL`, `DISK_BEHIND`: wait for `BacklogDrained`.
    - `TOO_MANY`: wait until requests have finished, or the application has caught up.
    - `TOO_LARGE`: split the command, or raise `Config.payload_size_max`.
    - `FORWARDING_OFF`: set `Config(forwarding=True)` on every server.

    Attributes:
        reason: Why the proposal was dropped.
        leader: The leader's ID, or the transfer target's ID if `reason` is `Drop.TRANSFERRING`.
            None if the leader is unknown. Some errors, such as `Drop.TOO_LARGE`, omit the leader
            even if the leader is known.
    """

    def __init__(self, reason: Drop, leader: str | None = None) -> None:
        advice = _ADVICE.get(reason, "" if leader is None else f"; try {leader}")
        super().__init__(reason.value + advice)
        self.reason = reason
        self.leader = leader


class NotLeader(ProposalDropped):
    """This server is not the leader; send the request to the leader instead.

    The attribute `leader` is the leader's ID. If it is None, wait for `LeaderChanged`.
    """

    def __init__(self, leader: str | None = None) -> None:
        super().__init__(Drop.NOT_LEADER, leader)
        if leader is None:
            self.args = (f"{self.args[0]}, and no leader is known: wait for LeaderChanged",)


class ChangePending(RaftError):
    """A membership change was rejected, because an earlier change might still be unapplied.

    Attributes:
        index: The log index that must be applied before the change is retried.
    """

    def __init__(self, index: int) -> None:
        super().__init__(
            f"an earlier configuration change may still be pending: retry after the log is "
            f"applied up to index {index}"
        )
        self.index = index


class ConfigurationMismatch(RaftError):
    """The current configuration is not the one that the caller expected.

    Read `Raft.configuration` and `Raft.configuration_index` again before you retry.

    Attributes:
        expected: The `expected_index` that the caller passed to `Raft.change`.
        actual: The log index of the entry that contains the current configuration.
    """

    def __init__(self, expected: int, actual: int) -> None:
        super().__init__(
            f"the current configuration has index {actual}, but expected_index is {expected}"
        )
        self.expected = expected
        self.actual = actual


class ReadRefused(RaftError):
    """A read was rejected before it started.

    Retry when fewer reads are pending. A read with `lease=True` needs `Config.lease_reads`.

    Attributes:
        leader: The leader's ID. None if the leader is unknown, or if `raft.statemachine` rejected
            the read because too many queries were pending.
    """

    def __init__(self, why: str, leader: str | None = None) -> None:
        super().__init__(why)
        self.leader = leader


class TransferRefused(RaftError):
    """A leadership transfer was rejected before it started; the message gives the reason."""


class UnknownSequence(RaftError):
    """The `seq` passed to `persisted` matches no write request that `poll` has returned."""


class CompactionRefused(RaftError):
    """`Raft.compact` was given an invalid index, or a file that belongs to an earlier snapshot.

    A valid index is above the last snapshot's index and at most `Raft.applied_index`.
    """


class AlreadyBootstrapped(RaftError):
    """`bootstrap` was called on a server that already has log entries or a nonzero term.

    A program that calls `bootstrap` at each start can ignore this error after a restart.
    """


class CampaignRefused(RaftError):
    """A call that can lead to an election was rejected.

    `Raft.campaign`, `Raft.forget_leader` and `Raft.unsafe_force_configuration` can raise this
    exception. The error message gives the reason.
    """


class StoredInvalid(RaftError):
    """The stored state is inconsistent; the message gives the reason.

    Do not start the server from this state.
    """
