"""A simulated etcd cluster, which replaces the network transport of Shoal's etcd client.

A single `kvstore.dialects.etcd.Etcd` implements the keys, leases, watches and errors. Three
simulated etcd members determine the cluster's availability. To serve a request other than a watch,
a member must be part of a quorum that has a leader. The loss of the leader causes an election, and
a new leader renews all leases. A write in flight during a failure may be applied, lost or delayed.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final

from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import EtcdError, RangeRequest
from shoal.runtime.etcd_api import pb, translation
from shoal.runtime.remote.etcd.transport import Metadata, RpcError
from shoal.testing.sim.host import Host
from shoal.testing.sim.network import RETRANSMISSION
from shoal.testing.sim.remote import ExternalStore
from shoal.testing.sim.trace import Kind

#: Seconds between two checks for expired leases, as in etcd.
TICK: Final = 0.5

#: The minimum and maximum duration of a leader election, in seconds.
ELECTION: Final = (1.0, 2.0)

_NO_LEADER: Final = "etcdserver: no leader"
_TIMED_OUT: Final = "etcdserver: request timed out"
_RESET: Final = "Connection reset by peer"


class EtcdCluster(ExternalStore):
    """A simulated etcd cluster with three members.

    Attributes:
        etcd: The keys, leases and watches, in a single copy that all three members share.
        leader: The name of the most recently elected leader.
        exchanges: The calls and streams that are open.
    """

    def __init__(self, world: Any) -> None:
        super().__init__(world, "etcd")
        self.etcd = Etcd()
        self.leader = self.names[0]
        self.exchanges: dict[_Exchange, None] = {}
        self._until: dict[tuple[str, str], float] = {}
        self._term, self._elected = 1, 0.0
        self._tick()

    @property
    def _now(self) -> float:
        return float(self.world.network.now)

    def suffers(self, effect: str, name: str) -> bool:
        """Return whether the etcd member `name` has an active fault of the kind `effect`.

        `effect` is "kill", "pause" or "partition".
        """
        return self._until.get((effect, name), 0.0) > self._now

    def _healthy(self) -> list[str]:
        effects = "kill", "pause", "partition"
        return [name for name in self.names if not any(self.suffers(it, name) for it in effects)]

    def has_leader(self, name: str) -> bool:
        """Return whether the etcd member `name` can reach an elected leader and a quorum.

        A member that is killed, paused or partitioned has no leader, and does not count toward the
        quorum.
        """
        healthy = self._healthy()
        is_elected = self.leader in healthy and self._now >= self._elected
        return name in healthy and len(healthy) > 1 and is_elected

    def _strike(self, effect: str, name: str, seconds: float) -> None:
        self._until[effect, name] = max(self._until.get((effect, name), 0.0), self._now + seconds)
        for exchange in tuple(self.exchanges):
            if effect == "kill" and exchange.server == name:
                exchange.fail(RpcError("UNAVAILABLE", _RESET))

    def share_fault(self, kind: str, at: float, host: str, seconds: float) -> None:
        """Let a fault on `host` also affect the simulated etcd cluster.

        Only some faults affect an etcd member; see `ExternalStore.share_fault`. A "reset" fault
        also breaks the host's connections to etcd.
        """
        super().share_fault(kind, at, host, seconds)
        for exchange in tuple(self.exchanges):
            if kind == "reset" and exchange.host.name == host:
                exchange.fail(RpcError("UNAVAILABLE", _RESET))

    def keys(self) -> list[str]:
        found = self.etcd.range(RangeRequest(b"\0", b"\0"))
        return [each.key.decode(errors="surrogateescape") for each in found.kvs]

    def compact(self) -> None:
        """Compact the history up to the current revision."""
        with suppress(EtcdError):
            self.etcd.compact(self.etcd.revision)

    def _tick(self) -> None:
        healthy, now = self._healthy(), round(self._now * 1000)
        if self.leader not in healthy and len(healthy) > 1:
            rng = self.world.network.rng
            self.leader, self._term = rng.choice(healthy), self._term + 1
            self._elected = self._now + rng.uniform(*ELECTION)
        if self.has_leader(self.leader):
            self.etcd.tick(now)
        else:
            for lease in self.etcd.lease_leases().leases:
                self.etcd.lease_keep_alive(lease, now=now)
        self._publish()
        self.world.later(TICK, self._tick)

    def _publish(self) -> None:
        for exchange in tuple(self.exchanges):
            exchange.flush()

    def header(self, revision: int) -> Any:
        return pb.ResponseHeader(cluster_id=1, revision=revision, raft_term=self._term)

    def execute(self, method: str, data: bytes) -> bytes | RpcError:
        """Execute the gRPC method `method`, and return the serialised response or an `RpcError`."""
        before = self.etcd.revision
        try:
            response = self._execute(method, data, round(self._now * 1000))
        except EtcdError as error:
            return RpcError(error.code.name, error.message)
        response.header.CopyFrom(self.header(self.etcd.revision))
        if self.etcd.revision != before:
            self._publish()
        return bytes(response.SerializeToString())

    def _execute(self, method: str, data: bytes, now: int) -> Any:  # noqa: PLR0911
        etcd, request = self.etcd, getattr(pb, f"{method}Request").FromString(data)
        match method:
            case "Range":
                return translation.range_response(etcd.range(translation.range_request(request)))
            case "Put":
                return translation.put_response(etcd.put(translation.put_request(request), now=now))
            case "DeleteRange":
                deletion = etcd.delete_range(translation.delete_range_request(request), now=now)
                return translation.delete_range_response(deletion)
            case "Txn":
                return translation.txn_response(etcd.txn(translation.txn_request(request), now=now))
            case "LeaseGrant":
                lease = etcd.lease_grant(request.TTL, request.ID, now=now)
                return pb.LeaseGrantResponse(ID=lease.id, TTL=lease.ttl)
            case "LeaseKeepAlive":
                ttl = etcd.lease_keep_alive(request.ID, now=now).ttl
                return pb.LeaseKeepAliveResponse(ID=request.ID, TTL=ttl)
            case "LeaseTimeToLive":
                left = etcd.lease_time_to_live(request.ID)
                return pb.LeaseTimeToLiveResponse(TTL=left.ttl, grantedTTL=left.granted_ttl)
            case _:
                assert method == "Authenticate", method
                return pb.AuthenticateResponse(token="simulated")  # noqa: S106


class _Exchange:
    """One simulated gRPC call or stream between a client and an etcd server.

    Messages in the same direction are delivered in order.
    """

    def __init__(self, channel: SimulatedChannel, receive: Callable[[Any], None]) -> None:
        self.channel, self.cluster = channel, channel.cluster
        self.host, self.server = channel.host, channel.server
        self.process = self.host.process
        self.is_closed = False
        self._world = self.cluster.world
        self._receive, self._context = receive, copy_context()
        self._queues: dict[bool, deque[Any]] = {True: deque(), False: deque()}
        self.cluster.exchanges[self] = None
        if self.cluster.suffers("kill", self.server):
            self.fail(RpcError("UNAVAILABLE", "Connection refused", is_sent=False))

    def send(self, message: bytes) -> None:
        if not self.is_closed:
            self._enqueue(message, is_request=True)

    def respond(self, message: bytes | RpcError) -> None:
        self._enqueue(message, is_request=False)

    def fail(self, error: RpcError) -> None:
        """Break the connection, discard the messages in flight, and deliver `error`."""
        for queue in self._queues.values():
            queue.clear()
        self.close()
        self._world.loop.call_soon(self._receive, error, context=self._context)

    def close(self) -> None:
        """Stop delivering responses to the client; a request in flight may still reach etcd."""
        self.is_closed = True
        self.cluster.exchanges.pop(self, None)

    def flush(self) -> None:
        """Close this gRPC call or stream if the client's process has exited.

        A watch stream overrides this method to send its pending responses as well.
        """
        if self.process.is_dead or self.process.has_ended:
            self.close()

    def serve(self, message: bytes) -> None:
        """Handle a client's message when it arrives at the simulated etcd server."""
        raise NotImplementedError

    def _ends(self, is_request: bool) -> tuple[str, str]:
        return (self.host.name, self.server) if is_request else (self.server, self.host.name)

    def _enqueue(self, message: object, *, is_request: bool) -> None:
        self._queues[is_request].append(message)
        if len(self._queues[is_request]) == 1:
            lag = self._world.network.lag(*self._ends(is_request))
            self._world.later(lag, self._arrive, is_request)

    def _arrive(self, is_request: bool) -> None:
        network, queue = self._world.network, self._queues[is_request]
        is_blocked = self.cluster.suffers("pause", self.server) or network.loses()
        if queue and (is_blocked or not network.reaches(*self._ends(is_request))):
            if is_request or not self.is_closed:
                self._world.later(RETRANSMISSION, self._arrive, is_request)
            return
        while queue:
            message = queue.popleft()
            if not is_request:
                if not self.is_closed:
                    self._world.loop.call_soon(self._receive, message, context=self._context)
            elif not self.cluster.suffers("kill", self.server):
                self.serve(message)


