"""Explains each trace record in one sentence, using the terms of the protocol's paper.

This module defines the sentences, and does not depend on the HTML page.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from shoal.visualise.film import Record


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
    return f"{said} It is lost." if kind == "message" and record.get("arrives", 0) is None else said


class _Unknown:
    """A placeholder for a missing field, which always formats as a question mark."""

    def __format__(self, _: str) -> str:
        return "?"


class _Fields(dict[str, object]):
    """A record's fields, and an additional field `about`.

    `about` names the member that is the subject of the first message in a packet.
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
    """Return the member that a packet's first message is about, and the message's sender."""
    parts = record.get("parts")
    found = _ABOUT.fullmatch(str(parts[0])) if isinstance(parts, list) and parts else None
    if found is None:
        return "a member", ""
    return found["alive"] or found["accused"] or found["pinged"] or "?", found["sender"] or ""


def _other(record: Record) -> str:
    """Return the sentence for a record of an unknown type."""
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
            "{node} lacks the previous entry, or has another: the consistency check fails, and the"
            " leader tries an earlier one (AppendEntries is refused)."
        )
    return "{node} has everything up to entry {index} on disk (AppendEntries is acknowledged)."


def _vote(record: Record) -> str:
    if record.get("granted"):
        return "{node} grants {to} its only vote of term {term}."
    return "{node} refuses {to} its vote in term {term}: {refusal}."


def _pre_vote(record: Record) -> str:
    if record.get("granted"):
        return "{node} would vote for {to}; no term has changed yet (pre-vote)."
    return "{node} would not vote for {to}: {refusal} (pre-vote)."


def _role(record: Record) -> str:
    said = {
        "leader": "{node} is the leader in term {term}",
        "candidate": "{node} is a candidate in term {term}",
        "pre-candidate": "{node} asks first whether it could win, and keeps its term (pre-vote)",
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
            "{node} learns that a joint configuration is committed; decisions need a quorum of each"
            " half: {configuration}."
        )
    return "{node} learns that a configuration is committed: {configuration}."


def _accusation(record: Record) -> str:
    accused, sender = _about(record)
    if record["type"] == "Suspect":
        return "{node} passes on to {to} that {about} is suspected (gossip)."
    if accused == sender:  # a member reports its own death only when it leaves
        return "{node} passes on to {to} that {about} has left (gossip)."
    return "{node} passes on to {to} that {about} is dead (gossip)."


def _suspected(record: Record) -> str:
    is_first = record.get("suspected_by") in (None, record["node"])
    whose = "" if is_first else ", as {suspected_by} does"
    return f"{{node}} suspects {{member}}{whose}: it has {{timeout:.2g}} s to refute (suspicion)."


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
    "resumed": "{node} continues.",
    "cut": "The link from {node} to {to} is cut.",
    "parted": "The network is partitioned: nothing gets from one side to another.",
    "healed": "All links work again.",
    "broken": "An invariant is broken ({rule}).",
    "curve": "Each node has measured one more round trip. Half of all estimates are wrong by"
    " {median:.0%} or less.",
}

