"""Tracks each query from its request for a read index to its result.

Source: Raft dissertation 6.4.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from attrs import define

from raft.errors import ReadRefused
from raft.outputs import ReadFailed
from raft.raft import Raft
from raft.statemachine.outputs import FailureCode, Output, Query, RequestCompleted
from raft.statemachine.overload.admission import BUSY, CANCELLED, ReadWindow
from raft.statemachine.overload.lag_notices import LagNotices
from raft.statemachine.overload.waiting import WaitQueue
from raft.statemachine.reasons import Failure, explain_timeout
from raft.statemachine.tasks import out_of_order


@define(eq=False)
class _Pending:
    task: Query
    read: int
    since: float
    admitted_at: float
    has_task: bool


class Queries:
    """The pending queries of one server.

    Attributes:
        worked_at: When the application last finished a task.
    """

    def __init__(
        self, raft: Raft, emit: Callable[[Output], None], timeout: float, notices: LagNotices
    ) -> None:
        self._raft = raft
        self._notices = notices
        self._emit = emit
        self._unconfirmed: dict[int, _Pending] = {}  # by Raft's read number
        self._queue: WaitQueue[_Pending] = WaitQueue(timeout)
        self._window = ReadWindow(self._queue)
        # By request number: the queries that are unconfirmed or queued, and the emitted tasks.
        self._waiting: dict[int, _Pending] = {}
        self._running: dict[int, _Pending] = {}
        self.worked_at = -inf

    def check_room(self, limit: int) -> None:
        if len(self._waiting) + len(self._running) >= limit:
            raise ReadRefused("too many queries are pending (Settings.requests_max)")

    def add(self, query: Query, now: float, *, lease: bool = False, has_task: bool = True) -> None:
        read = self._raft.read(now, lease=lease)
        pending = _Pending(query, read, now, now, has_task)
        self._unconfirmed[read] = self._waiting[query.request] = pending
        if self._queue.length:
            self._refuse(self._queue.shed(now), BUSY)

    def cancel(self, request: int, now: float) -> None:
        if (pending := self._waiting.get(request)) is not None:
            self._queue.on_loss(pending, now)
            if self._unconfirmed.pop(pending.read, None) is None:
                self._queue.remove(pending)
            self._refuse([pending], CANCELLED)

    def on_read(self, read: int, failure: Failure | None, now: float) -> None:
        """Emit or queue the task of a query whose read has ended, or fail the query."""
        if (pending := self._unconfirmed.pop(read, None)) is None:
            return  # `cancel` or `fail_waiting` has ended it.
        if failure:
            self._refuse([pending], failure)
        elif not pending.has_task:
            del self._waiting[pending.task.request]
            self._emit(RequestCompleted(pending.task.request, None, pending.task.context))
        elif len(self._running) < self._window.size:
            self._start(pending, now)
        else:
            self._queue.add(pending)

    def _start(self, pending: _Pending, now: float) -> None:
        task, pending.admitted_at = pending.task, now
        self._running[task.request] = self._waiting.pop(task.request)
        self._emit(task)

    def on_read_failed(self, event: ReadFailed, now: float) -> None:
        reason: str = event.reason.value
        if event.leader not in (None, self._raft.id):
            reason += ", or this server has not caught up with the leader"
        # No advice: a service may pass this reason to its clients, who do not use Raft's API.
        self.on_read(event.read, explain_timeout(self._raft, reason), now)

    def is_running(self, query: Query) -> bool:
        return query.request in self._running

    def finished(self, query: Query, result: object, failure: Failure | None, now: float) -> None:
        if (pending := self._running.pop(query.request, None)) is None:
            raise out_of_order(query)
        if failure:
            self._fail(query, failure)
        elif isinstance(result, Exception):
            reason = f"the application's query raised {result!r}"
            self._fail(query, Failure(FailureCode.QUERY_RAISED, reason))
        else:
            self._emit(RequestCompleted(query.request, result, query.context))
        seconds = now - max(self.worked_at, pending.admitted_at)
        self._notices.read_time += seconds
        if self._running or self._queue.length:
            self._window.on_completed(1, seconds, now - pending.admitted_at, now)
            self._admit(now)

    def _admit(self, now: float) -> None:
        queue = self._queue
        self._refuse(queue.expire(now), BUSY)
        while queue.length and len(self._running) < self._window.size:
            self._start(queue.pop(now), now)

    def fail_waiting(self, failure: Failure) -> None:
        self._unconfirmed.clear()
        self._queue.clear()
        self._refuse(list(self._waiting.values()), failure)

    def fail_running(self, failure: Failure) -> None:
        for request in list(self._running):
            self._fail(self._running.pop(request).task, failure)

    def _refuse(self, queries: list[_Pending], failure: Failure) -> None:
        for pending in queries:
            del self._waiting[pending.task.request]
            self._fail(pending.task, failure)

    def _fail(self, query: Query, failure: Failure) -> None:
        self._emit(failure.of(query.request, query.context))
