"""Passes outputs to a storage and a transport, for both forms of `pump`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from raft.groups.outputs import GroupOutput, Output, SendFrame
from raft.outputs import PersistGroups
from raft.statemachine.outputs import RequestCompleted, RequestFailed, Task


class _Host(Protocol):
    """What `pump` needs of `Groups`."""

    def poll(self) -> Output | None:
        """Return the next output."""

    def handle_timeout(self, now: float, /) -> None:
        """Fire the timers that are due."""

    def persisted(self, seq: int, now: float, /) -> None:
        """Report a durable write."""


class Storage(Protocol):
    """The durable log of a host, such as `raft.wal.GroupStorage`."""

    def write(self, persists: list[PersistGroups], /) -> object:
        """Write the batches in order; they must be durable when this returns."""


def drain(
    groups: _Host,
    now: float,
    send: Callable[[str, bytes], object],
    storage: Storage,
    handle: Callable[[Output], object] | None,
) -> list[RequestCompleted | RequestFailed]:
    outcomes: list[RequestCompleted | RequestFailed] = []
    groups.handle_timeout(now)
    while True:
        persists: list[PersistGroups] = []
        while (output := groups.poll()) is not None:
            inner = output.output if isinstance(output, GroupOutput) else None
            if isinstance(output, SendFrame):
                send(output.to, output.data)
            elif isinstance(output, PersistGroups):
                persists.append(output)
            elif isinstance(inner, (RequestCompleted, RequestFailed)):
                outcomes.append(inner)
            elif handle is not None:
                handle(output)
            elif isinstance(inner, Task):
                raise TypeError(
                    "a group returned a Task, but `handle` is None: pass `handle` to run the "
                    "tasks, or use an InlineStateMachine"
                )
        if not persists:
            return outcomes
        storage.write(persists)
        groups.persisted(persists[-1].seq, now)
