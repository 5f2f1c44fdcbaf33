"""Validates the commands of `kvstore`, and turns them into the operations of routines.sql.

An invalid operation would fail its whole batch, so everything is checked here.
"""

from __future__ import annotations

import re
from typing import Any, Final, TypeAlias

from kvstore.applying import fields
from kvstore.applying.claims import claim_fault
from kvstore.applying.mistakes import check_types
from kvstore.change import Cause
from kvstore.commands import (
    KEEP,
    Check,
    ClaimFirst,
    Count,
    Delete,
    DeleteRange,
    Get,
    Keys,
    Put,
    Range,
    Txn,
)
from kvstore.config import INTEGER_MAX, KEY_SIZE_LIMIT, TIME_MAX, Config
from kvstore.durations import without_unit
from kvstore.keys import first_of
from kvstore.lanes import lanes
from kvstore.refusals import Malformed, Refusal, TooDeep, TooLarge, TooManyOperations
from shoal.errors import Refused

Op: TypeAlias = dict[str, Any]

#: The limits of a Shoal store, except for keys. PostgreSQL cannot index more than 2,704 bytes.
LIMITS: Final = Config(key_size_max=2048)

#: The maximum size of a transaction's values, which bounds how long it holds the write lock.
TRANSACTION_BYTES: Final = 4 << 20

#: The signs of `field - operand` that satisfy each operator.
_SIGNS: Final = {"=": [0], "!=": [-1, 1], "<": [-1], "<=": [-1, 0], ">": [1], ">=": [0, 1]}
_OPERANDS: Final = {"exists": bool, "value": bytes, "owner": str} | dict.fromkeys(
    ("create", "mod", "version", "flags"), int
)
_SORTS: Final = ("key", "version", "create", "mod", "value")
_READS: Final = frozenset({"get", "range", "count", "keys", "check"})


class _Invalid(Exception):
    pass


def unsupported(what: str) -> Refused:
    """Return the error for a feature that this backend lacks."""
    return Refused(f"the PostgreSQL backend does not support {what}")


def watch_lost(after: int) -> str:
    """Return the message of `WatchLost`."""
    return (
        f"the changes after revision {after} are compacted, or the database has failed over or "
        "was restored"
    )


def line_prefix(kind: str, name: str) -> str:
    """Return the prefix of a wait queue, which is outside the user's keys under `NAME/`."""
    return f"{name}.{kind}/"


def wait_queue_above(key: str) -> str | None:
    """Return the shortest prefix of `key` that is reserved for contenders, or None."""
    found = re.match(r"(?s).+?\.(?:lock|election|semaphore)/", key)
    return None if found is None else found[0]


def encode(command: object, actor: str | None = None, *, is_read: bool = False) -> Op | Refusal:
    """Return the operation for a command, or the refusal of an invalid command.

    Raises:
        Refused: The backend does not support the command.
        TypeError: A field has the wrong type.
    """
    if actor is not None:
        raise unsupported("actor=")
    try:
        if isinstance(command, Check):
            return Malformed("command", "is a Check, which is valid only in a transaction")
        op = _transaction(command) if type(command) is Txn else _operation(command)
    except _Invalid as error:
        check_types(command)
        refusal: Refusal = error.args[0]
        return refusal
    if is_read and not all(each["op"] in _READS for each in op.get("steps", (op,))):
        return Malformed("command", f"{type(command).__name__} is not a read")
    return op


def _require(*faults: Refusal | None) -> None:
    for fault in faults:
        if fault is not None:
            raise _Invalid(fault)


def _key(key: str) -> Op:
    _require(fields.key_fault(key))
    low = key.encode().hex()
    return {"low": low, "high": f"{low}00"}


def _text(field: str, text: object) -> str:
    _require(fields.text_fault(field, text, KEY_SIZE_LIMIT))
    return str(text).encode().hex()


def bounds(selection: Range | Count | DeleteRange | Check) -> Op:
    """Return a selection's bounds in hexadecimal, which sorts like the keys. UTF-8 has no 0xff."""
    found = fields.selection(selection.prefix, selection.start, selection.end)
    if isinstance(found, Refusal):
        raise _Invalid(found)
    low, high = found
    return {
        "low": first_of(low).encode().hex(),
        "high": "ff" if high is None else high.encode().hex(),
    }


