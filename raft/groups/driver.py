"""A minimal I/O driver that connects `Groups` to storage and to a transport."""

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


def pump(
    groups: _Host,
    now: float,
    send: Callable[[str, bytes], object],
    storage: Storage,
    *,
    handle: Callable[[Output], object] | None = None,
) -> list[RequestCompleted | RequestFailed]:
    """Fire the due timers of a host's groups and process all of their outputs.

    Call `pump` after one or more calls that change `groups` or one of its state machines, and when
    the deadline from `groups.next_timeout()` is reached. The call blocks while the storage writes.
    If the call raises, stop the host and restart it from its storage.

    Args:
        groups: The host's `Groups`.
        now: The current time.
        send: Called with the destination host and a frame, which the transport must pass to the
            destination's `Groups.receive`. Delivery may be unreliable.
        storage: The host's durable log.
        handle: Called with each output that is not a frame, a write or a request outcome. Unless
            the state machines are `InlineStateMachine`s, these include a `GroupOutput` for each
            `Task`.

    Returns:
        The `RequestCompleted` and `RequestFailed` outputs of all groups, in the order of emission.
        Identify them by their `context`, because each group numbers its own requests.

    Raises:
        TypeError: A group emitted a task, and there is no `handle`.
    """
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
