"""The protocols that a user's application implements."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

# Type checkers read `*args: Any, **kwargs: Any` as "any further parameters, or none".


class Application(Protocol):
    """The user's application, which holds the replicated state.

    The same commands must produce the same state and the same results on every server. An exception
    from `apply` stops every server, so report a bad command in the result.

    The server passes two more arguments by name, for which `*args, **kwargs` stands in these
    protocols. `now` is described in `SupportsTime`. `version` is the version in force; see
    `SupportsVersions`. With `supported_versions`, every method that has this parameter receives it.
    Otherwise, only a method that requires it does. `apply` may also take the version as its third
    positional argument.

    The optional members are those of `SupportsQuery`, `SupportsDigest`, `SupportsVersions`,
    `SupportsUpgrade`, `SupportsTime`, `SupportsDeadlines`, `SupportsRestores`, `SupportsUrgency`,
    `SupportsCheckpoints` and `SupportsIncrements`. The server finds them by name. Inherit from a
    protocol to have a type checker verify them.

    >>> class Total(Application, SupportsQuery):
    ...     def __init__(self) -> None:
    ...         self.value = 0
    ...     def apply(self, index: int, command: bytes) -> bytes:
    ...         if not command.isdigit() or len(command) > 9:
    ...             return b"bad command"
    ...         self.value += int(command)
    ...         return self.snapshot()
    ...     def query(self, query: bytes) -> int:
    ...         return self.value
    ...     def snapshot(self) -> bytes:
    ...         return b"%d" % self.value
    ...     def restore(self, data: bytes) -> None:
    ...         self.value = int(data)
    """

    def apply(self, index: int, command: bytes, /, *args: Any, **kwargs: Any) -> bytes | None:
        """Execute a command and return its result of at most 64 MiB. None means `b""`."""

    def snapshot(self, *args: Any, **kwargs: Any) -> bytes:
        """Return the application's whole state, serialized as bytes.

        Later releases must read it. Do not pickle Shoal's objects, which open only in the same
        release: for a `kvstore.Store`, use `kvstore.SnapshotWriter`.
        """

    def restore(self, data: bytes, /, *args: Any, **kwargs: Any) -> None:
        """Replace the whole state with a snapshot that `snapshot` returned."""


class ChunkedApplication(Protocol):
    """An `Application` that produces and restores its snapshots in chunks.

    A state that is larger than memory also needs a `raft.wal.StreamingStorage`; otherwise the
    chunks are joined in memory. Given both kinds of snapshot method, the server uses these.

    If `snapshot_chunks` takes an immutable view of the state before it yields its first chunk, set
    `concurrent_snapshots = True` in the class that defines it. `shoal.drivers.RaftDriver` then runs
    commands and reads between the chunks. A subclass that overrides the method must set it again.
    """

    def apply(self, index: int, command: bytes, /, *args: Any, **kwargs: Any) -> bytes | None:
        """Execute a command and return its result of at most 64 MiB. None means `b""`."""

    def snapshot_chunks(self, *args: Any, **kwargs: Any) -> Iterable[bytes]:
        """Yield the application's whole state, serialized as chunks of bytes."""

    def restore_chunks(self, chunks: Iterator[bytes], /, *args: Any, **kwargs: Any) -> None:
        """Replace the whole state with a snapshot that `snapshot_chunks` yielded.

        The data may be split differently. If the snapshot's file is damaged, `chunks` raises an
        exception before it yields its last chunk.
        """


class SupportsQuery(Protocol):
    """An application that answers `ReplicatedStateMachine.query`."""

    def query(self, query: bytes, /, *args: Any, **kwargs: Any) -> Any:
        """Evaluate a query without changing the state. An exception fails only this query."""


class SupportsDigest(Protocol):
    """An application whose replicas are compared periodically.

    A server whose digest differs from the majority's fails all requests; see `DigestMismatch`.
    """

    def state_digest(self, *args: Any, **kwargs: Any) -> bytes:
        """Return equal bytes for equal states, in each release that supports the active version."""


class SupportsVersions(Protocol):
    """An application whose results, snapshot format or digest change in a rolling upgrade.

    A cluster starts at version 1, and activates a higher one once every member supports it. `apply`
    must have a parameter `version`, and behave as that version did. A snapshot must have the format
    of its `version`, because servers that support no later one restore it.

    Attributes:
        supported_versions: The lowest and the highest version that this code implements.
    """

    supported_versions: tuple[int, int]


class SupportsUpgrade(Protocol):
    """An application that migrates its state when a version is activated.

    A new cluster also calls `upgrade` for each version above 1, up to the one that it activates.
    The same holds for the `from_version` of an `Extended`.
    """

    supported_versions: tuple[int, int]

    def upgrade(self, version: int) -> None:
        """Migrate the state to `version`. This is called once for each version, in order."""


