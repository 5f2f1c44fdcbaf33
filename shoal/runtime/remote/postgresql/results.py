"""Turns the JSON that routines.sql returns into the results of `kvstore`."""

from __future__ import annotations

from itertools import count
from typing import Any

from kvstore.change import Cause, Event
from kvstore.commands import Check, ClaimFirst, Count, Get, Keys, Put, Range, Txn
from kvstore.entry import Entry, Record, make_entry
from kvstore.lanes import NOTHING_FREE
from kvstore.refusals import (
    CasMismatch,
    CheckFailed,
    Compacted,
    Future,
    NoSession,
    NotFound,
    Refusal,
    TxnError,
    TxnFailed,
    VersionMismatch,
)
from kvstore.results import (
    CheckOk,
    CountOk,
    DeleteOk,
    GetOk,
    KeysOk,
    PutOk,
    RangeOk,
    Result,
    TxnOk,
)


def _text(digits: str) -> str:
    return bytes.fromhex(digits).decode()


def _record(row: Any, value: bytes | None = None) -> Record:
    key, digits, flags, created, modified, version, owner, ttl, _ = row
    rare = None if owner is ttl is None else (0, "", 0, _text(owner or ""), ttl)
    value = bytes.fromhex(digits) if value is None else value
    return _text(key), value, flags, created, modified, version, rare, 0, -1


def _entry(row: Any) -> Entry | None:
    return None if row is None else make_entry(_record(row), row[-1])


def event(row: Any) -> Event:
    """Convert one of the rows that the `events` operation returns."""
    revision, key, cause, written = row
    entry = None if written is None else make_entry(_record(written))
    kind: Any = "delete" if entry is None else "put"
    return Event(kind, _text(key), revision, entry, None, Cause(cause))


def decode(command: Any, output: Any) -> Result:  # noqa: PLR0911
    """Return the result of `command`."""
    if output[0] != "ok":
        return _refusal(command, *output)
    found = output[1]
    match command:
        case Get():
            _, _, revision, is_past = output
            expires = None if is_past or found is None else found[-1]
            return GetOk(found and _record(found), expires, revision, revision)
        case Put():
            record = _record(found, None if command.keep_value else command.value)
            return PutOk(record, output[3] and _record(output[3]), output[2], found[-1])
        case Txn():
            return _transaction(command, set(found), iter(output[2]))
        case Range():
            return _range(command, *output[1:])
        case Count():
            return CountOk(found, output[2], output[2])
        case Keys():
            names = tuple(map(_text, found[: command.limit]))
            return KeysOk(names, names[-1] if len(found) > len(names) else None, *output[2:3] * 2)
        case Check():
            return CheckOk(None if found is None or command.key is None else _record(found))
    return DeleteOk(found, tuple(map(_record, output[2] or ())))


def claimed(command: ClaimFirst, output: Any) -> Result:
    """Return the result of the operation `claim`."""
    status, *rows = output
    if status != "ok":
        return TxnFailed((TxnError(("then", 0), NoSession(command.session)),))
    puts = (PutOk(_record(row), None, at == 0, None) for at, row in enumerate(rows))
    return TxnOk(True, tuple(puts)) if rows else NOTHING_FREE


def _range(read: Range, found: Any, revision: int, is_past: bool) -> RangeOk:
    rows, more, total = found
    records = tuple(map(_record, rows))
    last = records[-1][0] if more and read.sort == "key" else None
    expiries = tuple((_text(row[0]), row[-1]) for row in rows if row[-1] and not is_past)
    return RangeOk(records, total or 0, last, more, revision, revision, expiries=expiries)


def _refusal(command: Any, name: str, detail: Any) -> Refusal:  # noqa: PLR0911
    match name:
        case "compacted":
            return Compacted(command.revision, detail)
        case "future":
            return Future(command.revision, detail)
        case "cas":
            return CasMismatch(command.key, command.cas, _entry(detail))
        case "version":
            return VersionMismatch(command.key, command.if_version, _entry(detail))
        case "missing":
            return NotFound(command.key)
        case "lease":
            return NoSession(command.owner)
    if (entry := _entry(detail)) is not None:
        return CheckFailed(entry.key, entry)
    return CheckFailed(command.key or command.prefix or command.start or "", None)


def _transaction(root: Txn, taken: set[int], outputs: Any) -> TxnOk | TxnFailed:
    numbers = count(2, 2)
    errors: list[TxnError] = []

    def visit(txn: Txn, path: tuple[str | int, ...]) -> TxnOk:
        first, results = next(numbers), []
        for branch, name in enumerate(("then", "otherwise"), first):
            for at, each in enumerate(getattr(txn, name)):
                result: Result
                if type(each) is Txn:  # has a number even if it did not run
                    result = visit(each, (*path, name, at))
                if branch not in taken:
                    continue
                if type(each) is not Txn:
                    result = decode(each, next(outputs))
                if isinstance(result, Refusal):
                    errors.append(TxnError((*path, name, at), result))
                results.append(result)
        return TxnOk(first in taken, tuple(results))

    done = visit(root, ())
    return TxnFailed(tuple(errors[:1] if root.stop_at_first else errors)) if errors else done
