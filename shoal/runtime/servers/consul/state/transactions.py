"""Atomic transactions on keys, nodes, services and checks: `/v1/txn`.

`kvstore` executes the KV operations in the same store transaction as the changes to nodes, services
and checks.

Source: Consul agent/consul/txn_endpoint.go, agent/consul/state/txn.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, TypeAlias

from kvstore.commands import Check, Operation, Txn
from kvstore.dialects.consul.messages import KVOp, KVPair
from kvstore.dialects.consul.transactions import answer, operation
from kvstore.entry import KEY
from kvstore.entry import Record as Row
from kvstore.refusals import TxnFailed
from kvstore.results import RangeOk, TxnOk
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import entries
from shoal.runtime.servers.consul.state.access import READ, WRITE, Access
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.keys import describe
from shoal.runtime.servers.consul.state.reader import Found, Reader, Shown
from shoal.runtime.servers.consul.state.tree import Record

#: An operation with its kind, such as ["KV", {"Verb": "set", "Key": ...}].
Step: TypeAlias = "Sequence[Any]"

#: A transaction's results and errors. Each error contains the position of its operation.
Outcome: TypeAlias = "tuple[Iterable[Record], list[Record]]"

#: The result of an operation: either a record in the response format, or a stored row that `_shown`
#: converts later.
_Result: TypeAlias = "Record | Row"

_KV_WRITES: Final = ("set", "cas", "lock", "unlock", "delete", "delete-tree", "delete-cas")
#: The verbs of operations on keys.
KV_VERBS: Final = (
    *_KV_WRITES,
    *("get", "get-tree", "check-index", "check-session", "check-not-exists"),
)
#: A `kvstore` condition that always fails. The condition is appended to a transaction that already
#: has an error. The KV operations then change nothing, but still report their own errors.
_NEVER: Final = Check("\0never")


def changes_something(step: Step) -> bool:
    """Return whether a transaction operation is a write, which must go through the Raft log.

    >>> changes_something(["KV", {"Verb": "check-index"}]), changes_something(["Node", {}])
    (False, True)
    """
    kind, what = step
    verb = what.get("Verb", "")
    return verb in _KV_WRITES if kind == "KV" else verb != "get"


def read(state: Reader, steps: list[Step]) -> Found:
    """Execute a read-only transaction."""
    return Found(_run(state, steps), 0)


def run(state: Draft, steps: list[Step]) -> Outcome:
    """Execute a transaction that contains writes; return its results and its errors."""
    return _run(state, steps)


def _run(state: Reader, steps: list[Step]) -> Outcome:
    errors = _refused_before(state, steps)
    if errors:
        return [], _refusals(errors)
    results: dict[int, Sequence[_Result]] = {}
    keys: dict[int, KVOp] = {}
    for place, (kind, what) in enumerate(steps):
        try:
            if kind == "KV":
                keys[place] = _key_operation(what)
            else:
                results[place] = entries.run(state, kind, what)
        except ConsulError as error:
            errors[place] = error.text
    _run_keys(state, keys, results, errors)
    if errors:
        return [], _refusals(errors)
    return Shown((each for place in sorted(results) for each in results[place]), _shown), []


def _shown(result: _Result) -> Record:
    """Convert one operation's result to an item of the transaction's JSON response."""
    return {"KV": describe(result)} if isinstance(result, tuple) else result


def _refusals(errors: Mapping[int, str]) -> list[Record]:
    return [{"OpIndex": place, "What": errors[place]} for place in sorted(errors)]


def _run_keys(
    state: Reader,
    keys: Mapping[int, KVOp],
    results: dict[int, Sequence[_Result]],
    errors: dict[int, str],
) -> None:
    """Run a transaction's KV operations, and add their outcomes to `results` or `errors`.

    If `state` is writable (a `Draft`), the writes that are already buffered in `state` are
    committed atomically with the KV operations.
    """
    commands: list[Operation] = [operation(op) for op in keys.values()]
    if errors:
        commands.append(_NEVER)
    done: TxnOk | TxnFailed
    if isinstance(state, Draft):
        answers = state.commit(commands)
        done = answers if isinstance(answers, TxnFailed) else TxnOk(True, tuple(answers))
    else:
        queried = state.store.query(Txn(then=tuple(commands)))
        assert isinstance(queried, TxnOk | TxnFailed), queried
        done = queried
    places = [*keys]
    if isinstance(done, TxnFailed):
        real = [error for error in done.errors if _place(error.path) < len(places)]
        for error in answer([*keys.values()], TxnFailed(tuple(real))).errors:
            errors[places[error.op_index]] = error.what
        return
    for (place, op), result in zip(keys.items(), done.results, strict=False):
        if isinstance(result, RangeOk):  # converted lazily: see `Shown`
            results[place] = _readable(state.access, op.key, result.records)
            continue
        pairs = answer([op], TxnOk(True, (result,))).results
        results[place] = [
            {"KV": _describe(pair)}
            for pair in pairs
            if op.verb != "get" or state.access.allows("key", pair.key, READ)
        ]


def _readable(access: Access, prefix: str, rows: Sequence[Row]) -> Sequence[Row]:
    """Return the rows under `prefix` that `access` may read."""
    if access.allows_all(prefix, READ):
        return rows
    return [row for row in rows if access.allows("key", row[KEY], READ)]


def _place(path: Sequence[object]) -> int:
    return path[1] if len(path) > 1 and isinstance(path[1], int) else 0


def _key_operation(what: Record) -> KVOp:
    verb: Any = what.get("Verb", "")
    if verb not in KV_VERBS:
        raise ConsulError(409, f'unknown KV verb "{verb}"')
    if verb in {"lock", "unlock"} and not what.get("Session"):
        raise ConsulError(409, "missing session")
    return KVOp(
        verb,
        what.get("Key", ""),
        what.get("Value", b""),
        what.get("Flags", 0),
        what.get("Index", 0),
        what.get("Session", ""),
    )


def _describe(pair: KVPair) -> Record:
    shown: Record = {
        "LockIndex": pair.lock_index,
        "Key": pair.key,
        "Flags": pair.flags,
        "Value": pair.value,
    }
    if pair.session:
        shown["Session"] = pair.session
    return shown | {"CreateIndex": pair.create_index, "ModifyIndex": pair.modify_index}


def _refused_before(state: Reader, steps: list[Step]) -> dict[int, str]:
    """Validate a transaction before it runs; return error messages by index in `steps`.

    An operation fails at this stage if it lacks a required key or name, has an invalid ID or
    address, lacks a permission, or locks a key that is under a lock delay. The read permission for
    `get` and `get-tree` is checked later.
    """
    errors = {}
    for place, (kind, what) in enumerate(steps):
        is_key = kind == "KV"
        fault = _key_fault(state, what) if is_key else entries.fault(state, kind, what)
        if fault:
            errors[place] = fault
    return errors


def _key_fault(state: Reader, what: Record) -> str:
    verb, key = what.get("Verb", ""), what.get("Key", "")
    may = _may(state.access, verb, key)
    if not key and verb != "delete-tree":
        return "Must provide key"
    if not may:
        return "Permission denied"
    if verb == "lock" and state.store.lock_delay(key) is not None:
        return f'failed to lock key "{key}" due to lock delay'
    return ""


def _may(access: Access, verb: str, key: str) -> bool:
    if verb == "delete-tree":
        return access.allows_all(key, WRITE)
    if verb in {"get", "get-tree"}:
        return access.may_name(key)  # keys that may not be read are omitted from the response
    is_look = verb in {"check-index", "check-session"}
    return access.allows("key", key, READ if is_look else WRITE)


CALLS: Final = (read, run)
