"""Turns the commands of `kvstore` into etcd's requests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from kvstore.commands import Check, Count, Delete, DeleteRange, Get, Keep, Put, Range, Txn
from shoal.errors import Refused
from shoal.runtime.etcd_api import pb

#: As a `key`, this value means the lowest key; as a `range_end`, it means no upper bound.
EDGE: Final = b"\0"

_SORTS: Final = {"key": 0, "version": 1, "create": 2, "mod": 3, "value": 4}
_RESULTS: Final = {"=": 0, ">": 1, "<": 2, "!=": 3}
_TARGETS: Final = {
    "version": (0, "version"),
    "create": (1, "create_revision"),
    "mod": (2, "mod_revision"),
    "value": (3, "value"),
    "owner": (4, "lease"),
}


def unsupported(what: str) -> Refused:
    return Refused(f"etcd does not support {what}")


def encode_key(key: str) -> bytes:
    """Encode a key as UTF-8. Surrogate escapes in `key` become the raw bytes of a binary key."""
    if not isinstance(key, str):
        raise TypeError(f"a key must be a string, not {type(key).__name__}")
    return key.encode(errors="surrogateescape")


def lease_of(session: str) -> int | None:
    """Convert a session ID to an etcd lease ID.

    Return 0 if `session` is empty, and None if `session` is not a valid lease ID.
    """
    if len(session) != 16 or session.strip("0123456789abcdef"):
        return None if session else 0
    return int.from_bytes(bytes.fromhex(session), signed=True)


def session_of(lease: int) -> str:
    """Convert an etcd lease ID to a session ID: 16 hexadecimal digits, or "" for lease 0."""
    return f"{lease & (2**64 - 1):016x}" if lease else ""


def bounds(selection: Range | Count | DeleteRange | Check) -> tuple[bytes, bytes]:
    """Return etcd's `key` and `range_end` fields for the key range that a command selects."""
    if selection.prefix is not None:
        if selection.start is not None or selection.end is not None:
            raise ValueError("pass either `prefix`, or `start` and `end`, but not both")
        key = encode_key(selection.prefix)
        stem = key.rstrip(b"\xff")
        return key or EDGE, stem[:-1] + bytes([stem[-1] + 1]) if stem else EDGE
    if selection.start is None:
        raise ValueError("a range needs `prefix` or `start`")
    key = encode_key(selection.start)
    if selection.end is None:
        return key or EDGE, EDGE
    end = encode_key(selection.end)
    if end <= (key or EDGE):
        return key or b"\1", key or b"\1"  # empty
    return key or EDGE, b"" if end == key + b"\0" else end


def range_request(read: Get | Range | Count, *, stale: bool = False) -> Any:
    """Return etcd's `RangeRequest` for a read command; `stale` makes the read serializable."""
    if isinstance(read, Get):
        return pb.RangeRequest(key=encode_key(read.key), revision=read.revision, serializable=stale)
    key, end = bounds(read)
    if isinstance(read, Count):
        return pb.RangeRequest(
            key=key, range_end=end, revision=read.revision, serializable=stale, count_only=True
        )
    if read.include_deleted_since is not None:
        raise unsupported("Range(include_deleted_since=)")
    if read.after is not None:
        after, end = encode_key(read.after), end or key + b"\0"
        if read.descending:
            end = after if end == EDGE else min(end, after)
        else:
            key = max(key, after + b"\0")
    is_sorted = read.descending or read.sort != "key"
    return pb.RangeRequest(
        key=key,
        range_end=end,
        limit=read.limit,
        revision=read.revision,
        sort_order=1 + read.descending if is_sorted else 0,
        sort_target=_SORTS[read.sort],
        serializable=stale,
        keys_only=read.keys_only,
        min_mod_revision=read.min_mod_revision,
        max_mod_revision=read.max_mod_revision,
        min_create_revision=read.min_create_revision,
        max_create_revision=read.max_create_revision,
    )


