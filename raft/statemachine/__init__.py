"""A replicated state machine on top of `Raft`: the recommended way to build a service.

The user supplies a transport that carries bytes, storage for the log, and an application that has
the methods `apply`, `snapshot` and `restore`. This package restores the state at startup, takes
snapshots and compacts the log. The package forwards commands to the leader, deduplicates retried
commands, and matches results to requests. The package also serves linearizable queries, and adds,
promotes and removes servers. See `raft/README.md` for the manual.

>>> from random import Random
>>> from raft.statemachine import InlineStateMachine, pump
>>> class Total:
...     value = 0
...     def apply(self, index, command):
...         self.value += int(command)
...         return self.snapshot()
...     def snapshot(self):
...         return b"%d" % self.value
...     def restore(self, data):
...         self.value = int(data)
>>> server = InlineStateMachine(Total(), "n1", rng=Random(), now=0.0, initial=["n1"])
>>> request = server.submit(b"5", 0.0)
>>> for now in (0.0, 2.0):  # the server elects itself after an election timeout
...     pump(server, now, send=print, storage=None)
[]
[RequestCompleted(request=1, result=b'5', context=None)]
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft.outputs import DigestMismatch, Halted, VersionActivated
from raft.statemachine.control import Control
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
        SupportsVersions,
    )
    from raft.statemachine.applier import Applier
    from raft.statemachine.driver import pump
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
    "FailureCode",
    "Halted",
    "InlineStateMachine",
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
    "SupportsVersions",
    "TakeSnapshot",
    "Task",
    "VersionActivated",
    "pump",
]


def _load(name: str) -> object:
    """Load on first use what a program with its own replica and driver does not need."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raft.statemachine import application, driver, inline, memory  # noqa: PLC0415

    return (vars(application) | vars(driver) | vars(inline) | vars(memory))[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
