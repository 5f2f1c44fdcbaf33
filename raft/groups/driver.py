"""A minimal I/O driver that connects `Groups` to storage and to a transport."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raft.groups.draining import HostPump, Storage
from raft.groups.groups import Groups
from raft.groups.outputs import Output
from raft.statemachine.outputs import RequestCompleted, RequestFailed

__all__ = ["Storage", "pump"]


def pump(
    groups: Groups[Any],
    now: float,
    send: Callable[[str, bytes], object],
    storage: Storage,
    *,
    handle: Callable[[Output], object] | None = None,
) -> list[RequestCompleted | RequestFailed]:
    """Fire the due timers of a host's groups and process all of their outputs.

    Call `pump` after one or more calls that change `groups` or one of its state machines, and when
    the deadline from `groups.next_timeout()` is reached. The call blocks while the storage writes.
    After an exception, call it again, as for `raft.statemachine.pump`.

    Args:
        groups: The host's `Groups`.
        now: The current time.
        send: Called with the destination host and a frame, which the transport must pass to the
            destination's `Groups.receive`. Delivery may be unreliable.
        storage: The host's durable log.
        handle: Called with each output that is not a frame, a write or a request outcome. Unless
            the state machines are `InlineStateMachine`s, these include a `GroupOutput` for each
            `Task`. Without `handle`, a `ReplicaFailed` gives a `RuntimeWarning`.

    Returns:
        The `RequestCompleted` and `RequestFailed` outputs of all groups, in the order of emission.
        Identify them by their `context`, because each group numbers its own requests.

    Raises:
        raft.statemachine.ServerFailed: The storage or an unmanaged host's application has raised,
            or a call was interrupted. Restart the host.
        TypeError: A group emitted a task, and there is no `handle`.
    """
    if not hasattr(storage, "write"):
        raise TypeError(
            f"storage must have a method `write`, but {type(storage).__name__} has none"
        )
    return HostPump.of(groups).run(groups, now, send, storage, handle)
