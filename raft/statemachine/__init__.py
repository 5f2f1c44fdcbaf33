"""A replicated state machine on top of `Raft`: the recommended way to build a service.

The user supplies a transport that carries bytes, storage for the log, and an application that has
the methods `apply`, `snapshot` and `restore`. This package restores the state at startup, takes
snapshots and compacts the log. The package forwards commands to the leader, deduplicates retried
commands, and matches results to requests. The package also serves linearizable queries, and adds,
promotes and removes servers. See `raft/README.md` for the manual.

>>> from random import Random
>>> from raft.statemachine import InlineStateMachine, MemoryStorage, RequestFailed
>>> class Total:
...     def __init__(self):
...         self.value = 0
...     def apply(self, index, command):
...         if not command.isdigit() or len(command) > 9:
...             return b"bad command"
...         self.value += int(command)
...         return self.snapshot()
...     def snapshot(self):
...         return b"%d" % self.value
...     def restore(self, data):
...         self.value = int(data)
>>> log = MemoryStorage()
>>> server = InlineStateMachine(Total(), "n1", storage=log, initial=["n1"], rng=Random(), now=0.0)
>>> request = server.submit(b"5", 0.0)
>>> for now in (0.0, 2.0):  # the server elects itself after an election timeout
...     for outcome in server.pump(now, send=print):
...         print(outcome.reason if isinstance(outcome, RequestFailed) else outcome.result)
b'5'
"""

# The package has two halves. `ReplicatedStateMachine` wraps `Raft`, and never calls the
# application. `Applier` calls the application, and never sees `Raft`. The first emits tasks and the
# second returns their results, so they can run on different threads: the machine's thread, which is
# the event loop's under `RaftDriver`, and the application's thread.
#
# A command passes through `machine.submit`, `requests.commands`, `requests.outbox`, the Raft log,
# `tasks`, `applying.applier`, `replicated.state` and `machine.finished`, and returns to
# `requests.commands` for its outcome.
#
# The parts, in a suggested reading order. Each folder's docstring lists its modules.
#
# - The interface: `application`, `outputs`, `settings`, `errors`, and the `reasons` of failures.
# - On the machine's thread:
#   - `machine`: the inputs and `poll`;
#   - `requests/`: commands and queries; `overload/`: their admission;
#   - `tasks`: the order of `Apply` and `Restore` tasks; `snapshots`: when to compact the log;
#   - `cluster/`: members, versions, digests and time;
#   - `health`: the problems and the readiness that the drivers report; `followers`: those that lag.
# - On the application's thread: `applying/`, and `extended` for two applications on one log.
# - On both: `replicated/`, the session table and the formats.
# - For a simple loop: `inline` runs both halves on one thread; `draining` and `driver` implement
#   `pump`; `memory` has `MemoryStorage`.
# - For a stopped server: `stored_log` reads its commands, versions and members.

from raft.outputs import DigestMismatch, Halted, SessionsEvicted, VersionActivated
from raft.statemachine.application import (
    AnyApplication,
    Application,
    ChunkedApplication,
    SupportsCheckpoints,
    SupportsDeadlines,
    SupportsDigest,
    SupportsIncrements,
    SupportsLevels,
    SupportsQuery,
    SupportsRestores,
    SupportsTime,
    SupportsUpgrade,
    SupportsUrgency,
    SupportsVersions,
)
from raft.statemachine.applying.applier import Applier
from raft.statemachine.cluster.initial import advance_backup
from raft.statemachine.draining import LoadableStorage
from raft.statemachine.driver import pump
from raft.statemachine.errors import ServerFailed
from raft.statemachine.extended import Extended, for_extension
from raft.statemachine.inline import InlineStateMachine
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.memory import MemoryStorage
from raft.statemachine.outputs import (
    Apply,
    FailureCode,
    Output,
    Query,
    RequestCompleted,
    RequestFailed,
    Restore,
    TakeSnapshot,
    Task,
)
from raft.statemachine.replicated.backups import check_backup
from raft.statemachine.replicated.control import Control
from raft.statemachine.settings import Settings

__all__ = [
    "AnyApplication",
    "Application",
    "Applier",
    "Apply",
    "ChunkedApplication",
    "Control",
    "DigestMismatch",
    "Extended",
    "FailureCode",
    "Halted",
    "InlineStateMachine",
    "LoadableStorage",
    "MemoryStorage",
    "Output",
    "Query",
    "ReplicatedStateMachine",
    "RequestCompleted",
    "RequestFailed",
    "Restore",
    "ServerFailed",
    "SessionsEvicted",
    "Settings",
    "SupportsCheckpoints",
    "SupportsDeadlines",
    "SupportsDigest",
    "SupportsIncrements",
    "SupportsLevels",
    "SupportsQuery",
    "SupportsRestores",
    "SupportsTime",
    "SupportsUpgrade",
    "SupportsUrgency",
    "SupportsVersions",
    "TakeSnapshot",
    "Task",
    "VersionActivated",
    "advance_backup",
    "check_backup",
    "for_extension",
    "pump",
]
