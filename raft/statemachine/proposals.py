"""Tracks the requests that a leader proposes once, such as those of `execute`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import takewhile
from math import inf
from typing import Any, Final

from raft.entries import Entries, LogId, LogIds
from raft.statemachine.origin import Origin
from raft.statemachine.outputs import FailureCode, Output, RequestCompleted
from raft.statemachine.reasons import Failure

_LOST: Final = Failure(FailureCode.LEADERSHIP_LOST, "another leader took over")
_TIMED_OUT: Final = Failure(FailureCode.TIMEOUT, "the request timed out")


class Proposals:
    """The pending proposals of one server.

    Attributes:
        pending: The number, context and deadline of each request, by its entry's term and index,
            in the order of the deadlines.
        due: No later than the earliest deadline; infinite if no request is pending.
    """

    def __init__(self, origin: Origin | None, emit: Callable[[Output], None]) -> None:
        self._origin = origin
        self._emit = emit
        self.pending: dict[tuple[int, int], tuple[int, Any, float]] = {}
        self.due = inf

    def add(self, entry: LogId, number: int, context: Any, deadline: float) -> None:
        self.pending[entry.term, entry.index] = (number, context, deadline)
        if deadline < self.due:  # noqa: PLR1730  # hot path
            self.due = deadline

    def handle_timeout(self, now: float) -> None:
        """Fail the requests whose deadline has passed. Their entries may still be committed."""
        pending = self.pending
        for key in list(takewhile(lambda key: pending[key][2] <= now, pending)):
            number, context, _ = pending.pop(key)
            self._emit(_TIMED_OUT.of(number, context, indeterminate=True))
        self.due = next(iter(pending.values()))[2] if pending else inf

    def on_applied(self, entries: Entries, results: Iterable[object]) -> None:
        only_term = entries.runs[0][1] if len(entries.runs) == 1 else 0
        for (index, _), result in zip(entries.commands(), results):  # noqa: B905  # fewer if halted
            if waiting := self.pending.pop((only_term or entries.term_at(index), index), None):
                origin = None if type(result) is bytes else self._origin
                outcome = result if origin is None else origin.to_client(result)
                self._emit(RequestCompleted(waiting[0], outcome, waiting[1]))
        if not self.pending:
            self.due = inf

    def on_lost(self, ids: LogIds, *, indeterminate: bool) -> None:
        for index in range(ids.first, ids.last + 1):
            if (waiting := self.pending.pop((ids.term, index), None)) is not None:
                number, context, _ = waiting
                self._emit(_LOST.of(number, context, indeterminate=indeterminate))
        if not self.pending:
            self.due = inf

    def fail_all(self, failure: Failure) -> None:
        for number, context, _ in self.pending.values():
            self._emit(failure.of(number, context, indeterminate=True))
        self.pending.clear()
        self.due = inf
