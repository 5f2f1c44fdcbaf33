"""Explains the messages, events and faults in a trace, using the terms of the protocol's paper.

This module defines the sentences, and does not depend on the HTML page.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from shoal.runtime.visualise.film import Record


def explain(record: Record) -> str:
    """Return a sentence that explains a record, or "" if it needs none.

    >>> explain({"kind": "message", "node": "n1", "to": "n2", "type": "RequestVote", "term": 3})
    'n1 asks n2 for its vote in term 3 (RequestVote).'
    """
    kind = record["kind"]
    if kind in ("message", "event"):
        template = _TYPES.get(str(record.get("type", "")), "")
    else:
        template = _KINDS.get(kind, "")
    if callable(template):
        template = template(record)
    if not template:
        return _other(record)
    try:
        said = template.format_map(_Fields(record))
    except (ValueError, TypeError):  # a field has an unexpected type or value
        return _other(record)
    is_lost = kind == "message" and record.get("arrives", 0) is None
    return f"{said} The message is lost." if is_lost else said


class _Unknown:
    """Stands in for a field that a trace record lacks, and formats as "?" in an explanation."""

    def __format__(self, _: str) -> str:
        return "?"


class _Fields(dict[str, object]):
    """A trace record's fields for `str.format_map`, with an additional field `about`.

    If the record describes a gossip packet, `about` is the name of the member that the packet's
    first message concerns, such as the suspected member of a suspect message.
    """

    def __missing__(self, key: str) -> object:
        return _about(self)[0] if key == "about" else _Unknown()


#: Fields that all records have; they are omitted when a record's fields are listed.
_COMMON: Final = frozenset({"time", "node", "kind", "type", "to"})

#: Matches an item of a record's `parts` field that describes a message about a member.
_ABOUT: Final = re.compile(
    r"Alive <(?P<alive>.*) \S+ \w+ \d+( meta=.*)?>"
    r"|(Suspect|Dead) incarnation=\d+ node=(?P<accused>.*) sender=(?P<sender>.*)"
    r"|IndirectPing sequence=\d+ node=(?P<pinged>.*) target=.*",
    re.DOTALL,
)


def _about(record: Record) -> tuple[str, str]:
    """Return the names of the subject and the sender of a gossip packet's first message.

    The subject is the member that the message is about. Only suspect and dead messages name a
    sender. For an alive or indirect ping message, the sender is "". For any other message, the
    result is `("a member", "")`.
    """
    parts = record.get("parts")
    found = _ABOUT.fullmatch(str(parts[0])) if isinstance(parts, list) and parts else None
    if found is None:
        return "a member", ""
    return found["alive"] or found["accused"] or found["pinged"] or "?", found["sender"] or ""


def _other(record: Record) -> str:
    """Describe a trace record of the kind "message" or "event" in a generic English sentence.

    Return "" for a record of any other kind.
    """
    if record["kind"] == "message":
        return f"{record['node']} sends {record['to']} a message: {record.get('type', '?')}."
    if record["kind"] == "event":
        # An application's own event: list its fields.
        fields = [f"{key} {value}" for key, value in record.items() if key not in _COMMON]
        listed = ": " + ", ".join(fields) if fields else ""
        return f"{record['node']} reports {record.get('type', '?')}{listed}."
    return ""


def _append(record: Record) -> str:
    if not record.get("entries"):
        return "{node} asks {to} whether their logs agree at entry {prev_index} (AppendEntries)."
    count = "one entry" if record["entries"] == 1 else "{entries} entries"
    behind = ", after entry {prev_index} of term {prev_term}" if record.get("prev_index") else ""
    return f"{{node}} replicates {count} to {{to}}{behind} (AppendEntries)."


def _appended(record: Record) -> str:
    if record.get("rejected"):
        return (
            "{node} lacks the previous entry, or has a conflicting entry: the consistency check "
            "fails, and the leader retries from an earlier entry (AppendEntries is rejected)."
        )
    return "{node} has everything up to entry {index} on disk (AppendEntries is acknowledged)."


def _vote(record: Record) -> str:
    if record.get("granted"):
        return "{node} grants {to} its only vote of term {term}."
    return "{node} denies {to} its vote in term {term}: {refusal}."


def _pre_vote(record: Record) -> str:
    if record.get("granted"):
        return "{node} would vote for {to}; no term has changed yet (pre-vote)."
    return "{node} would not vote for {to}: {refusal} (pre-vote)."


def _role(record: Record) -> str:
    said = {
        "leader": "{node} is the leader in term {term}",
        "candidate": "{node} is a candidate in term {term}",
        "pre-candidate": "{node} checks whether it could win an election, without incrementing its "
        "term (pre-vote)",
        "follower": "{node} is a follower in term {term}",
    }.get(str(record.get("role")))
    return f"{said}: {{cause}}." if said else ""


def _leader(record: Record) -> str:
    if record.get("leader") is None:
        return "{node} knows of no leader in term {term}."
    if record["leader"] == record["node"]:
        return "{node} is the leader of term {term}."
    return "{node} follows {leader} in term {term}."


def _configuration(record: Record) -> str:
    if "&&" in str(record.get("configuration")):
        return (
            "{node} learns that a joint configuration is committed; decisions need a quorum of "
            "both the old and the new voters: {configuration}."
        )
    return "{node} learns that a configuration is committed: {configuration}."


def _accusation(record: Record) -> str:
    accused, sender = _about(record)
    if record["type"] == "Suspect":
        return "{node} tells {to} that {about} is suspected (gossip)."
    if accused == sender:  # a member reports its own death only when it leaves
        return "{node} tells {to} that {about} has left (gossip)."
    return "{node} tells {to} that {about} is dead (gossip)."


def _suspected(record: Record) -> str:
    is_first = record.get("suspected_by") in (None, record["node"])
    whose = "" if is_first else ", as reported by {suspected_by}"
    return (
        f"{{node}} suspects {{member}}{whose}: {{member}} has {{timeout:.2g}} s to refute "
        "(suspicion)."
    )


def _dead(record: Record) -> str:
    if record.get("declared_by") == record["node"]:
        return "{node}'s suspicion timer ran out: it declares {member} dead (confirm)."
    return "{node} learns from {declared_by} that {member} is dead."


def _ended(record: Record) -> str:
    return "The records of {node} end here." if record.get("recorded") else "{node} crashes."


_KINDS: Final[dict[str, str | Callable[[Record], str]]] = {
    "started": "{node} starts.",
    "ended": _ended,
    "paused": "{node} is paused: its process is not scheduled.",
    "resumed": "{node} resumes.",
    "cut": "The link from {node} to {to} is cut.",
    "parted": "The network is partitioned: no message crosses the partition.",
    "healed": "All links work again.",
    "broken": "An invariant is broken ({rule}).",
    "curve": "Each node has measured one more round trip. The median error of the estimates is "
    "{median:.0%}.",
}

_TYPES: Final[dict[str, str | Callable[[Record], str]]] = {
    # Messages of Raft's servers.
    "RequestPreVote": "{node} asks whether {to} would vote for {node} in term {term} (pre-vote).",
    "RequestPreVoteResponse": _pre_vote,
    "RequestVote": "{node} asks {to} for its vote in term {term} (RequestVote).",
    "RequestVoteResponse": _vote,
    "AppendEntries": _append,
    "AppendEntriesResponse": _appended,
    "Heartbeat": "{node} tells {to} that it is still the leader in term {term} (heartbeat).",
    "HeartbeatResponse": "{node} acknowledges the heartbeat of {to}, which confirms the leadership "
    "for leases and reads.",
    "InstallSnapshot": "{node} has compacted the entries that {to} lacks, and sends its snapshot "
    "in chunks (InstallSnapshot).",
    "InstallSnapshotResponse": "{node} acknowledges the snapshot chunks that it has received so "
    "far.",
    "TimeoutNow": "{node} tells {to} to start an election (leadership transfer, TimeoutNow).",
    "TransferLeadership": "{node} asks the leader {to} to transfer its leadership.",
    "ReadIndex": "{node} asks the leader {to} which index a read must wait for (ReadIndex).",
    "ReadIndexResponse": "{node} tells {to} which index its read must wait for (ReadIndex).",
    "Propose": "{node} forwards proposals to the leader {to}.",
    "ProposeResponse": "{node} tells {to} whether its proposals were appended.",
    # Their events.
    "RoleChanged": _role,
    "LeaderChanged": _leader,
    "ElectionFailed": "{node} did not win the election of term {term}, and will try again.",
    "EntriesCommitted": "{node} applies committed entries: a quorum has stored them.",
    "ConfigurationChanged": _configuration,
    "ProposalsLost": "{node}'s proposals were replaced by those of a later leader; they were never"
    " committed.",
    "ProposalsExpired": "{node} can no longer determine whether its proposals were committed.",
    "ForwardFinished": "{node} has the response to the proposals that it forwarded.",
    "ReadReady": "{node} may serve a read: a quorum has confirmed the leader (ReadIndex).",
    "ReadFailed": "{node} cannot serve a read, because the result might be stale: {reason}.",
    "SnapshotInstalled": "{node} replaces its state with a snapshot.",
    "TransferFinished": "{node}'s leadership transfer has ended: {outcome}.",
    "LogRegression": "{node} lost entries that it had acknowledged: it no longer votes.",
    "SnapshotDamaged": "{node} finds that its snapshot is damaged.",
    "SnapshotNeeded": "{node} needs a snapshot for a new member.",
    "FollowerRegressed": "{node} learns that a follower lost entries and no longer votes.",
    "SnapshotChunkRequested": "{node} reads a chunk of its snapshot for a follower.",
    "BacklogDrained": "{node} accepts proposals again.",
    "QuiescenceChanged": "{node} enters or leaves the quiescent state, in which an idle group "
    "sends no heartbeats.",
    "MessageRejected": "{node} ignores {source}'s {kind_}: {reason}.",
    # Messages of members, by SWIM and Lifeguard.
    "Ping": "{node} probes {to} (ping).",
    "IndirectPing": "{node} received no ack from {about} in time, and asks {to} to ping {about} "
    "(ping-req).",
    "Ack": "{node} acknowledges a ping from {to} (ack).",
    "Nack": "{node} tells {to} that the indirect ping got no ack either (nack), which shows that "
    "{to} can still receive messages.",
    "Alive": "{node} tells {to} that {about} is alive (gossip).",
    "Suspect": _accusation,
    "Dead": _accusation,
    "User": "{node} sends an application's broadcast to {to} (gossip).",
    "Packet": "{node} sends {to} an encrypted packet.",
    # Their events.
    "MemberSuspected": _suspected,
    "SuspicionConfirmed": "{node} learns that another member suspects {member}: the time to refute "
    "shrinks to {timeout:.2g} s in total (LHA-Suspicion).",
    "MemberRefuted": "{node} learns that {member} has refuted the suspicion with a higher "
    "incarnation.",
    "AccusationRefuted": "{node} refutes a {claim} message about itself with incarnation "
    "{incarnation}.",
    "MemberFailed": _dead,
    "MemberUpdated": "{node} learns the new metadata or address of {member}.",
    "MemberJoined": "{node} learns that {member} has joined.",
    "MemberLeft": "{node} learns that {member} has left.",
    "MemberForgotten": "{node} removes {member}, which left or failed long ago.",
    "NodeRefused": "{node} rejects {member} as a member: {reason}.",
    "NameConflict": "{node} learns of two members with the same name, and keeps the first member.",
    "HealthChanged": "{node}'s health score is {score} (LHM): a higher score makes {node} wait "
    "longer before it suspects a member.",
    "Told": "{node} {text}",  # of programs in `shoal.testing`
    "PingCompleted": "{node} receives {node_}'s ack: the round trip took {rtt:.2g} s.",
    "PingFailed": "{node} received no ack from {node_}.",
    "ProbeFailed": "{node} received no ack from {node_}, either directly or through other members.",
    "DatagramsBlocked": "{node} reaches {node_} by TCP only: UDP is blocked between them.",
    "AddressUnreachable": "{node} receives no packets at its advertised address.",
    "JoinFinished": "{node} has tried all join addresses: {contacted} responded.",
    "MemberlistLeft": "{node} has announced its leave to the other members.",
    "MessageReceived": "{node} receives an application's message.",
    "MessageDelivered": "{node}'s message reached {to}.",
    "MessageFailed": "{node}'s message did not reach {to}: {reason}.",
    "BroadcastFinished": "{node} has finished a broadcast after {transmits} transmissions.",
    "UserStateReceived": "{node} receives another member's application state (push/pull).",
    "PacketRejected": "{node} drops a packet: {reason}.",
    "StreamRejected": "{node}'s state exchange failed (push/pull): {reason}.",
    "MergeRefused": "{node} rejects another cluster's state (push/pull): {reason}.",
    # Serf's events and queries.
    "UserEvent": "{node} sends a user event to {to} (gossip).",
    "Query": "{node} sends a query to {to} (gossip).",
    "QueryResponse": "{node} responds to {to}'s query directly.",
    "MembersChanged": "{node} reports a membership event to its application: {change}.",
    "UserEventReceived": "{node} receives the event {name} with Lamport time {ltime}, and advances "
    "its clock past that time.",
    "QueryReceived": "{node} receives the query {name}, Lamport time {ltime}.",
    "QueryAcknowledged": "{node} receives {source}'s acknowledgement of the query (ack).",
    "QueryAnswered": "{node} receives {source}'s response to the query.",
    "QueryFinished": "{node}'s query has ended: {responses} of {expected} responded.",
    "NameConflictSeen": "{node} learns of another member with the name {name}.",
    "NameConflictDecided": "The members have voted on which member keeps {node}'s name.",
    "KeysAnswered": "{node} has received the members' responses to the keyring operation {name}.",
    "RotationAdvanced": "{node}'s key rotation continues: all members completed this step.",
    "RotationStopped": "{node}'s key rotation stops: {reason}.",
    "Reconnect": "{node} tries to reach a member that failed.",
    "LeaveMembership": "{node} is ready to leave.",
    "Left": "{node} has left.",
    "PayloadRejected": "{node} drops a Serf message: {reason}.",
}