class SupportsTime(Protocol):
    """An application that uses the cluster's time, in seconds.

    `apply` must have a parameter `now`. `restore` and `restore_chunks` may have one, which receives
    the time at the snapshot.

    The server raises `TypeError` for an application without `time_from_version` that has
    `next_deadline` and `expire`, or an optional `now` in `apply`. A server whose
    `time_from_version` contradicts the log halts.

    A restored backup continues from its time. A cluster whose `initial_state` is a snapshot starts
    at 0.

    Attributes:
        time_from_version: The version whose activation starts the time at 0; until then, `now` is
            0. A new cluster may use 1, but an existing one needs a new version. None declares that
            the application needs no time, although it has `expire` or an optional `now`.
    """

    time_from_version: int


class SupportsDeadlines(Protocol):
    """An application with timeouts, such as leases."""

    time_from_version: int

    def next_deadline(self, *args: Any, **kwargs: Any) -> float | None:
        """Return when `expire` is due, or None. It must depend only on the replicated state."""

    def expire(self, index: int, now: float, /, *args: Any, **kwargs: Any) -> None:
        """Handle the timeouts that are due at `now`.

        Every server calls this at a log entry of its own, repeatedly until the deadline moves.
        The call is never early, but commands can run between the deadline and that entry. Calls are
        at least 10 ms apart under one leader.
        """


class SupportsRestores(Protocol):
    """An application that must know when its cluster has started from an `Applier.backup`."""

    def backup_restored(self, index: int, /, *args: Any, **kwargs: Any) -> None:
        """Revoke what clients may have changed since the backup, such as leases.

        Every server calls this at a log entry of its own, after the backup's commands and before
        any new command. It may have a parameter `now`. A server that lacks the method halts there.
        """


class SupportsUrgency(Protocol):
    """An application with small commands that must not wait under overload, such as renewals.

    An urgent command passes the commands that wait for admission at its server. It does not pass
    those in the log. A command over 1 KiB is never urgent, and urgent commands may take up to half
    of the application's time. The excess waits like any other command.

    Attributes:
        urgent_prefixes: A command is urgent if it starts with one of these. It is read at startup.
    """

    urgent_prefixes: tuple[bytes, ...]


class SupportsLevels(Protocol):
    """A `kvstore.Replica`, or a class that wraps one and forwards these names, as `Extended` does.

    The store's feature level is activated like a version, under the name "kvstore". It does not
    affect the application's own versions.

    Attributes:
        feature_level_max: The highest level that this release supports. It is read at startup.
    """

    feature_level_max: int

    @property
    def feature_level(self) -> int:
        """The level in force, for the server's status."""

    @property
    def feature_level_wanted(self) -> int | None:
        """The level to activate, or 0. With None, only a new cluster activates the highest."""

    def raise_feature_level(self, level: int, /) -> None:
        """Switch to the rules of `level`. Every server calls this at the same log entry."""


class SupportsEntryTime(Protocol):
    """A `kvstore.Replica`, as the base of an `Extended`. This protocol is not public."""

    def _during_entry(self, index: int, now: float, /) -> AbstractContextManager[object]:
        """Return the block in which the extension runs. The extension may pass another time."""


class SupportsAudit(Protocol):
    """A `kvstore.Replica`, for a driver that reports its changes. This protocol is not public."""

    def _open_audit(self) -> deque[Any]:
        """Return a queue to which `apply` adds each later change of a token or a quota.

        The caller must keep emptying it, on any one thread. A restored snapshot adds nothing.
        """


class SupportsCheckpoints(Protocol):
    """An application that stores its own state durably.

    A checkpoint is an opaque value with the applied index and the client sessions. One that does
    not belong to the log raises `raft.StoredInvalid` at startup.
    """

    def save_checkpoint(self, checkpoint: bytes, /, *args: Any, **kwargs: Any) -> None:
        """Commit `checkpoint` in one transaction with all changes since the previous one."""

    def load_checkpoint(self) -> bytes | None:
        """Return the last committed checkpoint, or None."""


class SupportsIncrements(Protocol):
    """A durable application whose cost per commit does not depend on the number of idle clients.

    It also implements `SupportsCheckpoints`. `load_checkpoint` must return the last value of
    `save_checkpoint`, concatenated with the later increments in order.
    """

    def append_checkpoint(self, increment: bytes, /, *args: Any, **kwargs: Any) -> None:
        """Commit `increment` like a checkpoint. This replaces most calls of `save_checkpoint`."""


AnyApplication: TypeAlias = Application | ChunkedApplication
"""An `Application` or a `ChunkedApplication`."""

if TYPE_CHECKING:  # With the default, a bare `InlineStateMachine` is a complete annotation.
    from typing_extensions import TypeVar

    A_co = TypeVar("A_co", bound=AnyApplication, covariant=True, default=Any)
else:
    from typing import TypeVar

    A_co = TypeVar("A_co", bound=AnyApplication, covariant=True)
