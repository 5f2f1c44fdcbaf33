"""Expected responses of the etcd dialect."""

from __future__ import annotations

import pytest

from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import (
    Code,
    DeleteRangeRequest,
    EtcdError,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)

EVERYTHING = RangeRequest(b"\0", b"\0")


def kv(etcd: Etcd, key: bytes) -> KeyValue:
    return etcd.range(RangeRequest(key)).kvs[0]


def send(etcd: Etcd, request: RequestOp) -> object:
    match request:
        case PutRequest():
            return etcd.put(request)
        case RangeRequest():
            return etcd.range(request)
        case DeleteRangeRequest():
            return etcd.delete_range(request)
        case TxnRequest():
            return etcd.txn(request)


def refusal(etcd: Etcd, request: RequestOp) -> tuple[Code, str]:
    """Return what the request is refused with; no key may have changed."""
    before = etcd.range(EVERYTHING)
    with pytest.raises(EtcdError) as refused:
        send(etcd, request)
    assert etcd.range(EVERYTHING) == before
    return refused.value.code, refused.value.message
