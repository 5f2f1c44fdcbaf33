"""Rejects the calls that this server should not serve, so that clients fail over to another server.

While there is no leader, a call with the metadata `hasleader` is rejected, so that the client
neither blocks on this server nor watches a stale replica. A learner serves only `Status`,
`Snapshot`, serializable `Range` requests, and gRPC's health check and reflection. A server that has
halted or diverged serves only `Status` and gRPC's own methods.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Final

from kvstore.dialects.etcd.messages import Code
from shoal.base import timeouts
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import Backend, parsed
from shoal.runtime.servers.etcd.state.users import refused
from shoal.runtime.servers.etcd.web.calls import Caller, Exchange, Method

#: The number of election timeouts without a leader after which the server closes the gRPC streams
#: that require a leader.
LEADERLESS: Final = 3

#: The path suffixes of the methods that a learner always serves.
_FOR_LEARNERS: Final = ("/Status", "/Snapshot")


class LeaderGuard:
    """Rejects gRPC calls that require a leader while no leader is known.

    A call requires a leader if the client sets `hasleader` in the gRPC metadata. Open streams that
    require a leader are closed after `LEADERLESS` election timeouts without a leader.

    If this server is a learner, most calls are rejected even if a leader is known; see `guarded`.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        # The open streams, and whether each requires a leader.
        self._streams: dict[asyncio.Timeout, bool] = {}

    def guarded(self, method: Method) -> Method:
        """Wrap a gRPC method so that it rejects calls that this server should not serve.

        A call with the metadata `hasleader` is rejected while no leader is known. A learner serves
        only `Status`, `Snapshot`, serializable `Range` requests, and gRPC's health check and
        reflection.
        """
        respond, stream, backend = method.respond, method.stream, self._backend
        is_for_learners = method.path.startswith("/grpc.") or method.path.endswith(_FOR_LEARNERS)
        needs_state = not (method.path.startswith("/grpc.") or method.path.endswith("/Status"))

        def check_role(message: bytes) -> None:
            if needs_state and (problem := backend.node.problem):
                raise refused(problem, Code.UNAVAILABLE)
            if backend.member_id in backend.copy.state.learners and not is_for_learners:
                is_range = method.path.endswith("/Range")
                if not (is_range and parsed(pb.RangeRequest, message).serializable):
                    raise refused("rpc not supported for learner", Code.UNAVAILABLE)

        def guarded_respond(message: bytes, caller: Caller) -> Awaitable[bytes]:
            assert respond is not None
            check_role(message)
            self._requires_leader(caller)
            return respond(message, caller)

        async def guarded_stream(call: Exchange) -> None:
            assert stream is not None
            check_role(b"")
            scope = timeouts.timeout(None)
            try:
                async with scope:
                    self._streams[scope] = self._requires_leader(call.caller)
                    await stream(call)
            except TimeoutError:
                if scope.expired():
                    raise refused(backend.node.problem or "no leader", Code.UNAVAILABLE) from None
                raise
            finally:
                self._streams.pop(scope, None)

        if respond is None:
            return Method(method.path, stream=guarded_stream)
        return Method(method.path, guarded_respond)

    async def monitor(self) -> None:
        """Check once per election timeout whether a leader is known, until cancelled.

        After `LEADERLESS` election timeouts without a leader, close the streams that require a
        leader. Close all streams if this server has halted or diverged.
        """
        missing = 0
        while True:
            await asyncio.sleep(self._backend.settings.election_timeout / 1000)
            missing = 0 if self._backend.node.raft.leader else missing + 1
            problem = self._backend.node.problem
            if problem or missing >= LEADERLESS:
                for scope in [each for each, needs in self._streams.items() if needs or problem]:
                    del self._streams[scope]
                    scope.reschedule(0)

    def _requires_leader(self, caller: Caller) -> bool:
        """Return whether the client set the gRPC metadata `hasleader` to require a leader.

        Raise `EtcdError` if the call requires a leader and no leader is known.
        """
        if caller.metadata.get(b"hasleader") != b"true":
            return False
        if not self._backend.node.raft.leader:
            raise refused("no leader", Code.UNAVAILABLE)
        return True
