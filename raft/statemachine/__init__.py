"""A replicated state machine on top of `Raft`: the recommended way to build a service.

The user supplies a transport that carries bytes, storage for the log, and an application that has
the methods `apply`, `snapshot` and `restore`. This package restores the state at startup, takes
snapshots and compacts the log. The package forwards commands to the leader, deduplicates retried
commands, and matches results to requests. The package also serves linearizable queries, and adds,
promotes and removes servers. See `raft/README.md` for the manual.

>>> from random import Random
>>> from raft.statemachine import InlineStateMachine, MemoryStorage, RequestFailed
>>> class Total:
...     value = 0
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
# second returns their results, so they can run on different threads.
#
# A command passes through `machine.submit`, `commands`, `outbox`, the Raft log, `tasks`,
# `applier.run`, `state` and `machine.finished`, and returns to `commands` for its outcome.
#
# The modules, in a suggested reading order. Numbers are sections of Ongaro's dissertation.
#
# - `application`, `outputs`, `settings`: the interface; `reasons`: why requests fail.
# - `machine`: the inputs and `poll`, and the construction of the objects that track requests.
# - `commands`: `submit`, in the server's own client session (6.3); `outbox`: forwarding and
#   retries (6.2); `proposals`: `execute` and `hold_versions`; `queries`: `query` (6.4).
# - `admission`: the window of commands and reads; `waiting`: their queue, and load shedding;
#   `urgency`: the window of urgent commands; `lag_notices`: backpressure from a server that is
#   behind.
# - `tasks`: the order of `Apply` and `Restore` tasks, and their backlog.
# - `state`: the formats of entries and snapshots, and the session table; `applier`: runs the tasks;
#   `caller`: calls the application; `calls`: the arguments of its methods; `checkpoints`: durable
#   applications.
# - `runs`: finds the commands that share their bookkeeping.
# - `chunks`: chunked and concurrent snapshots; `extended`: two applications on one log.
# - `inline`: both halves on one thread; `draining`, `driver`: `pump`; `memory`: `MemoryStorage`.
# - `snapshots`: when to compact the log (5.1); `membership`: adding and removing servers (4.2.1).
# - `control`: the replicated record of versions and digests; `monitor`: the entries that change it.
# - `clock`: the cluster's time at a replica; `timekeeper`: the leader's timestamps and deadlines.
# - `initial`: a cluster's first configuration and snapshot; `preloaded`: data that the applications
#   hold at bootstrap; `backups`, `tail`: a backup, and the unapplied entries that it includes.
# - `origin`: tells apart clusters with the same ID; `inbox`: rejects the other cluster's messages.

from __future__ import annotations

from typing import TYPE_CHECKING

from raft.outputs import DigestMismatch, Halted, VersionActivated
from raft.statemachine.control import Control
from raft.statemachine.draining import LoadableStorage
from raft.statemachine.initial import advance_backup
from raft.statemachine.machine import ReplicatedStateMachine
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
from raft.statemachine.settings import Settings

if TYPE_CHECKING:
    from raft.statemachine.application import (
        AnyApplication,
        Application,
        ChunkedApplication,
        SupportsCheckpoints,
        SupportsDeadlines,
        SupportsDigest,
        SupportsIncrements,
        SupportsQuery,
        SupportsRestores,
        SupportsTime,
        SupportsUpgrade,
        SupportsUrgency,
        SupportsVersions,
    )
    from raft.statemachine.applier import Applier
    from raft.statemachine.driver import pump
    from raft.statemachine.extended import Extended, for_extension
    from raft.statemachine.inline import InlineStateMachine
    from raft.statemachine.memory import MemoryStorage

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
    "Settings",
    "SupportsCheckpoints",
    "SupportsDeadlines",
    "SupportsDigest",
    "SupportsIncrements",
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
    "for_extension",
    "pump",
]


def _load(name: str) -> object:
    """Load on first use what a program with its own replica and driver does not need."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raft.statemachine import application, driver, extended, inline, memory  # noqa: PLC0415

    return (vars(application) | vars(driver) | vars(extended) | vars(inline) | vars(memory))[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
