"""A minimal I/O driver that connects a `ReplicatedStateMachine` to storage and to a transport."""

from __future__ import annotations

from collections.abc import Callable

from raft.statemachine.draining import Pump, Storage
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.outputs import Output, RequestCompleted, RequestFailed

__all__ = ["Storage", "pump"]


def pump(
    server: ReplicatedStateMachine,
    now: float,
    send: Callable[[str, bytes], object],
    storage: Storage | None,
    *,
    handle: Callable[[Output], object] | None = None,
) -> list[RequestCompleted | RequestFailed]:
    """Fire the server's due timers and process all of its outputs.

    Call `pump` after one or more calls of `receive`, `submit` or another method that changes the
    server. Also call `pump` when the deadline from `server.next_timeout()` is reached. The call
    blocks while the storage writes. A call from within `send` or `handle` returns an empty list,
    and leaves the work to the outer call.

    Exceptions from your code propagate. Call `pump` again: it either continues, and returns the
    outcomes that it has kept, or raises `ServerFailed`. That depends on the exception's source:

    - The storage, the application of an `InlineStateMachine`, or an `Apply` or `Restore` task that
      `handle` runs: every later call raises `ServerFailed`.
    - A `TakeSnapshot` task that `handle` runs: the next call repeats the task, and raises
      `ServerFailed` if it fails again.
    - Any other code in `handle`: the next call continues. It repeats an unfinished task before any
      other output, and the task still takes effect once. It does not repeat an event. At the second
      exception for one `Query`, that query fails with `FailureCode.QUERY_RAISED`.
    - `send`: the next call continues, and the message counts as lost in the network.

    `KeyboardInterrupt` and `SystemExit` can interrupt `pump` anywhere, so the next call raises
    `ServerFailed`. For a graceful stop, set a flag in a signal handler.

    An exception from the application's `query` fails only that request.

    Args:
        server: The server.
        now: The current time.
        send: Called with the destination server's ID and an encoded message, which the transport
            must pass to the destination's `receive`. Delivery may be unreliable.
        storage: The server's durable log. If None, nothing is stored, so the server must never
            restart under the same id.
        handle: Called with each output that is not a message, a `Persist` or a request outcome.
            These outputs include the events of `Raft`. Unless `server` is an `InlineStateMachine`,
            they also include each `Task` (work for the application, such as `Apply`) and each
            `SnapshotChunkRequested`.

    Returns:
        The `RequestCompleted` and `RequestFailed` outputs, in the order of emission.

    Raises:
        ServerFailed: The application or the storage has raised, or a call was interrupted, as by
            `KeyboardInterrupt`. Restart the server.
        TypeError: The server emitted a task, and there is no `handle`.
        ValueError: The server was constructed with another `storage`.
    """
    own = getattr(server, "_own_storage", None)
    if own is not None and own is not storage:
        raise ValueError("the server was given another storage: call `server.pump(now, send)`")
    return Pump.of(server).run(server, now, send, storage, handle)
