"""Sans-I/O SWIM membership with Lifeguard, in the wire format of HashiCorp's memberlist.

The state machine, `Memberlist`, follows this contract:

1. *Inputs* are the methods that change state and take the current time, `now`, as their last
   positional argument. Most inputs return None or a handle, such as the ID of a join. Read-only
   methods and properties have no side effects. `poll` removes and returns one output.
2. After every input, or a batch of inputs, call `poll` until it returns None. Polling late delays
   outputs but never loses them.
3. `next_timeout` returns the next deadline. Call `handle_timeout` at that deadline. An early call
   does nothing, and a late call fires each due timer only once.
4. `now` is in seconds on any monotonic clock; if `now` decreases, the highest earlier value is used
   instead.
5. The same arguments, random seed and inputs give the same outputs, byte for byte. With encryption,
   this rule requires a deterministic `entropy` function, which supplies the nonces.
6. The driver (the calling code that does the I/O) executes the *effects*, which may fail:
   `SendDatagram`, `OpenStream`, `SendStream` and `CloseStream`. A `Memberlist` that was created
   with `address=None` identifies peers by name, and its only effect is `SendMessage`. An output
   that is not an effect is an *event* for the application.
7. Input from a peer never raises an exception. Invalid input is dropped, and is reported in an
   event or counted in `stats`.
8. A call that is rejected as invalid raises an exception before any state has changed.
9. `Config` limits the queues of broadcasts, pings and streams. The queue of outputs has no limit.
10. Between `MemberlistLeft` and `rejoin`, network inputs and timeouts are ignored, and calls such
    as `join` and `broadcast` raise `NotRunning`.

The state machine is not thread-safe, and delivers no outputs by callback. The caller may call an
input method while handling an output that `poll` returned.

In this example, member `b` joins member `a` on a simulated network:

>>> import random
>>> from memberlist.testing import Cluster
>>> cluster = Cluster(seed=1)
>>> a, b = cluster.add("a"), cluster.add("b")
>>> _ = cluster.join("b", "a")
>>> cluster.run(1.0)
>>> [node.name for node in cluster.machine("a").members]
['a', 'b']

`PYTEST_DONT_REWRITE`: a program may import this module before it starts pytest.
"""

from memberlist.config import Config
from memberlist.errors import (
    DecodeError,
    KeyringError,
    MemberlistError,
    NotRunning,
    PayloadTooLarge,
    QueueFull,
    StateTooLarge,
    UnknownMember,
)
from memberlist.memberlist import Memberlist
from memberlist.node import Address, Node, NodeState, parse_address
from memberlist.outputs import (
    AccusationRefuted,
    AddressUnreachable,
    BroadcastFinished,
    BroadcastOutcome,
    CloseStream,
    DatagramsBlocked,
    Effect,
    Event,
    Evidence,
    HealthChanged,
    JoinFinished,
    KeyChanged,
    MemberFailed,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberlistLeft,
    MemberRefuted,
    MemberRestarted,
    MemberSuspected,
    MemberUpdated,
    MergeRefused,
    MessageDelivered,
    MessageFailed,
    MessageReceived,
    NameConflict,
    NodeRefused,
    OpenStream,
    Output,
    PacketRejected,
    PingCompleted,
    PingFailed,
    ProbeFailed,
    ProbeRecord,
    SeedOutcome,
    SendDatagram,
    SendMessage,
    SendStream,
    StateRefused,
    StreamRejected,
    SuspicionConfirmed,
    UserStateReceived,
)
from memberlist.state.member_state import MemberState
from memberlist.stats import Stats
from memberlist.wire.security import Keyring

__all__ = [
    "AccusationRefuted",
    "Address",
    "AddressUnreachable",
    "BroadcastFinished",
    "BroadcastOutcome",
    "CloseStream",
    "Config",
    "DatagramsBlocked",
    "DecodeError",
    "Effect",
    "Event",
    "Evidence",
    "HealthChanged",
    "JoinFinished",
    "KeyChanged",
    "Keyring",
    "KeyringError",
    "MemberFailed",
    "MemberForgotten",
    "MemberJoined",
    "MemberLeft",
    "MemberRefuted",
    "MemberRestarted",
    "MemberState",
    "MemberSuspected",
    "MemberUpdated",
    "Memberlist",
    "MemberlistError",
    "MemberlistLeft",
    "MergeRefused",
    "MessageDelivered",
    "MessageFailed",
    "MessageReceived",
    "NameConflict",
    "Node",
    "NodeRefused",
    "NodeState",
    "NotRunning",
    "OpenStream",
    "Output",
    "PacketRejected",
    "PayloadTooLarge",
    "PingCompleted",
    "PingFailed",
    "ProbeFailed",
    "ProbeRecord",
    "QueueFull",
    "SeedOutcome",
    "SendDatagram",
    "SendMessage",
    "SendStream",
    "StateRefused",
    "StateTooLarge",
    "Stats",
    "StreamRejected",
    "SuspicionConfirmed",
    "UnknownMember",
    "UserStateReceived",
    "parse_address",
]
