"""Tracks each query from its request for a read index to its result.

Source: Raft dissertation 6.4.
"""

from __future__ import annotations

from collections.abc import Callable

from raft.errors import ReadRefused
from raft.outputs import ReadFailed
from raft.raft import Raft
from raft.statemachine.outputs import FailureCode, Output, Query, RequestCompleted
from raft.statemachine.reasons import Failure, explain_timeout
from raft.statemachine.tasks import out_of_order


class Queries:
    """The pending queries of one server."""

    def __init__(self, raft: Raft, emit: Callable[[Output], None]) -> None:
        self._raft = raft
        self._emit = emit
        self._waiting: dict[int, Query] = {}  # by Raft's read number
        self._running: dict[int, Query] = {}  # by request number

    def check_room(self, limit: int) -> None:
        if len(self._waiting) + len(self._running) >= limit:
            raise ReadRefused("too many queries are pending (Settings.requests_max)")

    def add(self, query: Query, now: float, *, lease: bool) -> None:
        self._waiting[self._raft.read(now, lease=lease)] = query

    def on_read(self, read: int, failure: Failure | None) -> None:
        """Emit the task of a query whose read has ended, or fail the query."""
        if (query := self._waiting.pop(read, None)) is None:
            return  # `fail_waiting` has ended it.
        if failure:
            self._fail(query, failure)
        else:
            self._running[query.request] = query
            self._emit(query)

    def on_read_failed(self, event: ReadFailed) -> None:
        reason: str = event.reason.value
        if event.leader not in (None, self._raft.id):
            reason += ", or this server has not caught up with the leader"
        # No advice: a service may pass this reason to its clients, who do not use Raft's API.
        self.on_read(event.read, explain_timeout(self._raft, reason))

    def finished(self, query: Query, result: object, failure: Failure | None) -> None:
        if self._running.pop(query.request, None) is None:
            raise out_of_order(query)
        if failure:
            self._fail(query, failure)
        elif isinstance(result, Exception):
            reason = f"the application's query raised {result!r}"
            self._fail(query, Failure(FailureCode.QUERY_RAISED, reason))
        else:
            self._emit(RequestCompleted(query.request, result, query.context))

    def fail_waiting(self, failure: Failure) -> None:
        for read in list(self._waiting):
            self._fail(self._waiting.pop(read), failure)

    def fail_running(self, failure: Failure) -> None:
        for request in list(self._running):
            self._fail(self._running.pop(request), failure)

    def _fail(self, query: Query, failure: Failure) -> None:
        self._emit(failure.of(query.request, query.context))
