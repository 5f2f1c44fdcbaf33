"""Calls to an etcd server, and their comparable outcomes."""

from __future__ import annotations

from collections.abc import Callable

from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import (
    DeleteRangeRequest,
    EtcdError,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseOp,
    TxnRequest,
)


def call(etcd: Etcd, request: RequestOp) -> ResponseOp:
    match request:
        case PutRequest():
            return etcd.put(request)
        case RangeRequest():
            return etcd.range(request)
        case DeleteRangeRequest():
            return etcd.delete_range(request)
        case TxnRequest():
            return etcd.txn(request)


def outcome(does: Callable[[], object]) -> object:
    try:
        return does()
    except EtcdError as refused:
        return refused.code, refused.message