def events(selection: Range, after: int) -> Op | Refusal:
    """Return the operation that reads the changes to `selection` after a revision."""
    try:
        return {"op": "events", "revision": min(after, INTEGER_MAX), **bounds(selection)}
    except _Invalid as error:
        refusal: Refusal = error.args[0]
        return refusal


def claim(command: ClaimFirst) -> Op | Refusal:
    """Return the operation for `ClaimFirst`, which needs level 3 of the schema."""
    fault = fields.first_refusal(
        claim_fault(command),
        fields.new_key_fault(command.claims, LIMITS),
        fields.value_fault(command.value, LIMITS),
    )
    if fault is not None:
        return fault
    op = bounds(Range(command.prefix)) | {
        "op": "claim",
        "claims": command.claims.encode().hex(),
        "owner": command.session.encode().hex(),
        "value": command.value.hex(),
    }
    for lane in lanes(command)[1:]:
        op |= {"scheduled": lane.prefix.encode().hex(), "until": str(lane.end).encode().hex()}
    return op


def _numbers(op: Op, minimum: int = 0, **numbers: int | None) -> Op:
    for name, number in numbers.items():
        if number is not None:
            _require(fields.number_fault(name, number, minimum))
            op[name] = number
    return op


def _operation(command: object) -> Op:  # noqa: PLR0911
    match command:
        case Get():
            return _numbers({"op": "get", **_key(command.key)}, revision=command.revision)
        case Put():
            return _put(command)
        case Delete():
            op = _deletion(command, Cause.COMMAND) | _key(command.key)
            return _numbers(op, cas=command.cas, version=command.if_version)
        case DeleteRange():
            if command.limit is not None:
                raise unsupported("DeleteRange(limit=)")
            return _deletion(command, Cause.RANGE) | bounds(command)
        case Range():
            return _range(command)
        case Count():
            return _numbers({"op": "count", **bounds(command)}, revision=command.revision)
        case Keys():
            return _keys(command)
        case Check():
            return _check(command) | {"values": True}
    raise unsupported(f"the command {type(command).__name__}")


def _deletion(command: Delete | DeleteRange, cause: Cause) -> Op:
    return {"op": "delete", "cause": cause} | ({"previous": 1} if command.want_previous else {})


def _put(put: Put) -> Op:
    """Return a put. A field that is absent from the operation stays unchanged in the store."""
    _require(fields.new_key_fault(put.key, LIMITS), fields.value_fault(put.value, LIMITS))
    op: Op = {"op": "put", "low": put.key.encode().hex()}
    if not put.keep_value:
        op["value"] = put.value.hex()
    if put.flags is not KEEP:
        _require(fields.flags_fault(put.flags))
        op["flags"] = put.flags
    if put.owner is not KEEP:
        op["owner"] = None if put.owner is None else _text("owner", put.owner)
    if put.ttl is not KEEP:
        op["ttl"] = without_unit(put.ttl)
        _require(fields.optional_fault("ttl", op["ttl"], 1, TIME_MAX))
    if put.force:
        op["force"] = 1
    if put.want_previous:
        op["previous"] = 1
    return _numbers(op, cas=put.cas, version=put.if_version)


def _range(read: Range) -> Op:
    if read.include_deleted_since is not None:
        raise unsupported("Range(include_deleted_since=)")
    _require(fields.choice_fault("sort", read.sort, _SORTS))
    op = bounds(read) | {
        "op": "range",
        "sort": read.sort,
        "direction": -1 if read.descending else 1,
        "values": not read.keys_only,
        "count": True,
        "modified": _interval("mod_revision", read.min_mod_revision, read.max_mod_revision),
        "created": _interval("create_revision", read.min_create_revision, read.max_create_revision),
    }
    if read.after is not None:
        after = _text("after", read.after)
        if read.sort != "key":
            raise _Invalid(Malformed("after", "is valid only when sorting by key"))
        if read.descending:
            op["last"] = min(op["high"], after)
        else:
            op["first"] = max(op["low"], f"{after}00")
    _numbers(op, 1, limit=read.limit, max_bytes=read.max_bytes)
    return _numbers(op, revision=read.revision)


