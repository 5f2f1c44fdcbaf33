"""Which etcd requests may share a log entry."""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from shoal.runtime.node.wire.batches import Batching
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state.operations import LARGE

_METHODS: Final = {
    **dict.fromkeys(("Put", "LeaseGrant", "LeaseKeepAlive", "LeaseTimeToLive"), Batching.ANYWHERE),
    "LeaseRevoke": Batching.LAST,
}


def batching_of(method: str, message: bytes) -> Batching:
    """Return the positions that a request may have in a batch."""
    if (batching := _METHODS.get(method)) is not None:
        return batching
    try:
        match method.removeprefix(LARGE):
            case "DeleteRange":
                request = pb.DeleteRangeRequest.FromString(message)
                if (is_last := bool(request.range_end)) and request.prev_kv:
                    return Batching.NEVER  # a batch would encode the response in one step
            case "Txn":
                is_last = _deletes_range(pb.TxnRequest.FromString(message))
            case _:
                return Batching.NEVER
    except DecodeError:
        return Batching.NEVER
    return Batching.LAST if is_last else Batching.ANYWHERE


def _deletes_range(txn: Any) -> bool:
    return any(
        each.request_delete_range.range_end
        or (each.HasField("request_txn") and _deletes_range(each.request_txn))
        for each in (*txn.success, *txn.failure)
    )