def put_request(put: Put, leases: Mapping[int, int]) -> Any:
    """Return etcd's `PutRequest` for `put`. `leases` maps TTLs in milliseconds to lease IDs."""
    if put.flags and put.flags is not Keep.KEEP:
        raise unsupported("flags on a key")
    lease = 0
    if isinstance(put.owner, str):
        if isinstance(put.ttl, int):
            raise unsupported("a key with both an owner and a ttl")
        lease = lease_of(put.owner) or -1  # etcd reports the lease as not found
    elif isinstance(put.ttl, int):
        lease = leases[put.ttl]
    return pb.PutRequest(
        key=encode_key(put.key),
        value=b"" if put.keep_value else put.value,
        lease=lease,
        prev_kv=True,  # gives the new entry's version and creation revision
        ignore_value=put.keep_value,
        ignore_lease=put.keep_value and put.owner is put.ttl is Keep.KEEP,
    )


def delete_request(delete: Delete | DeleteRange) -> Any:
    """Return etcd's `DeleteRangeRequest`, without the conditions of `delete`."""
    if isinstance(delete, DeleteRange) and delete.limit is not None:
        raise unsupported("DeleteRange(limit=)")
    key, end = (encode_key(delete.key), b"") if isinstance(delete, Delete) else bounds(delete)
    return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=delete.want_previous)


def compare(check: Check) -> Any:
    """Return etcd's `Compare` message for a `Check`."""
    key, end = bounds(check) if check.key is None else (encode_key(check.key), b"")
    target: str = check.target
    operator: str = check.operator
    operand: object = check.operand
    if target == "exists" and operator in {"=", "!="}:
        target, operator, operand = "version", ">" if operand == (operator == "=") else "=", 0
    elif target == "owner" and operator in {"=", "!="} and isinstance(operand, str):
        if (operand := lease_of(operand)) is None:  # no key has that owner
            target, operator, operand = "version", "<" if operator == "=" else "!=", -1
    elif operator in {"<=", ">="} and type(operand) is int:
        operator, operand = operator[0], operand + (1 if operator == "<=" else -1)
    if target not in _TARGETS or operator not in _RESULTS:
        raise unsupported(f"the condition {check.target!r} with {check.operator!r}")
    number, field = _TARGETS[target]
    return pb.Compare(
        key=key, range_end=end, target=number, result=_RESULTS[operator], **{field: operand}
    )


def walk(command: object) -> Iterator[object]:
    """Yield the operations of both branches of a `Txn`, flattening nested transactions.

    If `command` is not a `Txn`, yield `command` itself.
    """
    if isinstance(command, Txn):
        for operation in (*command.then, *command.otherwise):
            yield from walk(operation)
    else:
        yield command


def conditions(operation: object) -> Iterator[Check]:
    """Yield a `Check` for each condition that one operation of a transaction imposes.

    A `Check` operation is itself a condition. The conditions of a `Put` or `Delete` are its `cas`
    and `if_version` fields, if set. If a condition fails, the whole transaction is rejected.
    However, a `Delete` of a missing key succeeds regardless of its conditions.
    """
    if isinstance(operation, Check):
        yield operation
    elif isinstance(operation, Put | Delete):
        if operation.cas is not None:
            yield Check(operation.key, "mod", "=", operation.cas)
        if operation.if_version is not None:
            yield Check(operation.key, "version", "=", operation.if_version)


def guarded(operations: Sequence[object]) -> list[int]:
    """Return the indexes of the conditional operations.

    An operation is conditional if it is a `Check`, or if it sets `cas` or `if_version`.
    """
    return [at for at, each in enumerate(operations) if next(conditions(each), None) is not None]


def is_flat(txn: Txn) -> bool:
    """Return whether the conditions of the operations can be those of the whole request."""
    return not txn.when and bool(guarded(txn.then))


