"""Turns etcd's responses into the results of `kvstore`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import attrs

from kvstore.change import Cause, Event
from kvstore.commands import Check, Count, Delete, Get, Put, Range, Txn
from kvstore.entry import LockAndTtl, Record, make_entry
from kvstore.refusals import (
    CasMismatch,
    CheckFailed,
    Compacted,
    Denied,
    Future,
    Malformed,
    NoSession,
    NotFound,
    Refusal,
    TxnError,
    TxnFailed,
    VersionMismatch,
)
from kvstore.results import CheckOk, CountOk, DeleteOk, GetOk, PutOk, RangeOk, Result, TxnOk
from shoal.runtime.remote.etcd.requests import guarded, session_of, walk
from shoal.runtime.remote.etcd.transport import RpcError


@attrs.frozen(eq=False, repr=False)
class Rejected(Refusal):
    """etcd rejected a request, for example because the request exceeds a limit."""

    reason: str

    def __str__(self) -> str:
        return self.reason


def record(kv: Any) -> Record:
    """Convert etcd's `KeyValue` message to a `kvstore` record."""
    owner = (0, "", 0, session_of(kv.lease), None) if kv.lease else None
    key = kv.key.decode(errors="surrogateescape")
    return key, kv.value, 0, kv.create_revision, kv.mod_revision, kv.version, owner, 0, -1


def event(message: Any) -> Event:
    """Convert etcd's watch `Event` message to a `kvstore` event."""
    entry = make_entry(record(message.kv))
    if message.type:
        return Event("delete", entry.key, entry.mod_revision, None, None, Cause.COMMAND)
    return Event("put", entry.key, entry.mod_revision, entry, None, Cause.COMMAND)


def read_result(read: Get | Range | Count, response: Any, revision: int) -> Result:
    """Convert etcd's `RangeResponse` to the `kvstore` result of `read`.

    `revision` is the store's current revision. The result reports that revision, unless `read`
    specifies another one.
    """
    revision = read.revision or revision
    if isinstance(read, Get):
        kvs = response.kvs
        return GetOk(record(kvs[0]) if kvs else None, None, revision, revision)
    if isinstance(read, Count):
        return CountOk(response.count, revision, revision)
    records, more = tuple(map(record, response.kvs)), response.more
    if read.max_bytes is not None:
        size = 0
        for at, each in enumerate(records):
            size += len(each[0]) + len(each[1])
            if at and size > read.max_bytes:
                records, more = records[:at], True
                break
    last = records[-1][0] if more and records and read.sort == "key" else None
    return RangeOk(records, response.count, last, more, revision, revision)


def put_result(put: Put, lease: int, response: Any, revision: int) -> PutOk:
    """Build a `PutOk` from etcd's `PutResponse`; the put was applied at `revision`.

    `lease` is the ID of the lease that implements the key's TTL, if the key has a TTL.
    """
    owner = put.owner if isinstance(put.owner, str) else session_of(lease)
    rare: LockAndTtl | None
    rare = (0, "", 0, owner, put.ttl if isinstance(put.ttl, int) else None) if owner else None
    value, created, version, old = put.value, revision, 1, None
    if existed := response.HasField("prev_kv"):
        previous = response.prev_kv
        created, version = previous.create_revision, previous.version + 1
        if put.keep_value or put.want_previous:
            old = record(previous)
            if put.keep_value:
                value, rare = old[1], rare or (None if None in {put.owner, put.ttl} else old[6])
    new = put.key, value, 0, created, revision, version, rare, 0, -1
    return PutOk(new, old if put.want_previous else None, not existed)


def delete_result(response: Any) -> DeleteOk:
    return DeleteOk(response.deleted, tuple(map(record, response.prev_kvs)))


