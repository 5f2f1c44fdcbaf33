"""The clients' store interface for etcd, implemented with `grpcio` and etcd's messages."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from typing import Any

import grpc
from attrs import define

from shoal.runtime.servers.etcd.messages import pb
from tests.nemesis.history import Change
from tests.nemesis.stores import Held, Nothing, Unsure, WatchLost

#: Seconds that a call may take.
TIMEOUT = 5.0

#: Codes for requests that were not carried out.
REFUSED = {grpc.StatusCode.NOT_FOUND, grpc.StatusCode.FAILED_PRECONDITION}


@define
class _Lease:
    """A lock's lease, which is valid at least until `until`."""

    fencing: int = 0
    until: float = 0.0

    @property
    def is_held(self) -> bool:
        return time.monotonic() < self.until


class EtcdStore:
    """An etcd client for the given addresses, which switches servers after a failed call."""

    def __init__(self, addresses: list[str]) -> None:
        # By default gRPC waits ever longer before it tries a dead server again.
        options = [("grpc.max_reconnect_backoff_ms", 500)]
        self._channels = cycle(
            [grpc.aio.insecure_channel(address, options=options) for address in addresses]
        )
        self._channel = next(self._channels)

    async def _call(self, path: str, request: Any, answer: Any, *, timeout: float) -> Any:
        call = self._channel.unary_unary(
            path, request_serializer=type(request).SerializeToString, response_deserializer=answer
        )
        try:
            return await call(request, timeout=timeout)
        except grpc.aio.AioRpcError as error:
            self._channel = next(self._channels)
            raise (Nothing if error.code() in REFUSED else Unsure) from error

    async def _keys(self, method: str, request: Any, answer: Any) -> Any:
        return await self._call(
            f"/etcdserverpb.KV/{method}", request, answer.FromString, timeout=TIMEOUT
        )

    async def get(self, key: str) -> tuple[str, int] | None:
        """See `Store`."""
        try:
            found = await self._keys("Range", pb.RangeRequest(key=key.encode()), pb.RangeResponse)
        except Unsure as error:  # a read changes nothing
            raise Nothing from error
        return next(((each.value.decode(), each.mod_revision) for each in found.kvs), None)

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """See `Store`."""
        put = pb.PutRequest(key=key.encode(), value=value.encode())
        if revision is None:
            await self._keys("Put", put, pb.PutResponse)
            return True
        had = pb.Compare(
            key=key.encode(), result=pb.Compare.EQUAL, target=pb.Compare.MOD, mod_revision=revision
        )
        request = pb.TxnRequest(compare=[had], success=[pb.RequestOp(request_put=put)])
        done = await self._keys("Txn", request, pb.TxnResponse)
        return bool(done.succeeded)

    @asynccontextmanager
    async def lock(self, name: str, ttl: float) -> AsyncIterator[Held]:
        """See `Store`."""
        sent = time.monotonic()
        granted = await self._call(
            "/etcdserverpb.Lease/LeaseGrant",
            pb.LeaseGrantRequest(TTL=int(ttl)),
            pb.LeaseGrantResponse.FromString,
            timeout=TIMEOUT,
        )
        lease = _Lease(until=sent + granted.TTL)
        keeper = asyncio.create_task(self._keep(lease, granted.ID, granted.TTL))
        try:
            taken = await self._call(
                "/v3lockpb.Lock/Lock",
                pb.LockRequest(name=name.encode(), lease=granted.ID),
                pb.LockResponse.FromString,
                timeout=6 * TIMEOUT,
            )
            lease.fencing = taken.header.revision
            yield lease
        finally:
            keeper.cancel()
            with suppress(Nothing, Unsure):
                await self._call(
                    "/etcdserverpb.Lease/LeaseRevoke",
                    pb.LeaseRevokeRequest(ID=granted.ID),
                    pb.LeaseRevokeResponse.FromString,
                    timeout=TIMEOUT,
                )

    async def _keep(self, lease: _Lease, number: int, ttl: int) -> None:
        """Keep a lease alive."""
        while True:
            sent = time.monotonic()
            call = self._channel.stream_stream(
                "/etcdserverpb.Lease/LeaseKeepAlive",
                request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
                response_deserializer=pb.LeaseKeepAliveResponse.FromString,
            )
            with suppress(grpc.aio.AioRpcError):
                async for kept in call(iter([pb.LeaseKeepAliveRequest(ID=number)]), timeout=1.0):
                    if kept.TTL > 0:
                        lease.until = sent + kept.TTL
                    break
            await asyncio.sleep(ttl / 4)

    async def watch(self, prefix: str) -> AsyncIterator[Change]:
        """See `Store`. After a failure, the watch resumes on another server."""
        after = 0
        while True:
            create = pb.WatchCreateRequest(
                key=prefix.encode(),
                range_end=_end(prefix),
                start_revision=after + 1 if after else 0,
            )
            call = self._channel.stream_stream(
                "/etcdserverpb.Watch/Watch",
                request_serializer=pb.WatchRequest.SerializeToString,
                response_deserializer=pb.WatchResponse.FromString,
            )()
            try:
                await call.write(pb.WatchRequest(create_request=create))
                async for answer in call:
                    if answer.compact_revision:
                        raise WatchLost
                    after = max(after, answer.header.revision if answer.created else 0)
                    for event in answer.events:
                        value = event.kv.value.decode() if event.type == pb.Event.PUT else None
                        after = event.kv.mod_revision
                        yield Change(after, event.kv.key.decode(), value)
            except grpc.aio.AioRpcError:
                self._channel = next(self._channels)
                await asyncio.sleep(0.2)


def _end(prefix: str) -> bytes:
    data = prefix.encode()
    return data[:-1] + bytes([data[-1] + 1])
