"""The read barrier, which delays a read until the server's replica is up to date.

The table shows the messages that one read requires:

| consistency mode | on the leader | on a follower |
|---|---|---|
| default | no message, while the leader's lease is valid | one request to the leader |
| `consistent` | one heartbeat round | one request to the leader, and one heartbeat round |

A read in the default mode is handled like a `consistent` read if the leader has no valid lease, or
if the follower's replica lags behind.

Source: Consul's documentation of its consistency modes; Raft dissertation 6.4 and 6.4.1.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import TYPE_CHECKING, Final

from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Done
from shoal.runtime.servers.consul.state.replica import LEASED

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.node import ConsulNode

#: Seconds that a follower waits for the leader's commit index. The follower then falls back to
#: ReadIndex, which works even if the leader changes.
_TIMEOUT: Final = 0.25
#: Seconds for which lease reads are not attempted after a server has declined one.
_BACKOFF: Final = 1.0


class SharedCall:
    """Calls an async function once on behalf of several concurrent callers.

    Each caller requests the call with `join`. The call starts in the next event-loop iteration, and
    is shared by the callers that have joined by then. A caller therefore never waits for a call
    that was already running when the caller joined.

    Args:
        call: The function to call.
    """

    def __init__(self, call: Callable[[], Awaitable[object]]) -> None:
        self._call = call
        self._waiting: list[asyncio.Future[None]] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def join(self) -> asyncio.Future[None]:
        """Request a call of the wrapped function; return a future that completes after the call.

        All callers that join before the call starts share that call. If the call raises an
        exception, the future raises the same exception.
        """
        loop = asyncio.get_running_loop()
        if not self._waiting:
            self._tasks.add(loop.create_task(self._run()))
        future: asyncio.Future[None] = loop.create_future()
        self._waiting.append(future)
        return future

    async def _run(self) -> None:
        waiting, self._waiting, task = self._waiting, [], asyncio.current_task()
        try:
            await self._call()
            for future in waiting:
                if not future.done():  # otherwise its caller was cancelled
                    future.set_result(None)
        except Exception as error:  # noqa: BLE001 - raised in each caller
            for future in waiting:
                if not future.done():
                    future.set_exception(error)
        finally:  # this task is cancelled when the agent stops: the callers must not wait forever
            for future in waiting:
                future.cancel()
            self._tasks.discard(task)


class LeaseReads:
    """Uses the Raft leader lease to decide whether the local replica may serve a read.

    This class applies to reads in Consul's default consistency mode.

    Args:
        node: The agent's node.
    """

    def __init__(self, node: ConsulNode) -> None:
        self._node = node
        self._declined_at = -inf

    def is_held(self) -> bool:
        """Return whether the leader lease allows a local read now; see `ConsulNode.lease_index`."""
        return self._node.lease_index() is not None

    async def is_up_to_date(self) -> bool:
        """Return whether the local replica has every write acknowledged before this call.

        A follower requests the leader's commit index, and compares it with the local applied index.
        The result can be False even if the replica is up to date. For example, the leader may have
        no valid lease, or may not respond in time.
        """
        store = self._node.machine.store
        assert store is not None
        raft, requests = store.raft, self._node.requests
        if raft.leader is None or raft.leader == raft.id:
            return self.is_held()
        # A follower with unapplied entries probably needs a heartbeat to learn the commit index.
        if store.machine.applied_index < raft.last_index or self._is_backing_off():
            return False
        try:
            with requests.clock.limit(requests.clock.time() + _TIMEOUT):
                answer = await requests.read_from(raft.leader, LEASED)
        except OSError:  # includes the timeout
            answer = None
        index = self._payload(answer.result if isinstance(answer, Done) else b"")
        return index is not None and store.machine.applied_index >= int.from_bytes(index)

    async def read_remote(self, call: bytes) -> bytes | None:
        """Send an encoded read from a client agent to a server, and return the encoded result.

        The server executes the read only if it holds a valid leader lease or is the only voter;
        otherwise the result is None. For `_BACKOFF` seconds after a server has declined such a
        read, this method returns None without sending a request.

        Raises:
            ShoalError: No server responds.
        """
        if self._is_backing_off():
            return None
        return self._payload(await self._node.requests.read(LEASED + call, kind=RequestKind.STALE))

    def _is_backing_off(self) -> bool:
        return asyncio.get_running_loop().time() < self._declined_at + _BACKOFF

    def _payload(self, response: bytes) -> bytes | None:
        """Return the encoded result in `response`, the response to a Raft lease read.

        Return None, and suspend lease reads for `_BACKOFF` seconds, if `response` has no result.
        For example, the server may hold no lease.
        """
        if response.startswith(LEASED):
            return response[len(LEASED) :]
        self._declined_at = asyncio.get_running_loop().time()
        return None
