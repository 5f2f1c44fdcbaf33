"""A sans-I/O state machine for Serf's user events, queries, membership, tags and gossip keys.

`SerfEvents` implements Serf's wire format and is independent of the transport. The caller passes
memberlist's outputs to `SerfEvents` as inputs, and turns the outputs of `SerfEvents` into
memberlist calls. Like Shoal's other state machines, `SerfEvents` follows these rules:

1. *Inputs* are the methods that change state. They take `now` as their last positional argument and
   return None or a handle, such as a query's number. Read-only methods and properties have no side
   effects. `poll` removes and returns one output.
2. After every input, or a batch of inputs, call `poll` until it returns None. If you poll late,
   outputs are delayed but never lost.
3. `next_timeout` returns the next deadline. Call `handle_timeout` at that deadline. An early call
   does nothing, and a late call fires each due timer only once.
4. `now` is in seconds on any monotonic clock; if `now` decreases, the highest earlier value is used
   instead.
5. The same arguments, seed and inputs give the same outputs, byte for byte.
6. The caller executes the *effects*, which may fail: `Broadcast`, `SendReply`, `UpdateMeta`,
   `ChangeKeyring`, `Reconnect`, `Rejoin`, `LeaveMembership` and `Remember`. Every other output is
   an *event* for the application.
7. Data from a peer never raises an exception. A malformed message is normally dropped, counted in
   the statistics, and reported in a `PayloadRejected` event.
8. If a call is rejected, the exception is raised before any state has changed.
9. Every queue has a limit, except for the queue of outputs that `poll` drains. Most of the limits
   are settings in `Config`.
10. The state machine stops when `shutdown` is called, or when the member loses a name conflict. The
   state machine is also stopped between a `Left` output and the next `rejoin` call. A stopped state
   machine ignores network input, and methods such as `fire` raise `NotRunning`.

`serfevents.serfevents` defines all inputs and read-only methods, and `serfevents.outputs` defines
the outputs. Serf's features are implemented in `user_events`, `queries` (outgoing queries),
`incoming_queries`, `membership`, `member_table`, `keys`, `rotation` and `conflict`. These
modules share the state in `core`. `serfevents.wire` encodes the messages. `serfevents.expressions`
implements the regular expressions of tag filters. `serfevents.snapshots` implements the snapshot
file, in which the caller saves the members and Lamport clocks from `Remember` effects.
`serfevents.testing` provides a simulated cluster for testing code that uses `SerfEvents`.

In this example, member `a` fires an event, and the code passes the broadcast to member `b`:

>>> import random
>>> from serfevents import Broadcast, SerfEvents, UserEventReceived
>>> a, b = (
...     SerfEvents(name, (f"10.0.0.{n}", 7946), rng=random.Random(n), now=0.0)
...     for n, name in enumerate("ab", start=1)
... )
>>> a.fire("deploy", b"v1.2.3", 1.0)
1
>>> while (output := a.poll()) is not None:
...     if isinstance(output, Broadcast):
...         b.receive(output.payload, a.own.address, 1.1)
>>> _ = b.poll()  # The event that b itself is alive.
>>> while (output := b.poll()) is not None:
...     if isinstance(output, UserEventReceived):
...         print(output.name, output.payload)
deploy b'v1.2.3'

`PYTEST_DONT_REWRITE`: a program may import this module before it starts pytest.
"""

from serfevents.config import Config
from serfevents.errors import (
    DecodeError,
    InvalidExpression,
    NotRunning,
    PayloadTooLarge,
    QueueFull,
    RotationRunning,
    SerfEventsError,
    UnknownQuery,
    UnsupportedVersion,
)
from serfevents.expressions.tag_expressions import TagExpression, compile_expression
from serfevents.members import Member, is_valid_name
from serfevents.outputs import (
    Broadcast,
    Change,
    ChangeKeyring,
    Effect,
    Event,
    KeyChange,
    KeysAnswered,
    Kind,
    LeaveMembership,
    Left,
    MembersChanged,
    NameConflictDecided,
    NameConflictSeen,
    Output,
    PayloadRejected,
    QueryAcknowledged,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    Reconnect,
    Rejoin,
    Remember,
    Rotation,
    RotationAdvanced,
    RotationStopped,
    SendReply,
    Stage,
    UpdateMeta,
    UserEventReceived,
)
from serfevents.queries import default_query_timeout
from serfevents.records import Address, Recovered
from serfevents.serfevents import SerfEvents
from serfevents.snapshots.reader import Restored, SnapshotReader
from serfevents.snapshots.snapshot import Snapshot
from serfevents.stats import Stats
from serfevents.status import Status
from serfevents.tags import decode_tags, encode_tags

__all__ = [
    "Address",
    "Broadcast",
    "Change",
    "ChangeKeyring",
    "Config",
    "DecodeError",
    "Effect",
    "Event",
    "InvalidExpression",
    "KeyChange",
    "KeysAnswered",
    "Kind",
    "LeaveMembership",
    "Left",
    "Member",
    "MembersChanged",
    "NameConflictDecided",
    "NameConflictSeen",
    "NotRunning",
    "Output",
    "PayloadRejected",
    "PayloadTooLarge",
    "QueryAcknowledged",
    "QueryAnswered",
    "QueryFinished",
    "QueryReceived",
    "QueueFull",
    "Reconnect",
    "Recovered",
    "Rejoin",
    "Remember",
    "Restored",
    "Rotation",
    "RotationAdvanced",
    "RotationRunning",
    "RotationStopped",
    "SendReply",
    "SerfEvents",
    "SerfEventsError",
    "Snapshot",
    "SnapshotReader",
    "Stage",
    "Stats",
    "Status",
    "TagExpression",
    "UnknownQuery",
    "UnsupportedVersion",
    "UpdateMeta",
    "UserEventReceived",
    "compile_expression",
    "decode_tags",
    "default_query_timeout",
    "encode_tags",
    "is_valid_name",
]