class TxnBuilder:
    """Builds the request for a transaction.

    etcd supports conditions only on a whole transaction, not on a single operation. A `then` or
    `otherwise` branch that contains a conditional operation, such as a `Put` with `cas`, therefore
    becomes a nested transaction. The nested transaction runs the branch if all conditions are true.
    If a condition is false, the nested transaction instead reads the keys whose conditions failed.

    Attributes:
        leases: The ID of the etcd lease to attach to a `Put`, by the `Put`'s TTL in milliseconds.
        absent: The keys that are assumed not to exist. A conditional `Delete` of a missing key must
            succeed regardless of the condition. For a key in `absent`, the request therefore checks
            that the key is missing, instead of checking the condition.
    """

    def __init__(self) -> None:
        self.leases: dict[int, int] = {}
        self.absent: set[str] = set()

    def request(self, txn: Txn) -> tuple[Any, bool]:
        """Return the `TxnRequest` for `txn`, and whether it has an extra level of nesting.

        Before 3.5.33 and 3.6.14, etcd charges only a transaction's top-level puts to its quota. If
        there are only nested puts, the request therefore gets a put in a branch that never runs.
        """
        request = self.build(txn)
        if is_flat(txn):
            request = request.success[0].request_txn
        put = next((each for each in walk(txn) if isinstance(each, Put)), None)
        top = (*request.success, *request.failure)
        if put is None or any(each.HasField("request_put") for each in top):
            return request, False
        charge = pb.RequestOp(request_put=pb.PutRequest(key=encode_key(put.key)))
        return pb.TxnRequest(success=[pb.RequestOp(request_txn=request)], failure=[charge]), True

    def build(self, txn: Txn) -> Any:
        return pb.TxnRequest(
            compare=[compare(each) for each in txn.when],
            success=self._branch(txn.then),
            failure=self._branch(txn.otherwise),
        )

    def _branch(self, operations: Sequence[Any]) -> list[Any]:
        requests = [self._operation(each) for each in operations if not isinstance(each, Check)]
        if not (positions := guarded(operations)):
            return requests
        compares, reports = [], []
        for at in positions:
            operation = operations[at]
            _check_order(operation, operations[:at])
            checks = list(conditions(operation))
            if isinstance(operation, Delete) and operation.key in self.absent:
                checks = [Check(operation.key, operand=False)]
            own = [compare(each) for each in checks]
            compares += own
            read = pb.RequestOp(request_range=pb.RangeRequest(key=own[0].key))
            reports.append(pb.RequestOp(request_txn=pb.TxnRequest(compare=own, failure=[read])))
        inner = pb.TxnRequest(compare=compares, success=requests, failure=reports)
        return [pb.RequestOp(request_txn=inner)]

    def _operation(self, operation: object) -> Any:
        match operation:
            case Put():
                return pb.RequestOp(request_put=put_request(operation, self.leases))
            case Get() | Range() | Count():
                return pb.RequestOp(request_range=range_request(operation))
            case Delete() | DeleteRange():
                return pb.RequestOp(request_delete_range=delete_request(operation))
            case Txn():
                if guarded(operation.then) or guarded(operation.otherwise):
                    raise unsupported("conditional operations in a nested transaction: use `when`")
                return pb.RequestOp(request_txn=self.build(operation))
            case _:
                raise unsupported(f"the command {type(operation).__name__}")


def _check_order(operation: Put | Delete | Check, earlier: Sequence[object]) -> None:
    """Reject the conditional `operation` if one of the `earlier` operations may change its key.

    etcd evaluates all of a transaction's conditions before it runs any operation, so the condition
    would not see the earlier change.
    """
    for each in walk(Txn(then=tuple(earlier))):  # type: ignore[arg-type]
        if isinstance(each, DeleteRange) and operation.key is not None:
            key, end = bounds(each)
            wanted = encode_key(operation.key)
            overlaps = key <= wanted and (end == EDGE or wanted < (end or key + b"\0"))
        else:
            writes = isinstance(each, Put | Delete | DeleteRange)
            overlaps = writes and operation.key in {None, getattr(each, "key", None)}
        if overlaps:
            raise unsupported("a condition on a key that the same transaction has changed")
