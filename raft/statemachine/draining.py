"""Passes outputs to a storage and a transport, for every form of `pump`."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, Final, Protocol, Self

from raft.callbacks import check_finished, check_not_coroutine, check_plain, check_plain_methods
from raft.codec import encode
from raft.outputs import EntriesCommitted, Persist, SendMessage, SnapshotInstalled
from raft.statemachine.errors import ServerFailed
from raft.statemachine.outputs import Query, RequestCompleted, RequestFailed, Task
from raft.stored import NOTHING_STORED, Stored

OUTCOMES: Final = (RequestCompleted, RequestFailed)

#: Seconds between the timeouts of a failed server, so that a loop that continues does not spin.
_FAILED_INTERVAL: Final = 1.0


class Server(Protocol):
    """What `pump` needs of a `ReplicatedStateMachine`, a `Raft` or `Groups`."""

    def poll(self) -> Any:
        """Return the next output."""

    def handle_timeout(self, now: float, /) -> None:
        """Fire the timers that are due."""

    def persisted(self, seq: int, now: float, /) -> None:
        """Report a durable write."""


class Storage(Protocol):
    """The durable log of a server, such as `raft.wal.WalStorage` or `shoal.disk.LogDirectory`."""

    def write(self, persists: list[Persist], /) -> object:
        """Write the `Persist`s in order; they must be durable when this returns."""


class LoadableStorage(Storage, Protocol):
    """A `Storage` from which a server also starts."""

    def load(self) -> Stored:
        """Return the stored state, including every completed write."""


def load(storage: LoadableStorage | None, stored: Stored) -> Stored:
    """Return the state from which a server starts, given these two arguments."""
    if storage is None:
        return stored
    if stored is not NOTHING_STORED:
        raise ValueError("pass `storage` or `stored`, not both")
    if not (hasattr(storage, "load") and hasattr(storage, "write")):
        raise TypeError(
            "storage must have the methods `load` and `write`, as a `LogDirectory` or a"
            f" `WalStorage` has, but {type(storage).__name__} does not"
        )
    check_plain_methods(storage, "load", "write")
    return storage.load()


class Pump:
    """What one server's calls of `pump` leave to each other.

    An exception from `send` or `handle` is raised only after the other outputs are processed, so
    one bad peer delays neither the others nor the log. Any other exception may have interrupted a
    change of state, and fails the server.

    Attributes:
        failure: The exception that has failed the server, or None.
        is_due: Whether the next call has something to return, raise or repeat.
        not_before: The earliest timeout for that call.
    """

    def __init__(self) -> None:
        self.failure: BaseException | None = None
        self.is_due = False
        self.not_before = -inf
        self._is_running = False
        self._has_requeued = False
        self._requeued_queries: list[Query] = []  # at most one per group
        self._outcomes: list[RequestCompleted | RequestFailed] = []
        # One of each type, so that a frequent exception neither accumulates nor hides a rare one.
        self._errors: dict[type, Exception] = {}

    @classmethod
    def of(cls, server: Any) -> Self:
        """Return a server's instance. A bare `Raft` or a wrapper gets one at its first call."""
        pump: Self | None = getattr(server, "pump_state", None)
        if pump is None:
            pump = cls()
            try:
                server.pump_state = pump
            except AttributeError:
                raise TypeError(
                    f"`pump` cannot keep its state in {type(server).__name__}.pump_state: add"
                    " 'pump_state' to `__slots__`"
                ) from None
        return pump

    def fail(self, error: BaseException) -> None:
        """Fail the server, unless it has already failed."""
        if self.failure is None:
            self.failure = error.error if isinstance(error, ServerFailed) else error
        self.is_due = True

    def run(
        self,
        server: Server,
        now: float,
        send: Callable[[str, bytes], object],
        storage: Any,
        handle: Callable[[Any], object] | None,
    ) -> list[RequestCompleted | RequestFailed]:
        if self.failure is not None:
            self.not_before = now + _FAILED_INTERVAL
            raise ServerFailed(self.failure, self._take_outcomes())
        check_plain(send, "send")
        check_plain(handle, "handle")
        if self._is_running:
            return []  # The outer call has unwritten entries, which must be written first.
        try:
            self._is_running = True
            server.handle_timeout(now)
            # Outcomes wait for one call at most, even if `send` raises in every call.
            must_return = bool(self._outcomes)
            self._drain(server, now, send, storage, handle)
            self._is_running = False
            if must_return or not self._errors:
                self.is_due = bool(self._errors)
                return self._take_outcomes()
            deferred = self._errors.pop(next(iter(self._errors)))
            self.is_due = bool(self._errors or self._outcomes or self._has_requeued)
        except BaseException as error:
            self._is_running = False
            if not isinstance(error, Exception):  # An invalid `now` has changed nothing.
                self.fail(error)
            elif isinstance(error, ServerFailed):
                error.outcomes += self._take_outcomes()
            raise
        raise deferred

    def _take_outcomes(self) -> list[RequestCompleted | RequestFailed]:
        outcomes, self._outcomes = self._outcomes, []
        return outcomes

    def _drain(
        self,
        server: Server,
        now: float,
        send: Callable[[str, bytes], object],
        storage: Any,
        handle: Callable[[Any], object] | None,
    ) -> None:
        self._has_requeued = False
        try:
            while not self._has_requeued and (persists := self._poll(server, send, handle)):
                if storage is not None:
                    check_finished(storage.write(persists), "storage.write")
                server.persisted(persists[-1].seq, now)
        except Exception as error:
            self.fail(error)
            raise

    def _poll(
        self,
        server: Server,
        send: Callable[[str, bytes], object],
        handle: Callable[[Any], object] | None,
    ) -> list[Any]:
        """Process outputs until none is left or a task is requeued; return the writes."""
        persists = []
        while (output := server.poll()) is not None:
            if isinstance(output, SendMessage):
                self._send(send, output.to, encode(output.message))
            elif isinstance(output, Persist):
                persists.append(output)
            elif isinstance(output, OUTCOMES):
                self._outcomes.append(output)
            elif not self._handle(handle, output, server, output):
                break
        return persists

    def _send(self, send: Callable[[str, bytes], object], to: str, data: bytes) -> None:
        try:
            check_not_coroutine(send(to, data), "send")
        except Exception as error:  # noqa: BLE001  # Raft recovers from a lost message.
            self._errors.setdefault(type(error), error)

    def _handle(
        self, handle: Callable[[Any], object] | None, output: object, machine: Any, inner: object
    ) -> bool:
        """Pass on `output`, which is or wraps `inner`; return whether polling may continue."""
        is_last_attempt = bool(self._requeued_queries) and self._take_requeued(inner)
        try:
            if handle is not None:
                check_not_coroutine(handle(output), "handle")
            elif isinstance(inner, Task):
                raise TypeError(  # noqa: TRY301
                    "the state machine returned a Task, but `handle` is None: pass `handle` to "
                    "run the tasks, or use an InlineStateMachine"
                )
        except Exception as error:
            if not hasattr(machine, "requeue_task"):
                # Without an `Applier`, nothing records how much `handle` has applied.
                if isinstance(inner, Task | EntriesCommitted | SnapshotInstalled):
                    raise
            elif isinstance(inner, Task):
                if isinstance(error, ServerFailed):
                    raise
                if is_last_attempt:  # Unlike the other tasks, a query can fail alone.
                    machine.finished(inner, error, machine.now)
                else:
                    self._requeue(machine, inner)
            self._errors.setdefault(type(error), error)
        return not self._has_requeued

    def _requeue(self, machine: Any, task: Task) -> None:
        self._has_requeued = machine.requeue_task(task, machine.now)
        if self._has_requeued and isinstance(task, Query):
            self._requeued_queries.append(task)

    def _take_requeued(self, output: object) -> bool:
        """Return whether `output` is a requeued query. Those of two groups can be equal."""
        before = self._requeued_queries
        self._requeued_queries = [each for each in before if each is not output]
        return len(self._requeued_queries) < len(before)
