"""The metadata `hasleader`, by which a client asks to be refused while there is no leader.

The client can then go to another server instead of waiting, or of watching a stale copy.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Final

from kvstore.dialects.etcd.messages import Code
from shoal.etcd.services.backend import Backend
from shoal.etcd.state.users import refused
from shoal.etcd.web.calls import Caller, Exchange, Method

#: Election timeouts without a leader after which streams end.
LEADERLESS: Final = 3


class LeaderGuard:
    """Refuses calls and ends streams that require a leader.

    Args:
        backend: The state.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._streams: set[asyncio.Timeout] = set()

    def guarded(self, method: Method) -> Method:
        """Return the method with the check."""
        respond, stream = method.respond, method.stream

        def guarded_respond(message: bytes, caller: Caller) -> Awaitable[bytes]:
            assert respond is not None
            self._requires_leader(caller)
            return respond(message, caller)

        async def guarded_stream(call: Exchange) -> None:
            assert stream is not None
            scope = asyncio.timeout(None)
            try:
                async with scope:
                    if self._requires_leader(call.caller):
                        self._streams.add(scope)
                    await stream(call)
            except TimeoutError:
                if scope.expired():
                    raise refused("no leader", Code.UNAVAILABLE) from None
                raise
            finally:
                self._streams.discard(scope)

        if respond is None:
            return Method(method.path, stream=guarded_stream)
        return Method(method.path, guarded_respond)

    async def monitor(self) -> None:
        """End the streams when there has been no leader for some time, until cancelled."""
        missing = 0
        while True:
            await asyncio.sleep(self._backend.settings.election_timeout / 1000)
            missing = 0 if self._backend.node.raft.leader else missing + 1
            while missing >= LEADERLESS and self._streams:
                self._streams.pop().reschedule(0)

    def _requires_leader(self, caller: Caller) -> bool:
        """Return whether a call requires a leader; refuse the call if there is none."""
        if caller.metadata.get(b"hasleader") != b"true":
            return False
        if not self._backend.node.raft.leader:
            raise refused("no leader", Code.UNAVAILABLE)
        return True
