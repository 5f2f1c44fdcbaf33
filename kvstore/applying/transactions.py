"""Transactions, which evaluate conditions to choose a branch, and apply that branch atomically.

The branches of a transaction and of all its nested transactions are chosen first, against the state
before the transaction (as in etcd). Each operation then sees the effects of earlier operations.
The result reports each failed operation's error and position in the transaction. If the outermost
transaction sets `stop_at_first`, execution stops at the first failed operation.

Source: etcd server/etcdserver/txn/txn.go; Consul agent/consul/state/txn.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias, cast

from kvstore import commands
from kvstore.applying import checks, operations, reading
from kvstore.applying.answers import answer_size
from kvstore.applying.draft import Draft, Writer
from kvstore.applying.fields import selection, switch_fault
from kvstore.commands import Check, Keys, Range, Txn
from kvstore.config import INTEGER_MAX
from kvstore.refusals import (
    CheckFailed,
    Malformed,
    Refusal,
    TooDeep,
    TooManyOperations,
    TxnError,
    TxnFailed,
    Unsupported,
)
from kvstore.results import AnswerTooLarge, Ok, Result, Success, TxnOk
from kvstore.state.state import State

Path: TypeAlias = tuple[str | int, ...]
# A transaction whose branch has been chosen. A plan is the branch's name ("then" or "otherwise")
# and its operations, with each nested transaction replaced by its own plan.
_Plan: TypeAlias = tuple[str, Sequence[Any]]

OPERATIONS: Final[Mapping[type, Callable[[Writer, Any], Result]]] = {
    commands.Put: operations.put,
    commands.Create: operations.create,
    commands.Delete: operations.delete,
    commands.DeleteRange: operations.delete_range,
    commands.Touch: operations.touch,
    commands.Lock: operations.lock,
    commands.Unlock: operations.unlock,
    commands.Check: checks.check,
    commands.Get: reading.get,
    commands.Range: reading.range_,
    commands.Count: reading.count,
    commands.Keys: reading.keys,
}
"""Maps each operation type, except `Txn`, to the function that runs the operation."""

READS: Final = (Check, commands.Get, commands.Range, commands.Count, commands.Keys)
"""Operations that change nothing."""

_ON_ONE_KEY: Final = (
    commands.Put,
    commands.Delete,
    commands.Lock,
    commands.Unlock,
    commands.Get,
    Check,
)
_NOT_COLLECTED: Final = Ok()
_NO_CHECK: Final = Malformed("when", "takes checks only")

MAY_CHANGE: Final = Malformed(
    "command", "can write, but `query` only reads: pass it to `submit`, or to `Store.apply`"
)
"""The refusal that `Store.query`, which is read-only, returns for a command that may write."""


def transact(state: State, command: Txn) -> TxnOk | AnswerTooLarge | Refusal:
    if _room_left(command, state.config.operations_max, state.config.depth_max) < 0:
        return _shape_fault(state, command)
    return _run(state, command)


def query(state: State, command: Txn) -> TxnOk | AnswerTooLarge | Refusal:
    """Run a read-only transaction; return a refusal if any branch contains a write."""
    if _room_left(command, state.config.operations_max, state.config.depth_max) < 0:
        return _shape_fault(state, command)
    return _run(state, command) if _is_read_only(command) else MAY_CHANGE


def _run(state: State, command: Txn) -> TxnOk | AnswerTooLarge | Refusal:
    run = _Run(state, command.stop_at_first)
    branch, planned = run.plan(command, ())
    if run.errors:
        return TxnFailed(tuple(run.errors))
    result = run.execute(branch, planned, ())
    if run.errors:
        run.draft.roll_back()
    elif (refusal := run.draft.commit()) is None:
        return result if run.room >= 0 else AnswerTooLarge(cast("int", state.answer_max))
    else:
        run.errors.append(TxnError((), refusal))
    return TxnFailed(tuple(run.errors))


def _is_read_only(command: Txn) -> bool:
    operations = (*command.then, *command.otherwise)
    return all(_is_read_only(one) if type(one) is Txn else type(one) in READS for one in operations)


class _Run:
    """The state of one running transaction.

    Attributes:
        draft: The transaction's uncommitted writes, which can still be rolled back.
        room: The number of bytes by which the result can still grow before it exceeds the size
            limit (`answer_max`). If `room` becomes negative, a successful result is replaced by
            `AnswerTooLarge`.
    """

    __slots__ = ("_stop_at_first", "draft", "errors", "room")

    def __init__(self, state: State, stop_at_first: bool) -> None:
        self._stop_at_first = stop_at_first
        self.draft = Draft(state)
        self.errors: list[TxnError] = []
        self.room = INTEGER_MAX if state.answer_max is None else state.answer_max

    def plan(self, command: Txn, path: Path) -> _Plan:
        """Evaluate the conditions (`when`) of a transaction, and choose the branch to run.

        Return the name of the chosen branch ("then" or "otherwise") and a list of the branch's
        operations. In that list, each nested transaction is replaced by its own (name, operations)
        pair.
        """
        branch, chosen = "then", command.then
        if command.when:
            state = self.draft.state
            for position, condition in enumerate(command.when):
                result = checks.check(state, condition)
                if type(result) is CheckFailed:
                    branch, chosen = "otherwise", command.otherwise
                elif isinstance(result, Refusal):
                    self.errors.append(TxnError((*path, "when", position), result))
        if Txn not in map(type, chosen):
            return branch, chosen
        planned: list[object] = []
        for operation in chosen:
            if type(operation) is Txn:
                planned.append(self.plan(operation, (*path, branch, len(planned))))
            else:
                planned.append(operation)
        return branch, planned

    def execute(self, branch: str, planned: Sequence[Any], path: Path) -> TxnOk:
        """Run the operations of the chosen branch; append each failure to `self.errors`."""
        draft = self.draft
        results: list[Success] = []
        result: Result
        for position, operation in enumerate(planned):
            if self._stop_at_first and self.errors:
                break
            kind = type(operation)
            if draft.deletions and kind not in (tuple, commands.DeleteRange):
                draft.expose(*_used_range(operation))
            if kind is tuple:
                result = self.execute(operation[0], operation[1], (*path, branch, position))
            elif self.room < 0 and kind in (Range, Keys):
                # The result already exceeds `answer_max`, so skip the read. Still check for a
                # refusal, which must roll back the transaction.
                refusal = reading.refusal_of(draft.state, operation)
                result = _NOT_COLLECTED if refusal is None else refusal
            else:
                result = OPERATIONS[kind](draft, operation)
                if draft.state.answer_max is not None:
                    self.room -= answer_size(result, self.room)
            if isinstance(result, Refusal):
                self.errors.append(TxnError((*path, branch, position), result))
            else:
                results.append(result)
        return TxnOk(branch == "then", tuple(results))


def _used_range(operation: Any) -> tuple[str, str | None]:
    """Return a range that contains every key that `operation` may read or write."""
    kind = type(operation)
    is_plain = kind is commands.Create and operation.sequence is None
    if (is_plain or kind in _ON_ONE_KEY) and type(operation.key) is str:
        return operation.key, operation.key + "\0"
    if kind in (Check, Range, commands.Count):
        bounds = selection(operation.prefix, operation.start, operation.end)
        if not isinstance(bounds, Refusal):
            return bounds
    return "", None


def _shape_fault(state: State, command: Txn) -> Refusal:
    """Return the refusal for a transaction that is malformed, too large or nested too deeply.

    Nested transactions are checked breadth-first, and the check stops at the configured limits.
    Stopping early matters because a transaction can refer to the same nested transaction several
    times at each level. Such a transaction uses little memory, but a full traversal takes
    exponential time.
    """
    config = state.config
    limit, levels = config.operations_max, config.depth_max
    errors: list[TxnError] = []
    size = 0
    level: list[tuple[Path, Txn]] = [((), command)]
    while level:
        if not levels:
            return TooDeep(config.depth_max)
        levels -= 1
        valid = []
        for path, txn in level:
            if (refusal := _fields_fault(txn)) is not None:
                errors.append(TxnError(path, refusal))
            else:
                valid.append((path, txn))
                size += len(txn.when) + len(txn.then) + len(txn.otherwise)
        if size > limit:
            return TooManyOperations(limit, size)
        level = [inner for path, txn in valid for inner in _look_into(path, txn, errors)]
    assert errors
    return TxnFailed(tuple(errors))


def _room_left(command: Txn, room: int, levels: int) -> int:
    """Return `room` minus the number of operations and checks in `command`.

    The result is -1 if the transaction is malformed, too large or more than `levels` deep. For
    speed, this function does not record the cause; `_shape_fault` finds it.
    """
    when, then, otherwise = command.when, command.then, command.otherwise
    if not (
        levels
        and type(when) is tuple
        and type(then) is tuple
        and type(otherwise) is tuple
        and type(command.stop_at_first) is bool
    ):
        return -1
    room -= len(when) + len(then) + len(otherwise)
    if room < 0:
        return -1
    for condition in when:
        if type(condition) is not Check:
            return -1
    for operation in then + otherwise:
        if type(operation) not in OPERATIONS:
            room = _room_left(operation, room, levels - 1) if type(operation) is Txn else -1
            if room < 0:
                return -1
    return room


def _look_into(path: Path, command: Txn, errors: list[TxnError]) -> Iterator[tuple[Path, Txn]]:
    """Yield (path, transaction) for those directly in `command`; add faults to `errors`."""
    for place, condition in enumerate(command.when):
        if type(condition) is not Check:
            errors.append(TxnError((*path, "when", place), _NO_CHECK))
    for name, branch in (("then", command.then), ("otherwise", command.otherwise)):
        for place, one in enumerate(branch):
            if type(one) is Txn:
                yield (*path, name, place), one
            elif type(one) not in OPERATIONS:
                refusal = Unsupported(type(one).__name__, "it is not an operation of a transaction")
                errors.append(TxnError((*path, name, place), refusal))


def _fields_fault(command: Txn) -> Refusal | None:
    for name in ("when", "then", "otherwise"):
        if type(getattr(command, name)) is not tuple:
            return Malformed(name, "must be a tuple")
    return switch_fault("stop_at_first", command.stop_at_first)
