"""Raft consensus as a sans-I/O state machine: no sockets, disk, clock or threads.

**To replicate a class of your own, start with `raft.statemachine`**: see
`help(raft.statemachine)`. It builds on `Raft`, and adds results, retries, reads and snapshots.

The calling code (the "driver") provides the transport, the disk and the time. `Raft` implements the
protocol:

- **Inputs** (`receive`, `persisted`, `handle_timeout`, `propose`, `read`, ...) take `now` as their
  last positional argument, followed by any keyword options. `now` is in seconds on any monotonic
  clock. An input that starts a proposal, a read or a membership change returns a handle that
  identifies the request.
- **`poll()`** returns one output at a time until it returns None. `SendMessage` and `Persist` are
  I/O requests ("effects") for the driver, and the other outputs are events. Outputs are returned in
  the order in which they occurred. The time at which the driver polls does not affect correctness.
  The outputs that result from the inputs between two polls are batched. For example, a thousand
  small proposals can produce just one `Persist`, one message to each follower, and one
  `EntriesCommitted`.
- **`Persist`** must be written to disk and reported with `persisted(seq, now)`. Outputs that depend
  on the write are withheld until that call, so every returned message may be sent immediately. If
  the driver never calls `persisted`, the server stops making progress, but no data is lost.
- **`next_timeout()`** returns the time at which `handle_timeout` is due, or None if no timer is
  running. An early call of `handle_timeout` has no effect.
- **A peer's message never raises an exception.** An invalid message is dropped, counted and
  reported (`MessageRejected`). An invalid call raises an exception before any state changes.
- **Behaviour is deterministic**: all randomness comes from the `rng` argument. Pass `Random()` in
  production and a seeded generator in tests.
- **Every request has an outcome.** A proposal or a membership change is reported as committed, as
  lost, or as having an unknown outcome. A read becomes ready or fails. If a leader starts a
  leadership transfer, that server reports whether the transfer succeeded.

Messages are objects; `raft.codec` converts them to bytes and back. `raft.wal` stores the log and
streams large snapshots, `raft.sessions` ensures that a retried command is executed only once, and
`raft.promotion` reports when a learner has caught up. `raft.groups` runs many Raft groups in one
process, and `raft.discovery` forms a cluster from servers that find each other.

`raft.raft` defines all inputs and queries, `raft.outputs` all outputs, and `raft.messages` the
messages between servers. `raft.server` implements the algorithm, with one module for each part,
such as elections or reads. `raft.membership` has configurations and quorums, and `raft.testing` has
a simulator.

>>> from random import Random
>>> from raft import Config, Configuration, EntriesCommitted, Persist, Raft
>>> server = Raft("n1", Config(), rng=Random(), now=0.0)
>>> def run():
...     while (output := server.poll()) is not None:
...         match output:
...             case Persist(seq=seq):
...                 server.persisted(seq, 0.0)  # once it is on disk
...             case EntriesCommitted():
...                 yield from output.commands()
>>> server.bootstrap(Configuration(voters=["n1"]), 0.0)
>>> list(run())
[]
>>> server.campaign(0.0)
>>> list(run()), server.role
([], <Role.LEADER: 'leader'>)
>>> server.propose(b"set x 1", 0.0)
LogId(term=2, index=3)
>>> list(run())  # index 1 is the configuration, and index 2 is the leader's no-op entry
[(3, b'set x 1')]

`PYTEST_DONT_REWRITE`: a program may import this module before it starts pytest.
"""

from raft.config import Config
from raft.entries import Entries, Entry, EntryKind, LogId, LogIds
from raft.errors import (
    AlreadyBootstrapped,
    CampaignRefused,
    ChangePending,
    CompactionRefused,
    ConfigurationMismatch,
    Drop,
    NotLeader,
    ProposalDropped,
    RaftError,
    ReadRefused,
    StoredInvalid,
    TransferRefused,
    UnknownSequence,
)
from raft.membership.changes import (
    AddLearner,
    AddVoter,
    AddWitness,
    Change,
    ChangeRefusal,
    ChangeRefused,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
    SetClusterId,
    Transition,
    UpdateMember,
)
from raft.membership.configuration import Configuration
from raft.messages import Message, Refusal
from raft.outputs import (
    BacklogDrained,
    Cause,
    ConfigurationChanged,
    Effect,
    ElectionFailed,
    EntriesCommitted,
    Event,
    FollowerRegressed,
    ForwardFinished,
    LeaderChanged,
    LogRegression,
    MessageRejected,
    Outcome,
    Output,
    Persist,
    ProposalsExpired,
    ProposalsLost,
    QuiescenceChanged,
    ReadFailed,
    ReadFailure,
    ReadReady,
    Role,
    RoleChanged,
    SendMessage,
    SnapshotChunkRequested,
    SnapshotDamaged,
    SnapshotInstalled,
    SnapshotNeeded,
    TransferFinished,
    TransferOutcome,
)
from raft.raft import Raft
from raft.server.progress import ProgressState
from raft.stats import Stats
from raft.status import PeerStatus, Status
from raft.stored import HardState, Snapshot, SnapshotChunk, SnapshotFile, Stored

__all__ = [
    "AddLearner",
    "AddVoter",
    "AddWitness",
    "AlreadyBootstrapped",
    "BacklogDrained",
    "CampaignRefused",
    "Cause",
    "Change",
    "ChangePending",
    "ChangeRefusal",
    "ChangeRefused",
    "CompactionRefused",
    "Config",
    "Configuration",
    "ConfigurationChanged",
    "ConfigurationMismatch",
    "DemoteVoter",
    "Drop",
    "Effect",
    "ElectionFailed",
    "Entries",
    "EntriesCommitted",
    "Entry",
    "EntryKind",
    "Event",
    "FollowerRegressed",
    "ForwardFinished",
    "HardState",
    "LeaderChanged",
    "LogId",
    "LogIds",
    "LogRegression",
    "Message",
    "MessageRejected",
    "NotLeader",
    "Outcome",
    "Output",
    "PeerStatus",
    "Persist",
    "ProgressState",
    "PromoteLearner",
    "ProposalDropped",
    "ProposalsExpired",
    "ProposalsLost",
    "QuiescenceChanged",
    "Raft",
    "RaftError",
    "ReadFailed",
    "ReadFailure",
    "ReadReady",
    "ReadRefused",
    "Refusal",
    "RemoveMember",
    "Role",
    "RoleChanged",
    "SendMessage",
    "SetClusterId",
    "Snapshot",
    "SnapshotChunk",
    "SnapshotChunkRequested",
    "SnapshotDamaged",
    "SnapshotFile",
    "SnapshotInstalled",
    "SnapshotNeeded",
    "Stats",
    "Status",
    "Stored",
    "StoredInvalid",
    "TransferFinished",
    "TransferOutcome",
    "TransferRefused",
    "Transition",
    "UnknownSequence",
    "UpdateMember",
]