class _Call(_Exchange):
    def __init__(
        self, channel: SimulatedChannel, receive: Callable[[Any], None], path: str
    ) -> None:
        super().__init__(channel, receive)
        self._method = path.rpartition("/")[2]

    def serve(self, message: bytes) -> None:
        cluster = self.cluster
        if not cluster.has_leader(self.server):
            self.respond(RpcError("UNAVAILABLE", _NO_LEADER))
            return
        is_write = self._method in {"Put", "DeleteRange"} or (
            self._method == "Txn" and _has_writes(pb.TxnRequest.FromString(message))
        )
        if is_write and cluster.loses_write(self.server):
            self.respond(RpcError("UNAVAILABLE", _TIMED_OUT))
            return
        before = cluster.etcd.revision
        response = cluster.execute(self._method, message)
        if cluster.etcd.revision != before and cluster.loses_response(self.server):
            response = RpcError("UNAVAILABLE", _TIMED_OUT)
        self.respond(response)


def _has_writes(txn: Any) -> bool:
    return any(
        _has_writes(op.request_txn)
        if op.HasField("request_txn")
        else not op.HasField("request_range")
        for op in (*txn.success, *txn.failure)
    )


class _Watches(_Exchange):
    def __init__(self, channel: SimulatedChannel, receive: Callable[[Any], None]) -> None:
        self._stream = channel.cluster.etcd.watch()
        self._is_behind = False
        super().__init__(channel, receive)

    def close(self) -> None:
        super().close()
        self._stream.close()

    def serve(self, message: bytes) -> None:
        if self.is_closed:
            return
        request = pb.WatchRequest.FromString(message)
        if request.HasField("create_request"):
            self._stream.create(translation.watch_create_request(request.create_request))
        elif request.HasField("cancel_request"):
            self._stream.cancel(request.cancel_request.watch_id)
        else:
            self._stream.progress()
        self.flush()

    def flush(self) -> None:
        super().flush()
        cluster, world = self.cluster, self._world
        if self.is_closed or cluster.suffers("pause", self.server):
            return
        if cluster.suffers("partition", self.server):
            self.fail(RpcError("UNAVAILABLE", _NO_LEADER))
        elif world.network.now < self.process.watches_lost_until:
            self._is_behind |= bool(self._stream.numbers)
        elif self._is_behind:
            world.injected["watch"] += 1
            world.healed = max(world.healed, world.network.now)
            world.record(
                self.server, Kind.NOTE, f"compacts revisions that {self.host.name} has not received"
            )
            self.fail(RpcError("UNAVAILABLE", _RESET))
            cluster.compact()
        else:
            while (found := self._stream.poll()) is not None:
                response = pb.WatchResponse(
                    header=cluster.header(found.revision),
                    watch_id=found.watch_id,
                    created=found.created,
                    canceled=found.canceled,
                    compact_revision=found.compact_revision,
                    cancel_reason=found.cancel_reason,
                    events=map(translation.event, found.events),
                )
                self.respond(response.SerializeToString())


