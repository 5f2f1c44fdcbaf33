"""The outputs that `ReplicatedStateMachine` emits in addition to the outputs of `Raft`.

`Apply`, `Query`, `TakeSnapshot` and `Restore` are tasks: work that the application must do. The
calling code (the driver) runs the tasks in order, on any thread, and passes each task's result to
`ReplicatedStateMachine.finished`. `RequestCompleted` and `RequestFailed` report the outcomes of
requests. For speed, `Apply`, `Query` and `RequestCompleted` are not frozen; treat them as
immutable.
"""

from __future__ import annotations

from collections.abc import Hashable
from enum import Enum, StrEnum
from typing import Any, Final, TypeAlias

from attrs import define, field, frozen

from raft.entries import Entries
from raft.outputs import Output as RaftOutput
from raft.statemachine.replicated.tail import LogTail
from raft.stored import Snapshot, Stored


class _Placeholder(Enum):
    DROPPED = "dropped"


#: Replaces a result that no request awaits. It is not `bytes`, so it cannot pass for a result.
DROPPED: Final = _Placeholder.DROPPED


@define
class Apply:
    """A task that tells the application to apply committed entries.

    The application must report one result for each command in `entries`.

    Attributes:
        entries: The entries to apply. They begin directly after the last index of the previous
            `Apply` or `Restore` task.
        stored: In a server's first task, the log that it started from, for `Applier.check`.
        tail: In that task, the entries that are not applied, for `Applier.backup`.
        server: In that task, the server's ID.
        awaited: The keys of this server's requests in flight. Beyond 4 MiB, the task returns only
            their results, and a placeholder for each other. With None, it returns all.
    """

    entries: Entries
    stored: Stored | None = field(default=None, eq=False, repr=False, kw_only=True)
    tail: LogTail | None = field(default=None, eq=False, repr=False, kw_only=True)
    server: str = field(default="", eq=False, repr=False, kw_only=True)
    awaited: frozenset[Hashable] | None = field(default=None, eq=False, repr=False, kw_only=True)


@define
class Query:
    """An output that instructs the application to evaluate a linearizable query.

    Pass the query's result to `ReplicatedStateMachine.finished`. The request then completes with
    that result, or fails if the result is an exception.

    Attributes:
        request: The request number that `ReplicatedStateMachine.query` returned.
        query: The query to pass to the application's `query` method.
        context: The `context` argument that the caller passed with the request.
    """

    request: int
    query: bytes
    context: Any = None


@frozen
class TakeSnapshot:
    """Serialize the application's state.

    The task's result is the serialized state, or None to skip this snapshot. For a streamed
    snapshot, the result is the `SnapshotFile` that holds the state.

    The state must be captured before the next task runs. Serialization may then continue in the
    background: you may report later tasks as `finished` before this task. In contrast, `Apply` and
    `Restore` tasks must be reported as `finished` in order.

    Attributes:
        index: The last log index that the snapshot must cover. Normally, the preceding tasks have
            brought the application's state to exactly this index. An application that persists its
            own state may already be past this index. `Applier.run` then skips the snapshot.
    """

    index: int


@frozen
class Restore:
    """A task that tells the application to replace its state with a snapshot.

    Pass the result of `Applier.run`, usually None, to `ReplicatedStateMachine.finished`.

    The snapshot was either loaded from disk at startup or received from the leader.

    Attributes:
        snapshot: The snapshot.
        stored: As in `Apply`.
        tail: As in `Apply`.
        server: As in `Apply`.
    """

    snapshot: Snapshot
    stored: Stored | None = field(default=None, eq=False, repr=False, kw_only=True)
    tail: LogTail | None = field(default=None, eq=False, repr=False, kw_only=True)
    server: str = field(default="", eq=False, repr=False, kw_only=True)


@define
class RequestCompleted:
    """A request succeeded.

    Attributes:
        request: The request number that `submit`, `query` or another request method returned.
        result: The application's result for a command or a query; None for a membership change. For
            a request made with `ReplicatedStateMachine.execute`, the result may instead be a
            `raft.sessions.Outcome`, such as `SessionRegistered` or `SessionExpired`; see
            `Applier.apply`.
        context: The `context` argument that the caller passed with the request.
    """

    request: int
    result: Any
    context: Any = None


class FailureCode(StrEnum):
    """Why a request failed. The values are stable, but a later release may add members.

    Only `RequestFailed.indeterminate` tells whether the request may have taken effect.

    Attributes:
        TIMEOUT: The request's deadline passed, usually because no quorum is reachable.
        LEADERSHIP_LOST: Another leader took over before this leader committed the request.
        SESSION_EXPIRED: The command's session expired, or refused it, before its result was known.
        REMOVED: This server was removed from the cluster.
        WITNESS: This server is a witness, which has no application state.
        HALTED: This server cannot apply the log; see `Halted`.
        DIVERGED: This server's state differs from the majority's; see `DigestMismatch`.
        STOPPED: This server was stopped with `abandon`, or this host's replica is not running.
        QUERY_RAISED: The application's `query` raised an exception.
        SNAPSHOT_SKIPPED: The application did not take the requested snapshot.
        CHANGE_REFUSED: A membership change, or the creation or drop of a group, was refused or
            rolled back.
        GROUP_DROPPED: This generation of the group was dropped, or is being replaced.
        NOT_LEADER: Only the leader accepts the request. A driver reports `NotLeader` with this
            code.
        TOO_LARGE: The command exceeds `Config.payload_size_max`; a driver's code for
            `Drop.TOO_LARGE`.
        BUSY: The server is overloaded, and the request had no effect. Retry after a pause.
        CANCELLED: The request was dropped by `ReplicatedStateMachine.cancel`.
        VERSION_INACTIVE: A driver did not send a request for an extension, whose `from_version` is
            not yet active.
        UNKNOWN: The default of `RequestFailed.code`, which no server emits.
    """

    TIMEOUT = "timeout"
    LEADERSHIP_LOST = "leadership_lost"
    SESSION_EXPIRED = "session_expired"
    REMOVED = "removed"
    WITNESS = "witness"
    HALTED = "halted"
    DIVERGED = "diverged"
    STOPPED = "stopped"
    QUERY_RAISED = "query_raised"
    SNAPSHOT_SKIPPED = "snapshot_skipped"
    CHANGE_REFUSED = "change_refused"
    GROUP_DROPPED = "group_dropped"
    NOT_LEADER = "not_leader"
    TOO_LARGE = "too_large"
    BUSY = "busy"
    CANCELLED = "cancelled"
    VERSION_INACTIVE = "version_inactive"
    UNKNOWN = "unknown"


@frozen
class RequestFailed:
    """A request ended without a result.

    Attributes:
        request: The request number that `submit`, `query` or another request method returned.
        reason: A description of the failure.
        indeterminate: Whether the request may have taken effect, or may still take effect. If
            false, the request has no effect and can safely be repeated.
        context: The `context` argument that the caller passed with the request.
        code: The cause, for a program to test. `==` and `repr` ignore it.
    """

    request: int
    reason: str
    indeterminate: bool
    context: Any = None
    code: FailureCode = field(default=FailureCode.UNKNOWN, eq=False, repr=False, kw_only=True)


Task: TypeAlias = Apply | Query | TakeSnapshot | Restore
"""An output that requests work from the application, such as applying a command.

Use `isinstance(output, Task)` to recognize a task.
"""

Output: TypeAlias = RaftOutput | Task | RequestCompleted | RequestFailed