def _interval(name: str, low: int | None, high: int | None) -> str:
    """Return an `int8range` literal."""
    _require(fields.optional_fault(f"min_{name}", low), fields.optional_fault(f"max_{name}", high))
    if high is None or high == INTEGER_MAX:
        return f"[{low or 0},)"
    return f"[{low or 0},{high}]" if (low or 0) <= high else "empty"


def _keys(read: Keys) -> Op:
    op: Op = bounds(Range(read.prefix)) | {"op": "keys", "skip": len(read.prefix.encode())}
    if separator := _text("separator", read.separator):
        op["separator"] = separator
    if read.after is not None:
        start = _text("after", read.after) + "00"
        if separator and read.after.startswith(read.prefix):
            head, cut, _ = read.after[len(read.prefix) :].partition(read.separator)
            if cut:  # skip the rest of that directory
                start = (read.prefix + head + cut).encode().hex() + "ff"
        op["low"] = max(op["low"], start)
    return _numbers(_numbers(op, 1, limit=read.limit), revision=read.revision)


def _check(check: Check) -> Op:
    target, operand = check.target, check.operand
    if target == "lock":
        raise unsupported("the condition 'lock'")
    _require(
        fields.choice_fault("target", target, _OPERANDS),
        fields.choice_fault("operator", check.operator, _SIGNS),
    )
    if type(operand) is not _OPERANDS[target]:
        raise _Invalid(Malformed("operand", f"must be {_OPERANDS[target].__name__} for {target!r}"))
    if check.key is not None and (check.prefix, check.start, check.end) != (None, None, None):
        raise _Invalid(Malformed("key", "excludes prefix, start and end"))
    op = bounds(check) if check.key is None else _key(check.key)
    op |= {"op": "check", "target": target, "signs": _SIGNS[check.operator]}
    if isinstance(operand, int):
        _require(fields.number_fault("operand", int(operand), -(2**64), 2**64))
        op["number"], sign = int(operand), (operand < 0) - (operand > 0)
    else:
        op["bytes"] = operand.hex() if isinstance(operand, bytes) else _text("operand", operand)
        sign = -bool(operand)
    return op | {"if_empty": target != "value" and sign in op["signs"]}


def _transaction(root: Txn) -> Op:
    """Flatten a transaction. See `branches` in routines.sql for the numbering."""
    txns: list[Op] = []
    steps: list[Op] = []
    size = 0

    def add(txn: Txn, branch: int, depth: int) -> None:
        nonlocal size
        if not all(type(each) is tuple for each in (txn.when, txn.then, txn.otherwise)):
            raise _Invalid(Malformed("transaction", "must consist of tuples"))
        size += len(txn.when) + len(txn.then) + len(txn.otherwise)
        if size > LIMITS.operations_max:
            raise _Invalid(TooManyOperations(LIMITS.operations_max, size))
        if depth > LIMITS.depth_max:
            raise _Invalid(TooDeep(LIMITS.depth_max))
        if not all(type(each) is Check for each in txn.when):
            raise _Invalid(Malformed("when", "must consist of checks"))
        txns.append({"branch": branch, "when": [_check(each) for each in txn.when]})
        for number, operations in enumerate((txn.then, txn.otherwise), 2 * len(txns)):
            for each in operations:
                if type(each) is Txn:
                    add(each, number, depth + 1)
                else:
                    steps.append(_operation(each) | {"branch": number})

    add(root, 0, 1)
    checks = (check for txn in txns for check in txn["when"])
    size = sum(len(op.get("value") or op.get("bytes", "")) for op in (*steps, *checks)) // 2
    if size > TRANSACTION_BYTES:
        raise _Invalid(TooLarge("the transaction", size, TRANSACTION_BYTES))
    return {"op": "txn", "txns": txns, "steps": steps}
