"""A member's log lines, which go to the standard `logging` logger `shoal.member`.

A warning about a rejected message is normally logged once for each host and reason, so that
repeated messages do not flood the log. Repeats are logged at level `DEBUG`. The logger remembers
the latest `COMPLAINTS_MAX` pairs of host and reason.
"""

from __future__ import annotations

import logging

from memberlist import (
    AccusationRefuted,
    AddressUnreachable,
    DatagramsBlocked,
    MemberRefuted,
    MemberSuspected,
    MergeRefused,
    NodeRefused,
    PacketRejected,
    StateRefused,
    StreamRejected,
)
from serfevents import (
    Change,
    MembersChanged,
    NameConflictDecided,
    NameConflictSeen,
    PayloadRejected,
)
from shoal.base.net.addresses import format_address
from shoal.base.parsing.text import printable
from shoal.runtime.serf.journal import Journal
from shoal.runtime.serf.narration import describe_rejection
from shoal.serf.agent import WrongPool

#: The maximum number of (host, reason) pairs that are remembered to suppress repeated warnings.
COMPLAINTS_MAX = 256

LEVELS = {
    Change.JOIN: logging.INFO,
    Change.LEAVE: logging.INFO,
    Change.FAILED: logging.WARNING,
    Change.UPDATE: logging.DEBUG,
    Change.REAP: logging.DEBUG,
}

WORDS = {
    Change.JOIN: "has joined",
    Change.LEAVE: "has left",
    Change.FAILED: "has failed",
    Change.UPDATE: "was updated",
    Change.REAP: "was removed from the member list",
}


class MemberLogger(Journal):
    """Writes the events of one member to its log.

    This class extends `Journal`, the Serf agent's log class, so that `SnapshotFile` can write to
    the same log.
    """

    def __init__(self, name: str, logger: logging.Logger) -> None:
        super().__init__()
        self._name = printable(name)
        self._logger = logger
        self._complaints: dict[tuple[str, str], None] = {}

    def log(self, level: int, text: str) -> None:
        """Write one line; characters that can't be printed are escaped."""
        if self._logger.isEnabledFor(level):
            self._logger.log(level, "%s: %s", self._name, printable(text))

    def debug(self, source: str, text: str) -> None:  # noqa: ARG002 - a journal names its source
        self.log(logging.DEBUG, text)

    def warn(self, source: str, text: str) -> None:  # noqa: ARG002
        self.log(logging.WARNING, text)

    def error(self, source: str, text: str) -> None:  # noqa: ARG002
        self.log(logging.ERROR, text)

    def complain(self, about: str, reason: str, text: str, level: int = logging.WARNING) -> None:
        """Log `text` at `level` the first time, and at level `DEBUG` when the problem repeats.

        Two calls report the same problem if they have the same `about` and `reason`. `about` names
        the remote host or the member that the problem concerns, and is "" for a local problem.
        """
        known = (about, reason) in self._complaints
        if not known:
            self._complaints[about, reason] = None
            if len(self._complaints) > COMPLAINTS_MAX:
                del self._complaints[next(iter(self._complaints))]
        self.log(logging.DEBUG if known else level, text)

    def narrate(self, event: object) -> None:  # noqa: C901, PLR0912 - a table
        """Log an output of the state machine, if there is a log message for that output."""
        match event:
            case MembersChanged(change, members):
                for member in members:
                    who = f"{member.name} ({format_address(member.address)})"
                    self.log(LEVELS[change], f"{who} {WORDS[change]}")
            case MemberSuspected(node, evidence):
                text = f"{node.name} is suspected by {evidence.suspected_by}: probe failed"
                self.log(logging.INFO, text)
            case MemberRefuted(node):
                self.log(logging.INFO, f"{node.name} refuted the suspicion and is alive")
            case DatagramsBlocked(probe):
                text = f"{probe.node} is reachable by TCP only: UDP packets are being dropped"
                self.complain(probe.node, "udp", text)
            case AddressUnreachable(address):
                where = format_address(address)
                text = f"no member can reach this member at its advertised address {where}"
                self.complain("", "address", f"{text}: does the firewall allow UDP and TCP to it?")
            case AccusationRefuted(accuser, claim):
                self.log(
                    logging.INFO, f"refuted a {claim} message about this member from {accuser}"
                )
            case NodeRefused(node, reason):
                self.complain(node.name, reason, f"{node.name} was rejected as a member: {reason}")
            case StreamRejected(_, source, "left"):
                self.log(logging.DEBUG, f"aborted a stream with {format_address(source)} to leave")
            case StreamRejected(_, source, "unreachable" | "timeout" | "closed" as reason):
                # The peer is a failed member or a seed. Other log lines report both cases at a
                # higher level.
                text = f"state exchange with {format_address(source)} failed: {reason}"
                self.complain(source[0], reason, text, logging.INFO)
            case PacketRejected(source, reason, detail) | StreamRejected(_, source, reason, detail):
                why = describe_rejection(reason, detail)
                self.complain(
                    source[0], reason, f"dropped a message from {format_address(source)}: {why}"
                )
            case MergeRefused(source, reason):
                text = f"rejected the member list of {format_address(source)}: {reason}"
                self.complain(source[0], reason, text)
            case StateRefused(name, setting, size, limit):
                text = f"{size} bytes exceed the limit of {limit} that {setting} sets"
                self.complain(name, setting, f"the state of {name} is not updated: {text}")
            case WrongPool(reason):
                self.complain("", reason, f"did not join the cluster: {reason}")
            case PayloadRejected(source, reason, detail):
                sender = source[0] if isinstance(source, tuple) else str(source)
                why = describe_rejection(reason, detail)
                self.complain(sender, reason, f"dropped a Serf message: {why}")
            case NameConflictSeen(name, address, other):
                first, second = format_address(address), format_address(other)
                text = f"{first} and {second} both use the name {name}"
                self.complain(name, "conflict", f"{text}: give each member its own name")
            case NameConflictDecided(kept=False):
                self.log(
                    logging.ERROR,
                    "lost the name conflict: most members know another member by this name",
                )
