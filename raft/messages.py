"""What servers say to each other: one slotted class for each message, in the paper's words.

Owns the shapes. Knows nothing of bytes (`raft.codec`) or of what a message does to its receiver.
Messages are made on the hottest paths, so they are not frozen; treat them as immutable. Nothing
checks the types of their fields: decoding has to (`raft.codec` does). Any values are safe then.

To add a message, write its class, append it to `Message`, give its fields a form in `raft.codec`
and its effect a place in `raft.server.server.HANDLERS`. Earlier releases drop it.

Every message has `to` and `source`, ids of servers, and `term`: the sender's term, except
- `RequestPreVote`, which carries the term that its sender would campaign in, and the grant of one,
  which repeats that;
- `Propose`, `ReadIndex` and `TransferLeadership`, which are requests of clients passed on by a
  follower and carry 0: no term makes them stale.

Every message also has `cluster_id`: the sender's cluster, or "" if it is unknown. It is not listed
in `fields` and is ignored by comparisons. A custom codec should carry it and set the attribute.

Names are the paper's, shorter where they stand in a message of their own: `prev_index` is its
prevLogIndex, `commit` its leaderCommit, `last_index` of a request for a vote its lastLogIndex,
`index` and `index_term` of a snapshot its lastIncludedIndex and lastIncludedTerm. An answer says
`rejected` where the paper's says not success, and `granted` for voteGranted.

Source: Raft paper figure 2 and figure 13; dissertation 3.10, 6.4 and 9.6; etcd-io/raft raft.proto.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, TypeAlias, get_args

import attrs

from raft.entries import NO_ENTRIES, Entries
from raft.errors import Drop
from raft.membership.configuration import Configuration
from raft.values import Value

# Typed as `Any`, like its field: with `str`, mypyc rejects the object that `attrs.field` returns.
_NO_CLUSTER_ID: Any = ""


class Refusal(Enum):
    """Why a vote was not granted; the member `NONE` stands for one that was.

    New members go to the end: `raft.codec` writes the place of each.
    """

    NONE = ""
    STALE_TERM = "the voter is in a later term"
    VOTED = "the voter gave its vote to another"
    LOG = "the voter's log is more up to date"
    LEADER_ALIVE = "the voter hears from a leader"
    NOT_A_MEMBER = "the voter hears from a leader, whose configuration lacks the candidate"
    PRIORITY = "the voter has a higher priority"
    REGRESSED = "the voter lost a part of its log and may not vote"
    LEASE = "the voter restarted and may have promised a leader to be patient"


@attrs.define
class _Message:
    """The fields of all messages; those that are sent for each entry write them out."""

    to: str
    source: str
    term: int
    cluster_id: Any = attrs.field(default=_NO_CLUSTER_ID, kw_only=True, eq=False, repr=False)


class AppendEntries(Value):
    """The leader's entries, and what they follow; without entries a probe.

    Attributes:
        prev_index: Index of the entry before them.
        prev_term: Its term.
        entries: The entries.
        commit: The leader's commit index.
    """

    __match_args__ = ("to", "source", "term", "prev_index", "prev_term", "entries", "commit")
    __slots__ = (*__match_args__, "cluster_id")

    def __init__(
        self,
        to: str,
        source: str,
        term: int,
        prev_index: int,
        prev_term: int,
        entries: Entries = NO_ENTRIES,
        commit: int = 0,
        cluster_id: str = "",
    ) -> None:
        self.to = to
        self.source = source
        self.term = term
        self.prev_index = prev_index
        self.prev_term = prev_term
        self.entries = entries
        self.commit = commit
        self.cluster_id = cluster_id


class AppendEntriesResponse(Value):
    """How far a follower's log is durable, or that it lacks the entry before those sent.

    Attributes:
        rejected: Whether the log did not match.
        index: If accepted, the last index up to which the follower's durable log is the
            leader's; if rejected, the `prev_index` that didn't match.
        hint_index: If rejected, where the leader should look next: the follower's last index at
            or before `index` whose term is not above `prev_term`.
        hint_term: If rejected, the term of that entry; 0 if unknown.
        regressed: Whether the follower lost entries that it had acknowledged; then `index` is
            up to where it has them for sure.
    """

    __match_args__ = (
        "to",
        "source",
        "term",
        "rejected",
        "index",
        "hint_index",
        "hint_term",
        "regressed",
    )
    __slots__ = (*__match_args__, "cluster_id")

    def __init__(
        self,
        to: str,
        source: str,
        term: int,
        rejected: bool,
        index: int,
        hint_index: int = 0,
        hint_term: int = 0,
        regressed: bool = False,
        cluster_id: str = "",
    ) -> None:
        self.to = to
        self.source = source
        self.term = term
        self.rejected = rejected
        self.index = index
        self.hint_index = hint_index
        self.hint_term = hint_term
        self.regressed = regressed
        self.cluster_id = cluster_id


class Heartbeat(Value):
    """The leader is alive, and so much is committed of what the receiver has.

    Attributes:
        commit: At most what the receiver is known to have (or it would commit a conflict).
        match: What the receiver is known to have: it acknowledged that in this term. If it lacks
            any of that, it lost a part of its log.
        round: Number of the round of heartbeats within the term, which the answer repeats; 0 if
            no answer is wanted and only `commit` is news.
        quiesce: Whether the leader falls silent: the receiver stops its timer if it has
            everything.
    """

    __match_args__ = ("to", "source", "term", "commit", "match", "round", "quiesce")
    __slots__ = (*__match_args__, "cluster_id")

    def __init__(
        self,
        to: str,
        source: str,
        term: int,
        commit: int = 0,
        match: int = 0,
        round: int = 0,  # noqa: A002  # the word for it
        quiesce: bool = False,
        cluster_id: str = "",
    ) -> None:
        self.to = to
        self.source = source
        self.term = term
        self.commit = commit
        self.match = match
        self.round = round
        self.quiesce = quiesce
        self.cluster_id = cluster_id


@attrs.define
class HeartbeatResponse(_Message):
    """A heartbeat was heard.

    Attributes:
        round: The heartbeat's round; 0 in an unsolicited response, which wakes a sleeping leader.
        regressed: Whether the follower lost acknowledged entries and does not vote.
        priority: The follower's `Config.priority`.
    """

    round: int = 0
    regressed: bool = False
    priority: int = 0


@attrs.define
class _Candidacy(_Message):
    """The fields about a candidate that both requests have.

    Attributes:
        last_index: Index of the candidate's last entry.
        last_term: Its term.
        commit: The candidate's commit index.
        commit_term: Term of the entry there: the receiver commits it too if it has that entry.
        priority: The candidate's priority.
    """

    last_index: int
    last_term: int
    commit: int = 0
    commit_term: int = 0
    priority: int = 0


@attrs.define
class _Vote(_Message):
    """The fields about a voter that both answers have.

    Attributes:
        granted: Whether the candidate gets the vote, or would get it.
        refusal: Why it does not.
        commit: The voter's commit index.
        commit_term: Term of the entry there.
    """

    granted: bool
    refusal: Refusal = Refusal.NONE
    commit: int = 0
    commit_term: int = 0


@attrs.define
class RequestVote(_Candidacy):
    """A candidate asks for a vote. It leaves only when all that it claims is durable.

    Attributes:
        transfer: Whether the leader asked for it. Voters then grant it although they still hear
            from a leader.
    """

    transfer: bool = False


@attrs.define
class RequestVoteResponse(_Vote):
    """An answer to `RequestVote`."""


@attrs.define
class RequestPreVote(_Candidacy):
    """A server asks who would vote for it in `term`, which it has not begun yet."""


@attrs.define
class RequestPreVoteResponse(_Vote):
    """An answer to `RequestPreVote`: a grant has the request's term, a refusal the voter's own."""


@attrs.define
class InstallSnapshot(_Message):
    """A part of the leader's snapshot, for a follower that is behind the log's start.

    Attributes:
        index: Last index that the snapshot covers.
        index_term: Term of the entry there.
        configuration: The configuration in force there.
        configuration_index: Index of the entry that brought it.
        size: Bytes of the whole snapshot.
        checksum: CRC-32 of the whole snapshot.
        offset: Where the chunk begins.
        chunk: The bytes; fewer than the leader's chunk size only at the end.
    """

    index: int
    index_term: int
    configuration: Configuration
    configuration_index: int
    size: int
    checksum: int
    offset: int
    chunk: bytes


@attrs.define
class InstallSnapshotResponse(_Message):
    """How much of a snapshot a follower has.

    The follower confirms the whole snapshot by an accepting `AppendEntriesResponse`.

    Attributes:
        index: That of the snapshot.
        offset: Bytes that the follower has from the beginning; where to go on.
        refused: Whether it can't take this snapshot at all (too large, damaged).
    """

    index: int
    offset: int
    refused: bool = False


@attrs.define
class TimeoutNow(_Message):
    """The leader asks the receiver to campaign at once: leadership is transferred to it.

    Attributes:
        index: Index of the last entry that the leader sent. If the message overtook entries, the
            receiver waits for them, as it would not be elected without. 0 from releases that did
            not send it.
    """

    index: int = 0


@attrs.define
class TransferLeadership(_Message):
    """A follower forwards a request to transfer leadership. Its term is 0.

    Attributes:
        transferee: The server that is to lead.
    """

    transferee: str


@attrs.define
class ReadIndex(_Message):
    """A follower asks up to which index it must have applied to read. Its term is 0.

    Attributes:
        request: Number that the answer repeats; never used twice, not even after a restart.
    """

    request: int


@attrs.define
class ReadIndexResponse(_Message):
    """The answer to `ReadIndex`.

    Attributes:
        request: That of the `ReadIndex`.
        index: Reads are right once this is applied.
        refused: Whether the asked server can't say: it does not lead, or too many reads wait.
    """

    request: int
    index: int
    refused: bool = False


@attrs.define
class Propose(_Message):
    """A follower forwards proposals. Its term is 0.

    Attributes:
        request: Number that the answer repeats; never used twice, not even after a restart.
        payloads: What is proposed, in order.
    """

    request: int
    payloads: tuple[bytes, ...]


@attrs.define
class ProposeResponse(_Message):
    """Where forwarded proposals stand in the leader's log, or why they were dropped.

    Attributes:
        request: That of the `Propose`.
        log_term: Term of their entries.
        first_index: Index of the first.
        reason: Why they were dropped, or None.
    """

    request: int
    log_term: int = 0
    first_index: int = 0
    reason: Drop | None = None


Message: TypeAlias = (
    AppendEntries
    | AppendEntriesResponse
    | Heartbeat
    | HeartbeatResponse
    | RequestVote
    | RequestVoteResponse
    | RequestPreVote
    | RequestPreVoteResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
    | TransferLeadership
    | ReadIndex
    | ReadIndexResponse
    | Propose
    | ProposeResponse
)

#: Every kind of message; the position is the number that the codec writes.
KINDS: tuple[type[Message], ...] = get_args(Message)

for _kind in KINDS:
    _kind.fields = _kind.__match_args__  # type: ignore[union-attr]  # its former name
