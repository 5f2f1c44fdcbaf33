"""Tracks the requests that a leader proposes once, such as those of `execute`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from raft.entries import Entries, LogIds
from raft.statemachine.origin import Origin
from raft.statemachine.outputs import FailureCode, Output, RequestCompleted
from raft.statemachine.reasons import Failure

_LOST: Final = Failure(FailureCode.LEADERSHIP_LOST, "another leader took over")


class Proposals:
    """The pending proposals of one server.

    Attributes:
        pending: The number and the context of each request, by the term and index of its entry.
    """

    def __init__(self, origin: Origin | None, emit: Callable[[Output], None]) -> None:
        self._origin = origin
        self._emit = emit
        self.pending: dict[tuple[int, int], tuple[int, Any]] = {}

    def on_applied(self, entries: Entries, results: Iterable[object]) -> None:
        only_term = entries.runs[0][1] if len(entries.runs) == 1 else 0
        for (index, _), result in zip(entries.commands(), results):  # noqa: B905  # fewer if halted
            if waiting := self.pending.pop((only_term or entries.term_at(index), index), None):
                origin = None if type(result) is bytes else self._origin
                outcome = result if origin is None else origin.to_client(result)
                self._emit(RequestCompleted(waiting[0], outcome, waiting[1]))

    def on_lost(self, ids: LogIds, *, indeterminate: bool) -> None:
        for index in range(ids.first, ids.last + 1):
            if (waiting := self.pending.pop((ids.term, index), None)) is not None:
                number, context = waiting
                self._emit(_LOST.of(number, context, indeterminate=indeterminate))

    def fail_all(self, failure: Failure) -> None:
        for number, context in self.pending.values():
            self._emit(failure.of(number, context, indeterminate=True))
        self.pending.clear()
