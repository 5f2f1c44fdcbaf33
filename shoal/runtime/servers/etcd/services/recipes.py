"""The Lock and Election services, which admit one holder at a time, in request order.

Each contender writes a key whose prefix is the name of the lock or election. The key is attached to
the contender's lease. The owner of the oldest key holds the lock or is the leader. Every other
contender waits for the deletion of the key that was created just before its own key. Clients that
implement the same recipe themselves, such as `etcdctl lock`, can therefore share a lock or an
election with clients of these services.

Source: etcd client/v3/concurrency, server/etcdserver/api/{v3lock,v3election}.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from kvstore.dialects.etcd.messages import Code, EtcdError, WatchCreateRequest
from shoal.runtime.etcd_api.translation import key_value
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import Backend, encoded, parsed
from shoal.runtime.servers.etcd.services.watches import Watching
from shoal.runtime.servers.etcd.state.permissions import READ
from shoal.runtime.servers.etcd.web.calls import Caller, Exchange, Method

#: The TTL in seconds of the lease that is granted if the client provides none.
TTL: Final = 60

_CREATED: Final = {"sort_target": "CREATE"}


class Recipes:
    """The Lock and Election services of one server.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
        watching: The server's watches.
    """

    def __init__(self, backend: Backend, watching: Watching) -> None:
        self._backend = backend
        self._watching = watching

    def methods(self) -> Iterable[Method]:
        """Return the gRPC methods of etcd's Lock and Election services."""
        yield Method("/v3lockpb.Lock/Lock", self.lock)
        yield Method("/v3lockpb.Lock/Unlock", self.unlock)
        yield Method("/v3electionpb.Election/Campaign", self.campaign)
        yield Method("/v3electionpb.Election/Proclaim", self.proclaim)
        yield Method("/v3electionpb.Election/Leader", self.leader)
        yield Method("/v3electionpb.Election/Observe", stream=self.observe)
        yield Method("/v3electionpb.Election/Resign", self.resign)

    async def lock(self, message: bytes, caller: Caller) -> bytes:
        """Serve etcd's `Lock` RPC: wait until the client holds the lock.

        The response contains the key that represents the client's ownership of the lock.
        """
        request = parsed(pb.LockRequest, message)
        own = await self._stand_in_line(request.name, request.lease, b"", caller)
        return encoded(pb.LockResponse(header=self._backend.header(), key=own.key))

    async def unlock(self, message: bytes, caller: Caller) -> bytes:
        """Release a lock."""
        await self._backend.do("DeleteRange", caller, key=parsed(pb.UnlockRequest, message).key)
        return encoded(pb.UnlockResponse(header=self._backend.header()))

    async def campaign(self, message: bytes, caller: Caller) -> bytes:
        """Serve `Campaign`: wait until the client is the election's leader, and then respond."""
        request = parsed(pb.CampaignRequest, message)
        own = await self._stand_in_line(request.name, request.lease, request.value, caller)
        leader = pb.LeaderKey(
            name=request.name, key=own.key, rev=own.create_revision, lease=own.lease
        )
        return encoded(pb.CampaignResponse(header=self._backend.header(), leader=leader))

    async def proclaim(self, message: bytes, caller: Caller) -> bytes:
        """Serve `Proclaim`: update the election leader's value without a new election."""
        request = parsed(pb.ProclaimRequest, message)
        leader = _leader_in(request)
        put = pb.PutRequest(key=leader.key, value=request.value, lease=leader.lease)
        done = await self._if_created(leader.key, leader.rev, caller, request_put=put)
        if not done.succeeded:
            raise EtcdError(Code.UNKNOWN, "election: not leader")
        return encoded(pb.ProclaimResponse(header=self._backend.header()))

    async def leader(self, message: bytes, caller: Caller) -> bytes:
        """Serve `Leader`: return the key and value of the named election's current leader."""
        found = await self._first(parsed(pb.LeaderRequest, message).name, caller)
        if found is None:
            raise EtcdError(Code.UNKNOWN, "election: no leader")
        return encoded(pb.LeaderResponse(header=self._backend.header(), kv=found))

    async def observe(self, call: Exchange) -> None:
        """Serve `Observe`: stream the election leader's key and value, now and on each change."""
        async for message in call.messages():
            name = parsed(pb.LeaderRequest, message).name
            while True:
                await self._observe_term(name, call)

    async def _observe_term(self, name: bytes, call: Exchange) -> None:
        """Wait until the election `name` has a leader, then stream the value of the leader's key.

        The value is sent to the client once at the start, and again after each write to the key.
        Return when the key is deleted or the watch is cancelled.
        """
        backend, (start, end) = self._backend, _below(name)
        request = pb.RangeRequest(
            key=start, range_end=end, limit=1, sort_order="ASCEND", **_CREATED
        )
        found = await backend.ask("Range", request, call.caller)
        key = found.kvs[0].key if found.kvs else None
        if key is not None:
            await call.send(encoded(pb.LeaderResponse(header=found.header, kv=found.kvs[0])))
        user = backend.user(call.caller)
        watched = WatchCreateRequest(start, end, start_revision=found.header.revision + 1)
        async with self._watching.following(watched) as next_response:
            while not (response := await next_response()).canceled:
                backend.users.check_keys(user, READ, start, end)
                for change in response.events:
                    key = key or change.kv.key
                    if change.kv.key != key:
                        continue
                    if change.type == "DELETE":
                        return
                    header, kv = backend.header(change.kv.mod_revision), key_value(change.kv)
                    await call.send(encoded(pb.LeaderResponse(header=header, kv=kv)))

    async def resign(self, message: bytes, caller: Caller) -> bytes:
        """Give up the leadership of an election."""
        leader = _leader_in(parsed(pb.ResignRequest, message))
        delete = pb.DeleteRangeRequest(key=leader.key)
        await self._if_created(leader.key, leader.rev, caller, request_delete_range=delete)
        return encoded(pb.ResignResponse(header=self._backend.header()))

    # --- internals

    async def _stand_in_line(self, name: bytes, lease: int, value: bytes, caller: Caller) -> Any:
        """Write the client's key under the prefix `name/`; wait until the prefix has no older key.

        Return the `KeyValue` of the client's key.
        """
        if not lease:
            lease = (await self._backend.do("LeaseGrant", caller, TTL=TTL)).ID
        start, end = _below(name)
        key = b"%b%x" % (start, lease)
        put = pb.PutRequest(key=key, value=value, lease=lease)
        await self._if_created(key, 0, caller, request_put=put)
        own = await self._first(key, caller, is_exact=True)
        if own is not None and own.value != value:  # a repeated campaign proclaims its value
            await self._if_created(key, own.create_revision, caller, request_put=put)
        try:
            while own is not None:
                older = await self._backend.ask(
                    "Range",
                    pb.RangeRequest(
                        key=start,
                        range_end=end,
                        limit=1,
                        max_create_revision=own.create_revision - 1,
                        sort_order="DESCEND",
                        **_CREATED,
                    ),
                    caller,
                )
                if not older.kvs:
                    return own
                deletion = WatchCreateRequest(
                    older.kvs[0].key, start_revision=older.header.revision + 1, filters=("NOPUT",)
                )
                async with self._watching.following(deletion) as next_response:
                    await next_response()
                own = await self._first(key, caller, is_exact=True)
        except BaseException:  # the client has stopped waiting
            await self._backend.do("DeleteRange", caller, key=key)
            raise
        raise EtcdError(Code.UNKNOWN, "mutex: session is expired")

    async def _first(self, name: bytes, caller: Caller, *, is_exact: bool = False) -> Any:
        """Return the `KeyValue` under `name/` with the lowest create revision, or None.

        If `is_exact` is true, return the `KeyValue` of the key `name` itself instead.
        """
        key, end = (name, b"") if is_exact else _below(name)
        request = pb.RangeRequest(key=key, range_end=end, limit=1, sort_order="ASCEND", **_CREATED)
        found = await self._backend.ask("Range", request, caller)
        return found.kvs[0] if found.kvs else None

    async def _if_created(self, key: bytes, revision: int, caller: Caller, **operation: Any) -> Any:
        """Run an operation if `key` has the create revision `revision`.

        Revision 0 requires that the key does not exist.
        """
        compare = pb.Compare(key=key, target="CREATE", create_revision=revision)
        return await self._backend.do(
            "Txn", caller, compare=[compare], success=[pb.RequestOp(**operation)]
        )


def _below(name: bytes) -> tuple[bytes, bytes]:
    """Return the start and the exclusive end of the range of keys with the prefix `name/`."""
    return name + b"/", name + b"0"


def _leader_in(request: Any) -> Any:
    if not request.HasField("leader"):
        raise EtcdError(Code.UNKNOWN, '"leader" field must be provided')
    return request.leader
