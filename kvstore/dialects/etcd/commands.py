"""Converts etcd's requests to store commands."""

from __future__ import annotations

from typing import Final, Literal, assert_never

from kvstore.commands import (
    KEEP,
    Check,
    DeleteRange,
    Operation,
    Operator,
    Put,
    Range,
    SortTarget,
    Target,
    Txn,
)
from kvstore.dialects.etcd.keys import bounds, session_of, to_text
from kvstore.dialects.etcd.messages import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.dialects.etcd.requests import sorts_first_keys_only

_STAMPS: Final[dict[str, Literal["version", "create", "mod", "value"]]] = {
    "VERSION": "version",
    "CREATE": "create",
    "MOD": "mod",
    "VALUE": "value",
}
_SORTS: Final[dict[str, SortTarget]] = {"KEY": "key", **_STAMPS}
_TARGETS: Final[dict[str, Target]] = {"LEASE": "owner", **_STAMPS}
_OPERATORS: Final[dict[str, Operator]] = {
    "EQUAL": "=",
    "GREATER": ">",
    "LESS": "<",
    "NOT_EQUAL": "!=",
}


def command_of(request: RequestOp, compacted: int = 0) -> Operation:
    """Return the store command for a request.

    Args:
        request: A request that `kvstore.dialects.etcd.requests.check` accepts.
        compacted: The revision of the last etcd compaction, or 0 if there was none. A read at an
            older revision must fail, although the store may still have that revision. Such a read
            is therefore converted to a `Range` with `revision=0`, which the store rejects with
            `Compacted`.
    """
    match request:
        case RangeRequest():
            return _range(request, compacted)
        case PutRequest():
            return _put(request)
        case DeleteRangeRequest():
            start, end = bounds(request.key, request.range_end)
            return DeleteRange(start=start, end=end, want_previous=request.prev_kv)
        case TxnRequest():
            return Txn(
                when=tuple(map(_condition, request.compare)),
                then=tuple(command_of(op, compacted) for op in request.success),
                otherwise=tuple(command_of(op, compacted) for op in request.failure),
            )
        case _:
            assert_never(request)


def _put(request: PutRequest) -> Put | Txn:
    """Return the store command for a put request."""
    key = to_text(request.key)
    put = Put(
        key,
        request.value,
        owner=KEEP if request.ignore_lease else _owner(request.lease),
        keep_value=request.ignore_value,
        force=True,
        want_previous=request.prev_kv,
    )
    return Txn(then=(Check(key), put)) if request.ignore_lease else put


def _owner(lease: int) -> str | None:
    return session_of(lease) if lease else None


def _range(request: RangeRequest, compacted: int) -> Range:
    start, end = bounds(request.key, request.range_end)
    revision = request.revision if request.revision > 0 else None
    if revision is not None and revision < compacted:
        # The store retains one more revision than etcd, because a watch may start at the compacted
        # revision.
        revision = 0
    if sorts_first_keys_only(request) and not request.count_only:
        # Sorting, the limit and the removal of values are applied when the response is built.
        return Range(start=start, end=end, revision=revision, limit=request.limit + 1)
    return Range(
        start=start,
        end=end,
        revision=revision,
        limit=0 if request.count_only else request.limit if request.limit > 0 else None,
        keys_only=request.keys_only,
        sort=_SORTS[request.sort_target],
        descending=request.sort_order == "DESCEND",
        min_mod_revision=_filter(request.min_mod_revision),
        max_mod_revision=_filter(request.max_mod_revision),
        min_create_revision=_filter(request.min_create_revision),
        max_create_revision=_filter(request.max_create_revision),
    )


def _filter(revision: int) -> int | None:
    return max(revision, 0) if revision else None


def _condition(compare: Compare) -> Check:
    target, operator = _TARGETS[compare.target], _OPERATORS[compare.result]
    operand: int | str | bytes = compare.value
    if isinstance(operand, int):
        operator, operand = _number(compare.target, operator, operand)
    if not compare.range_end:
        return Check(to_text(compare.key), target, operator, operand)
    start, end = bounds(compare.key, compare.range_end)
    return Check(None, target, operator, operand, start=start, end=end)


def _number(target: CompareTarget, operator: Operator, number: int) -> tuple[Operator, int | str]:
    """Return the operator and operand of a `Check` that compares `target` with `number`."""
    if target == "LEASE":
        return operator, session_of(number) if number else ""
    if number < 0:
        # No revision or version is negative: the comparison is true for every key, or for none.
        return (">=" if operator in ("!=", ">") else "<"), 0
    return operator, number