class SimulatedChannel:
    """A connection from a simulated host to an etcd member.

    The class implements `shoal.runtime.remote.etcd.transport.Channel`.
    """

    def __init__(self, cluster: EtcdCluster, host: Host, server: str) -> None:
        self.cluster = cluster
        self.host = host
        self.server = server

    async def call(self, path: str, request: bytes, metadata: Metadata, timeout: float) -> bytes:
        """Make a unary gRPC call, and return the serialised response or raise `RpcError`."""
        del metadata
        outcome: asyncio.Future[bytes | RpcError] = asyncio.get_running_loop().create_future()

        def receive(message: bytes | RpcError) -> None:
            if not outcome.done():
                outcome.set_result(message)

        call = _Call(self, receive, path)
        timer = outcome.get_loop().call_later(
            timeout, receive, RpcError("DEADLINE_EXCEEDED", "Deadline Exceeded")
        )
        try:
            call.send(request)
            response = await outcome
        finally:
            timer.cancel()
            call.close()
        if isinstance(response, RpcError):
            raise response
        return response

    def stream(
        self, path: str, metadata: Metadata, receive: Callable[[bytes | RpcError], None]
    ) -> _Exchange:
        """Open a stream, which passes each response or error to `receive`."""
        del metadata
        if not path.endswith("/Watch"):
            return _Call(self, receive, path)
        return _Watches(self, receive)

    def close(self) -> None:
        """Fail this channel's calls in flight and its open streams."""
        for exchange in tuple(self.cluster.exchanges):
            if exchange.channel is self:
                exchange.fail(RpcError("CANCELLED", "the channel is closed"))