class TxnReader:
    """Converts the response of a transaction built by `TxnBuilder` into a `kvstore` result.

    Args:
        leases: The etcd lease ID for each TTL (in milliseconds) that the transaction's `Put`
            operations use.
        revision: The store's revision after the transaction.

    Attributes:
        absent: The keys that a conditional `Delete` targets, and that turned out not to exist. The
            caller uses `absent` and `present` to rebuild the transaction for a retry.
        present: The keys that a conditional `Delete` targets, and that exist although the
            transaction assumed that they were absent.
    """

    def __init__(self, leases: dict[int, int], revision: int) -> None:
        self.absent: set[str] = set()
        self.present: set[str] = set()
        self._leases = leases
        self._revision = revision

    def read(self, txn: Txn, response: Any, *, is_flat: bool = False) -> TxnOk | TxnFailed | None:
        """Return the transaction's result, or None if the transaction must be rebuilt and resent.

        The etcd request for a conditional `Delete` is built on an assumption about whether the key
        exists. None means that this assumption was wrong, and that nothing was applied.
        """
        succeeded = is_flat or response.succeeded
        operations = txn.then if succeeded else txn.otherwise
        responses = response.responses
        if guarded(operations):
            inner = response if is_flat else responses[0].response_txn
            responses = inner.responses
            if not inner.succeeded:
                branch = "then" if succeeded else "otherwise"
                failure = self._failure(branch, operations, responses)
                if failure is not None and txn.stop_at_first:
                    return TxnFailed(failure.errors[:1])
                return failure
        rest = iter(responses)
        results = [
            CheckOk(None) if isinstance(each, Check) else self._result(each, next(rest))
            for each in operations
        ]
        return TxnOk(succeeded, tuple(results))

    def _result(self, operation: Any, response: Any) -> Result:
        match operation:
            case Put():
                lease = self._leases[operation.ttl] if isinstance(operation.ttl, int) else 0
                return put_result(operation, lease, response.response_put, self._revision)
            case Get() | Range() | Count():
                return read_result(operation, response.response_range, self._revision)
            case Txn():
                result = self.read(operation, response.response_txn)
                assert result is not None
                return result
            case _:
                return delete_result(response.response_delete_range)

    def _failure(self, branch: str, operations: Sequence[Any], reports: Any) -> TxnFailed | None:
        errors = []
        for at, report in zip(guarded(operations), reports, strict=True):
            if report.response_txn.succeeded:
                continue
            operation, kvs = operations[at], report.response_txn.responses[0].response_range.kvs
            entry = make_entry(record(kvs[0])) if kvs else None
            mod, version = (0, 0) if entry is None else (entry.mod_revision, entry.version)
            refusal: Refusal
            if isinstance(operation, Check):
                refusal = CheckFailed(operation.key or operation.prefix or "", entry)
            elif isinstance(operation, Delete) and entry is None:
                self.absent.add(operation.key)
                continue
            elif entry is None and operation.keep_value:
                refusal = NotFound(operation.key)
            elif operation.cas not in {None, mod}:
                refusal = CasMismatch(operation.key, operation.cas, entry)
            elif operation.if_version not in {None, version}:
                refusal = VersionMismatch(operation.key, operation.if_version, entry)
            else:  # the key was expected to be absent, and now satisfies the condition
                self.present.add(operation.key)
                continue
            errors.append(TxnError((branch, at), refusal))
        return TxnFailed(tuple(errors)) if errors else None


def refusal(command: object, error: RpcError) -> Refusal:  # noqa: PLR0911
    """Convert etcd's error for a rejected command to a `Refusal`."""
    text, operations = error.text, list(walk(command))
    puts = [each for each in operations if isinstance(each, Put)]
    revisions = (getattr(each, "revision", None) for each in operations)
    revision = next(filter(None, revisions), 0)
    if "requested lease not found" in text:
        return NoSession(next((each.owner for each in puts if isinstance(each.owner, str)), ""))
    if "key not found" in text:
        return NotFound(next((each.key for each in puts if each.keep_value), ""))
    if "has been compacted" in text:
        return Compacted(revision, revision + 1)  # etcd omits the compaction revision
    if "future revision" in text:
        return Future(revision, revision - 1)
    if "key is not provided" in text:
        return Malformed("key", "is empty")
    if error.code == "PERMISSION_DENIED":
        names = (getattr(each, name, None) for each in operations for name in ("key", "prefix"))
        return Denied("access", next(filter(None, names), ""), text)
    return Rejected(text)
