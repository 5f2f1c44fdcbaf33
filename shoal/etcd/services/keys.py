"""The services KV and Lease: reads, writes, transactions, compaction and leases."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable

from shoal.etcd.messages import pb
from shoal.etcd.services.backend import Backend, parsed
from shoal.etcd.web.calls import Caller, Exchange, Method


def key_methods(backend: Backend) -> Iterable[Method]:
    """Return the methods of KV and Lease."""

    def range_(message: bytes, caller: Caller) -> Awaitable[bytes]:
        request = parsed(pb.RangeRequest, message)
        return backend.read("Range", message, caller, is_local=request.serializable)

    def txn(message: bytes, caller: Caller) -> Awaitable[bytes]:
        request = parsed(pb.TxnRequest, message)
        operations = [*request.success, *request.failure]
        if any(each.WhichOneof("request") != "request_range" for each in operations):
            return backend.change("Txn", message, caller)
        is_local = bool(operations) and all(op.request_range.serializable for op in operations)
        return backend.read("ReadTxn", message, caller, is_local=is_local)

    async def keep_alive(call: Exchange) -> None:
        async for message in call.messages():
            await call.send(await backend.change("LeaseKeepAlive", message, call.caller))

    yield Method("/etcdserverpb.KV/Range", range_)
    yield Method("/etcdserverpb.KV/Txn", txn)
    for name in ("Put", "DeleteRange", "Compact"):
        yield Method(f"/etcdserverpb.KV/{name}", backend.changing(name))
    for name in ("LeaseGrant", "LeaseRevoke", "LeaseTimeToLive"):
        yield Method(f"/etcdserverpb.Lease/{name}", backend.changing(name))
    yield Method("/etcdserverpb.Lease/LeaseLeases", backend.reading("LeaseLeases"))
    yield Method("/etcdserverpb.Lease/LeaseKeepAlive", stream=keep_alive)
