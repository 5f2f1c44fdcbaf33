"""Log lines for `SerfAgent` events; many of the lines follow Serf's wording.

Source: the messages of serf's serf.go and memberlist's state.go, net.go.
"""

from __future__ import annotations

from memberlist import (
    AccusationRefuted,
    AddressUnreachable,
    DatagramsBlocked,
    HealthChanged,
    MemberFailed,
    MemberRefuted,
    MemberSuspected,
    MergeRefused,
    NodeRefused,
    PacketRejected,
    ProbeFailed,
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
from shoal.runtime.serf.journal import Journal
from shoal.serf.agent import NotSent, WrongPool

WORDS = {
    Change.JOIN: "EventMemberJoin",
    Change.LEAVE: "EventMemberLeave",
    Change.FAILED: "EventMemberFailed",
    Change.UPDATE: "EventMemberUpdate",
    Change.REAP: "EventMemberReap",
}


def describe_rejection(reason: str, detail: str) -> str:
    """Join the two fields of a rejection. `detail` may be empty, or begin with `reason`."""
    return detail if detail.startswith(reason) else ": ".join(filter(None, (reason, detail)))


def narrate(event: object, journal: Journal) -> None:  # noqa: C901, PLR0912 - a table
    """Write the log line for a `SerfAgent` event; ignore event types that have no log line."""
    match event:
        case MembersChanged(change, members):
            for member in members:
                journal.info("serf", f"{WORDS[change]}: {member.name} {member.address[0]}")
        case MemberSuspected(node):
            journal.info("memberlist", f"Suspect {node.name} has failed, no acks received")
        case MemberRefuted(node, seconds):
            journal.info("memberlist", f"{node.name} refuted the suspicion after {seconds:.1f} s")
        case MemberFailed(node, declared_by, evidence):
            others = 0 if evidence is None else len(evidence.confirmed_by)
            text = f"Marking {node.name} as failed, suspect timeout reached ({others} peer "
            journal.info("memberlist", f"{text}confirmations), declared by {declared_by}")
        case ProbeFailed(probe):
            journal.debug("memberlist", f"Failed ping: {probe.node} (timeout reached)")
        case DatagramsBlocked(probe):
            text = f"Was able to connect to {probe.node} over TCP but UDP probes failed, "
            journal.warn("memberlist", f"{text}network may be misconfigured")
        case AddressUnreachable(address, accuser):
            text = f"The advertised address {address[0]}:{address[1]} appears to be unreachable"
            journal.warn("memberlist", f"{text} (from: {accuser})")
        case AccusationRefuted(accuser, claim):
            journal.warn("memberlist", f"Refuting a {claim} message (from: {accuser})")
        case HealthChanged(score, previous, cause):
            journal.debug("memberlist", f"health score {previous} -> {score}: {cause}")
        case NodeRefused(node, reason):
            journal.warn("memberlist", f"ignoring {node.name}: {reason}")
        case StreamRejected(_, source, "left"):
            journal.debug("memberlist", f"aborted a stream with {source[0]}:{source[1]} to leave")
        case PacketRejected(source, reason, detail) | StreamRejected(_, source, reason, detail):
            why = describe_rejection(reason, detail)
            journal.error("memberlist", f"{why} from={source[0]}:{source[1]}")
        case MergeRefused(source, reason):
            journal.error("memberlist", f"merge refused: {reason} from={source[0]}:{source[1]}")
        case StateRefused(name, setting, size, limit):
            journal.warn("memberlist", f"state of {name} refused: {size} > {setting}={limit}")
        case WrongPool(reason):
            journal.error("agent", f"join aborted: {reason}")
        case NameConflictSeen(name, address, other, _):
            text = f"Name conflict for '{name}' both {address[0]}:{address[1]} and"
            journal.warn("serf", f"{text} {other[0]}:{other[1]} are claiming")
        case NameConflictDecided(kept, votes, ours):
            verdict = "majority" if kept else "minority"
            text = f"{verdict} in name conflict resolution [{ours} / {votes}]"
            (journal.info if kept else journal.error)("serf", text)
        case PayloadRejected(source, reason, detail):
            sender = f"{source[0]}:{source[1]}" if isinstance(source, tuple) else source
            journal.warn("serf", f"{describe_rejection(reason, detail)} from={sender}")
        case NotSent(payload, reason):
            journal.warn("serf", f"could not send {len(payload)} bytes: {reason}")
