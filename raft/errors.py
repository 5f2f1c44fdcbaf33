"""The errors of this package. When one is raised, nothing has changed."""

from __future__ import annotations

from enum import Enum


class RaftError(Exception):
    """Base of every refusal of this package."""


class Drop(Enum):
    """Why a proposal or a change was dropped; the value is the text of the error.

    New members go to the end: `raft.codec` writes the place of each.
    """

    NOT_LEADER = "this server does not lead"
    NO_LEADER = "no leader is known"
    TRANSFERRING = "leadership is being transferred"
    BACKLOG_FULL = "too much is proposed and not yet committed"
    TOO_LARGE = "the payload is larger than the limit"
    TOO_MANY = "too many forwarded proposals wait for their outcome"
    FORWARDING_OFF = "forwarding is switched off"
    DISK_BEHIND = "too much is proposed and not yet durable on the leader"


#: What the caller can do, behind the reason.
_ADVICE = {
    Drop.BACKLOG_FULL: ": wait for BacklogDrained",
    Drop.DISK_BEHIND: ": wait for BacklogDrained",
    Drop.TOO_LARGE: " (Config.payload_size_max)",
    Drop.FORWARDING_OFF: ": it needs Config(forwarding=True) on every server",
}


class ProposalDropped(RaftError):
    """A proposal or change that did not enter the log; it will never take effect.

    Attributes:
        reason: Why.
        leader: The leader, or None if it is not known here.
    """

    def __init__(self, reason: Drop, leader: str | None = None) -> None:
        advice = _ADVICE.get(reason, "" if leader is None else f"; try {leader}")
        super().__init__(reason.value + advice)
        self.reason = reason
        self.leader = leader


class NotLeader(ProposalDropped):
    """Only the leader can do this: the server `leader`, or None if it is not known here."""

    def __init__(self, leader: str | None = None) -> None:
        super().__init__(Drop.NOT_LEADER, leader)
        if leader is None:
            self.args = (f"{self.args[0]}, and no leader is known: wait for LeaderChanged",)


class ChangePending(RaftError):
    """An earlier change of the configuration is not yet applied here.

    Attributes:
        index: The next change has to wait until the log is applied up to here.
    """

    def __init__(self, index: int) -> None:
        super().__init__(f"entries up to index {index} have to be applied first")
        self.index = index


class ConfigurationMismatch(RaftError):
    """The configuration in force is not the configuration that the caller expected.

    Attributes:
        expected: Index of the configuration that the caller named.
        actual: Index of the configuration that is in force.
    """

    def __init__(self, expected: int, actual: int) -> None:
        super().__init__(f"the current configuration has index {actual}, not {expected}")
        self.expected = expected
        self.actual = actual


class ReadRefused(RaftError):
    """A read that was not begun.

    Attributes:
        leader: The leader, or None if it is not known here.
    """

    def __init__(self, why: str, leader: str | None = None) -> None:
        super().__init__(why)
        self.leader = leader


class TransferRefused(RaftError):
    """A transfer of leadership that was not begun, with the reason as its text."""


class UnknownSequence(RaftError):
    """`persisted` named a `Persist` that was never handed out."""


class CompactionRefused(RaftError):
    """A snapshot of entries that were not handed out yet, or not later than the last snapshot."""


class AlreadyBootstrapped(RaftError):
    """The server has a log, a term or a configuration already."""


class CampaignRefused(RaftError):
    """This server may not campaign now, with the reason as the text."""


class StoredInvalid(RaftError):
    """What was read from disk contradicts itself, with the reason as the text."""
