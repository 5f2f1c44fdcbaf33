"""Sample Raft messages."""

from __future__ import annotations

from raft.entries import Entries
from raft.errors import Drop
from raft.membership.configuration import Configuration
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    Propose,
    ProposeResponse,
    ReadIndex,
    ReadIndexResponse,
    Refusal,
    RequestPreVote,
    RequestPreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
    TransferLeadership,
)
from tests.support.raft.packing import SAMPLE

HEAD = ("n2", "n1", 7)

BATCH = Entries(1001, ((1001, 7),), tuple(b"%016d" % number for number in range(256)))

MESSAGES: list[Message] = [
    AppendEntries(*HEAD, 6, 1, SAMPLE, 5),
    AppendEntries(*HEAD, 1000, 7, BATCH, 900),
    AppendEntries(*HEAD, 1000, 7),
    AppendEntriesResponse(*HEAD, rejected=True, index=9, hint_index=3, hint_term=2, regressed=True),
    Heartbeat(*HEAD, 2**62, 3, 4, quiesce=True),
    HeartbeatResponse(*HEAD, 5),
    RequestVote(*HEAD, 5, 4, 3, 2, -1, transfer=True),
    RequestVoteResponse(*HEAD, granted=True, commit=3, commit_term=2),
    RequestPreVote(*HEAD, 5, 4, 3, 2, 1),
    *(RequestPreVoteResponse(*HEAD, granted=False, refusal=refusal) for refusal in Refusal),
    InstallSnapshot(
        *HEAD, 9, 3, Configuration(("n1", "n2"), learners=("n3",)), 4, 1000, 2**32 - 1, 5, b"chunk"
    ),
    InstallSnapshotResponse(*HEAD, 9, 500, refused=True),
    TimeoutNow(*HEAD),
    TransferLeadership("n2", "n1", 0, "n3"),
    ReadIndex("n2", "n1", 0, 2**60),
    ReadIndexResponse(*HEAD, 3, 9, refused=True),
    Propose("n2", "n1", 0, 3, (b"a", b"", b"ccc")),
    *(ProposeResponse(*HEAD, 3, 7, 9, reason) for reason in (None, *Drop)),
]