_TYPES: Final[dict[str, str | Callable[[Record], str]]] = {
    # Messages of Raft's servers.
    "RequestPreVote": "{node} asks {to} whether it would vote for it in term {term} (pre-vote).",
    "RequestPreVoteResponse": _pre_vote,
    "RequestVote": "{node} asks {to} for its vote in term {term} (RequestVote).",
    "RequestVoteResponse": _vote,
    "AppendEntries": _append,
    "AppendEntriesResponse": _appended,
    "Heartbeat": "{node} tells {to} that it is still the leader in term {term} (heartbeat).",
    "HeartbeatResponse": "{node} tells {to} that it still follows: that counts for leases and reads"
    " (heartbeat).",
    "InstallSnapshot": "{node} has compacted what {to} lacks, and sends its snapshot in chunks"
    " (InstallSnapshot).",
    "InstallSnapshotResponse": "{node} has stored the snapshot so far.",
    "TimeoutNow": "{node} tells {to} to start an election (leadership transfer, TimeoutNow).",
    "TransferLeadership": "{node} asks the leader {to} to transfer its leadership.",
    "ReadIndex": "{node} asks the leader {to} which index a read must wait for (ReadIndex).",
    "ReadIndexResponse": "{node} tells {to} which index its read must wait for (ReadIndex).",
    "Propose": "{node} forwards proposals to the leader {to}.",
    "ProposeResponse": "{node} tells {to} whether its proposals were appended.",
    # Their events.
    "RoleChanged": _role,
    "LeaderChanged": _leader,
    "ElectionFailed": "{node} did not win term {term}, and will try again.",
    "EntriesCommitted": "{node} applies committed entries: a quorum has stored them.",
    "ConfigurationChanged": _configuration,
    "ProposalsLost": "{node}'s proposals were replaced by those of a later leader; they were never"
    " committed.",
    "ProposalsExpired": "{node} can't learn any more whether its proposals were committed.",
    "ForwardFinished": "{node} has the response to the proposals that it forwarded.",
    "ReadReady": "{node} may answer a read: a quorum has confirmed the leader (ReadIndex).",
    "ReadFailed": "{node} can't answer a read, which might be stale: {reason}.",
    "SnapshotInstalled": "{node} replaces its state with a snapshot.",
    "TransferFinished": "{node}'s leadership transfer has ended: {outcome}.",
    "LogRegression": "{node} lost entries that it had acknowledged: it no longer votes.",
    "FollowerRegressed": "{node} learns that a follower lost entries and no longer votes.",
    "SnapshotChunkRequested": "{node} reads a chunk of its snapshot for a follower.",
    "BacklogDrained": "{node} accepts proposals again.",
    "QuiescenceChanged": "{node} becomes quiescent because it is idle, or wakes up.",
    "MessageRejected": "{node} ignores {source}'s {kind_}: {reason}.",
    # Messages of members, by SWIM and Lifeguard.
    "Ping": "{node} probes {to} (ping).",
    "IndirectPing": "{node} had no ack from {about} in time: it asks {to} to ping it (ping-req).",
    "Ack": "{node} answers {to}: alive (ack).",
    "Nack": "{node} tells {to} that it had no ack either (nack), so {to} itself is healthy.",
    "Alive": "{node} passes on to {to} that {about} is alive (gossip).",
    "Suspect": _accusation,
    "Dead": _accusation,
    "User": "{node} passes on an application's broadcast to {to} (gossip).",
    "Packet": "{node} sends {to} an encrypted packet.",
    # Their events.
    "MemberSuspected": _suspected,
    "SuspicionConfirmed": "{node} learns that another member suspects {member}: the time to refute"
    " shrinks to {timeout:.2g} s in all (LHA-Suspicion).",
    "MemberRefuted": "{node} learns that {member} has refuted with a newer incarnation.",
    "AccusationRefuted": "{node} is said to be {claim}: it refutes with incarnation {incarnation}.",
    "MemberFailed": _dead,
    "MemberUpdated": "{node} learns the new metadata or address of {member}.",
    "MemberJoined": "{node} learns that {member} has joined.",
    "MemberLeft": "{node} learns that {member} has left.",
    "MemberForgotten": "{node} forgets {member}, which left or failed long ago.",
    "NodeRefused": "{node} refuses {member} as a member: {reason}.",
    "NameConflict": "{node} learns of two members with one name, and keeps the first.",
    "HealthChanged": "{node}'s health score is {score} (LHM): the higher, the longer it waits"
    " before it suspects a member.",
    "Told": "{node} {text}",  # of programs in `shoal.testing`
    "PingCompleted": "{node} has {node_}'s ack: the round trip took {rtt:.2g} s.",
    "PingFailed": "{node} got no answer from {node_}.",
    "ProbeFailed": "{node} got no answer from {node_}, neither directly nor through others.",
    "DatagramsBlocked": "{node} reaches {node_} by TCP only: UDP is blocked between them.",
    "AddressUnreachable": "{node} gets no packets at the address that it announces.",
    "JoinFinished": "{node} has tried all join addresses: {contacted} responded.",
    "MemberlistLeft": "{node} has told the others that it leaves.",
    "MessageReceived": "{node} gets an application's message.",
    "MessageDelivered": "{node}'s message reached {to}.",
    "MessageFailed": "{node}'s message did not reach {to}: {reason}.",
    "BroadcastFinished": "{node} has finished a broadcast after {transmits} transmissions.",
    "UserStateReceived": "{node} gets another member's whole state (push/pull).",
    "PacketRejected": "{node} drops a packet: {reason}.",
    "StreamRejected": "{node}'s exchange of whole states failed (push/pull): {reason}.",
    "MergeRefused": "{node} refuses another cluster's state (push/pull): {reason}.",
    # Serf's events and queries.
    "UserEvent": "{node} passes on a user event to {to} (gossip).",
    "Query": "{node} passes on a query to {to} (gossip).",
    "QueryResponse": "{node} answers {to}'s query directly.",
    "MembersChanged": "{node} tells its application of a {change}.",
    "UserEventReceived": "{node} gets the event {name}, Lamport time {ltime}: its own clock is"
    " later from now on.",
    "QueryReceived": "{node} gets the query {name}, Lamport time {ltime}.",
    "QueryAcknowledged": "{node} knows that {source} has its query (ack).",
    "QueryAnswered": "{node} has {source}'s answer.",
    "QueryFinished": "{node}'s query has ended: {responses} of {expected} responded.",
    "NameConflictSeen": "{node} learns of another member with the name {name}.",
    "NameConflictDecided": "The members have voted on who keeps {node}'s name.",
    "KeysAnswered": "{node} has the cluster's answers to {name}.",
    "RotationAdvanced": "{node}'s key rotation continues: all members completed this step.",
    "RotationStopped": "{node}'s key rotation stops: {reason}.",
    "Reconnect": "{node} tries to reach a member that failed.",
    "LeaveMembership": "{node} is ready to leave.",
    "Left": "{node} has left.",
    "PayloadRejected": "{node} drops a payload: {reason}.",
}
