"""`StoreClient` routes requests to the servers, and retries them until their deadline.

Every request takes the same path, whether its server is in this process or remote: a `Call` sends
the attempts over a `Channel`, and a `Request` decides what each response means. A write that starts
together with or right after concurrent writes waits until the loop's iteration ends, to join a
`Batch`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from random import Random
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvstore.codec.codec import encode_command
from kvstore.commands import SessionRenew
from raft.sessions import Close, encode_request
from raft.sessions.requests import OUTSTANDING_MAX
from shoal.base import timeouts
from shoal.base.engine.deadlines import DeadlineClock
from shoal.base.net.addresses import format_address
from shoal.base.net.tls import TlsStream
from shoal.coordination.errors import NoAnswer, StoreRefused
from shoal.errors import describe_os_error
from shoal.runtime.node.admission import Admission
from shoal.runtime.node.client.backoff import Backoff
from shoal.runtime.node.client.batch import Batch, next_batch
from shoal.runtime.node.client.call import Call
from shoal.runtime.node.client.connection import Channel, ConnectionPool, Dial, OnResponse, resolve
from shoal.runtime.node.client.leader import LeaderTracker
from shoal.runtime.node.client.pending import Decode, PendingRequest, plain
from shoal.runtime.node.client.request import (
    ClientSessions,
    OversizedResponse,
    Registration,
    Request,
    Unsent,
    Write,
    outcome_of,
)
from shoal.runtime.node.client.watch_failover import NO_HISTORY, find_history
from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.state.versions import VERSIONS
from shoal.runtime.node.wire.batches import BYTES_MAX, COMMAND_BYTES_MAX, COMMANDS_MAX, Batching
from shoal.runtime.node.wire.framing import ENTRY_BYTES_MAX, ENTRY_HEAD_MAX
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Gone, Retry

if TYPE_CHECKING:
    from shoal.runtime.node.server.server import StoreServer

__all__ = ["OversizedResponse", "StoreClient", "data_of"]

#: A renewal's backoff is at most this fraction of the time for which it has failed, and therefore
#: of its session's TTL.
RENEWAL_BACKOFF: Final = 0.03

#: A warning is logged when a request has waited for `TOLD_AFTER` seconds, and at most once in
#: `TOLD_EVERY` seconds.
TOLD_AFTER, TOLD_EVERY = 3.0, 30.0

#: Maximum number of Raft client sessions of a server, which writes for many clients. Any other
#: client has one session.
SESSIONS_MAX: Final = 16

#: Seconds that `close` waits for the servers to close the client's sessions.
CLOSE_TIMEOUT: Final = 0.5

#: How a renewal begins: the array's header, the format and the kind of the command.
_RENEWAL: Final = encode_command(SessionRenew(()))[:3]

_BATCHES_SINCE: Final = min(number for number, row in VERSIONS.items() if row.has_batches)

LOGGER = logging.getLogger("shoal.node")

T = TypeVar("T")


class LocalChannel:
    """The `Channel` to the server in this process."""

    def __init__(self, server: StoreServer) -> None:
        self.server = server
        self.submit = server.submit

    def cancel(self, number: int) -> bool:
        """Abandon a request, which the server has always received."""
        self.server.forget(number)
        return True

    def is_sent(self, number: int) -> bool:  # noqa: ARG002 - as in `Channel`
        return True


class _EndedSession:
    """The `Channel` of a write whose session must not be named to the client's new cluster."""

    def __init__(self) -> None:
        self._response: asyncio.Handle | None = None

    def submit(self, _kind: RequestKind, _data: bytes, on_response: OnResponse, /) -> int:
        self._response = asyncio.get_running_loop().call_soon(on_response, Gone())
        return 0

    def cancel(self, number: int) -> bool:  # noqa: ARG002
        assert self._response is not None
        self._response.cancel()
        return False

    def is_sent(self, number: int) -> bool:  # noqa: ARG002
        return False


class StoreClient:
    """Sends this node's requests to the store.

    Args:
        name: The node's name, for the servers' logs.
        servers: A function that returns the known servers by ID.
        local: The ID and the `StoreServer` of the local server, or None.
        rng: Chooses retry delays, and a server while the leader is unknown.
        timeout: The default request timeout, in seconds.
        entry_size_max: Maximum size of a log entry, in bytes.
        encrypt: Returns the TLS stream for a new connection, or None for plaintext.
        dial: Connects to a server; by default, at the address that the server advertises.
        cluster: Returns the ID of the cluster to use, or "" for the first that a server states.
            When it changes, the client abandons its connections and sessions.

    Attributes:
        timeout: The default request timeout, in seconds.
        clock: The clock for request deadlines.
        tracker: Chooses the server for each attempt.
        backoff: Chooses the delay before each retry.
        repeated: Number of retries so far.
        why_alone: Explains why this node has discovered no other member; "" if that is unknown.
    """

    def __init__(
        self,
        name: str,
        servers: Callable[[], Mapping[str, ServerInfo]],
        local: tuple[str, StoreServer] | None,
        *,
        rng: Random,
        timeout: float,
        entry_size_max: int = ENTRY_BYTES_MAX,
        encrypt: Callable[[], TlsStream | None] = lambda: None,
        dial: Dial | None = None,
        cluster: Callable[[], str] = str,
    ) -> None:
        self._name = name
        self._servers = servers
        self._local_id = "" if local is None else local[0]
        self._local = None if local is None else LocalChannel(local[1])
        self.backoff = Backoff(rng)
        self.clock = DeadlineClock()
        self.timeout = timeout
        self.repeated = 0
        self.why_alone: Callable[[], str] = str
        # Returns a description if only servers of another cluster are alive, and otherwise "".
        self.why_replaced: Callable[[], str] = str
        # Called when the client moves to another cluster, before any write can be applied there.
        self.on_move: Callable[[], None] = lambda: None
        # Called with the client's cluster when a session has been opened.
        self.on_session: Callable[[str], None] = lambda _: None
        self._size_max = entry_size_max - ENTRY_HEAD_MAX
        self.tracker = LeaderTracker(servers, self._local_id, rng, self.clock)
        self._chosen_cluster = cluster
        self._has_moved = False
        self._connections = ConnectionPool(
            name, encrypt, self.clock, dial, lambda: self.backoff.is_long_outage(self.clock.time())
        )
        self._sessions = ClientSessions()
        self._sessions_max = 1 if local is None else SESSIONS_MAX
        self._registration: Call[bytes] | None = None
        # Ordered sets: all calls, the writes that wait for a session, and single attempts.
        self._calls: dict[Call[Any], None] = {}
        self._waiting: OrderedDict[Call[Any], None] = OrderedDict()
        self._attempts: dict[asyncio.Future[Answer], None] = {}
        self._admission: Admission[Call[Any]] = Admission(self._start, self.clock.time)
        self._is_admitting = self._will_admit = False
        self._is_busy = False  # whether several writes started in the last gathering
        # The number of writes that may still join batches. It bounds the responses to cache.
        self._batch_room = self._sessions_max * OUTSTANDING_MAX
        self._told_at = -inf  # when a waiting request was last logged
        # The error message for all requests once the client is closed; "" until then.
        self._over = ""

    @property
    def servers(self) -> Mapping[str, ServerInfo]:
        """The known servers, by ID."""
        return self._servers()

    @property
    def clusters(self) -> frozenset[str]:
        """The ID of the client's cluster, if it has one."""
        return frozenset({self._cluster()}) - {""}

    @property
    def store_version(self) -> int | None:
        """The highest store version that a connected server reports; None if none has replied.

        Any thread may read it.
        """
        versions = [each.store_version for each in self._connections.statements]
        if self._local is not None:
            versions.append(self._local.server.store_version)
        return max(versions, default=None)

    # --- requests

    def begin_write(
        self,
        request: bytes,
        decode: Decode[T],
        timeout: float | None = None,
        source: Hashable = None,
        batching: Batching = Batching.NEVER,
    ) -> PendingRequest[T]:
        """Start a write, which is applied at most once. A cancelled write may still be applied.

        `decode` receives the response, or one of the errors of `write`, and returns the result.
        The writes of one `source` start in order, and sources share the capacity fairly. By
        default, renewals are one source and all other writes are another.

        Raises:
            StoreRefused: The request is too large.
        """
        self.check_size(request)
        now = self.clock.time()
        deadline = now + (self.timeout if timeout is None else timeout)
        batching = batching if len(request) <= COMMAND_BYTES_MAX else Batching.NEVER
        call = Call(self, Write(self._sessions, request, deadline, batching), decode, now)
        self._calls[call] = None
        source = request.startswith(_RENEWAL) if source is None else source
        self._admission.submit(call, len(request), source)
        return call

    def begin_read(
        self,
        request: bytes,
        decode: Decode[T],
        kind: RequestKind = RequestKind.READ,
        timeout: float | None = None,
    ) -> Call[T]:
        """Start a read, which is linearizable by default; see `begin_write` and `read`."""
        self.check_size(request)
        now = self.clock.time()
        deadline = now + (self.timeout if timeout is None else timeout)
        call = Call(self, Request(kind, request, deadline), decode, now)
        self._calls[call] = None
        self._start(call)
        return call

    async def write(
        self,
        request: bytes,
        *,
        timeout: float | None = None,
        source: Hashable = None,
        batching: Batching = Batching.NEVER,
    ) -> bytes:
        """Send a write, and return the response. Retries never apply the write a second time.

        Raises:
            OutcomeUnknown: The request may have been applied, or may still be.
            NoAnswer: The request was not applied.
            StoreRefused: The request was rejected. The subclass `OversizedResponse` means instead
                that the request was applied, but its response was too large.
        """
        return await self.begin_write(request, plain, timeout, source, batching)

    async def read(
        self,
        request: bytes,
        *,
        kind: RequestKind = RequestKind.READ,
        timeout: float | None = None,
    ) -> bytes:
        """Send an encoded read and return the response.

        Raises:
            NoAnswer: No response arrived in time, or the client is closed.
            StoreRefused: The server rejected the request, or the request or its response is too
                large.
        """
        deadline = self.clock.time() + (self.timeout if timeout is None else timeout)
        result = await self.begin_read(request, plain, kind, timeout)
        if kind is not RequestKind.WATCH or result != NO_HISTORY.result:
            return result
        ask = partial(self._attempt, kind=kind, data=request)
        try:
            with self.clock.limit(deadline):
                answer = await find_history(lambda: {} if self._over else self._servers(), ask)
        except TimeoutError:
            raise NoAnswer("no up-to-date server responded", sent=True) from None
        if self._over:
            raise NoAnswer(self._over, sent=True)
        return data_of(answer)

    async def send_once(self, kind: RequestKind, data: bytes) -> Answer:
        """Send a request to one server and return the response, without retrying.

        Raises:
            ConnectionError: No server is known, or no response arrived. If the request was sent,
                the server may have executed it.
        """
        server, began = self.tracker.choose(kind, ""), self.clock.time()
        if not server:
            raise Unsent("no server is known")
        try:
            answer = await self._attempt(server, kind, data)
        except ConnectionError as error:
            self.tracker.observe(kind, server, error, began)
            raise
        self.tracker.observe(kind, server, answer, began)
        return answer

    async def read_from(self, server: str, request: bytes) -> Answer:
        """Send a stale read to the given server, without retrying.

        Raises:
            ConnectionError: The server did not respond.
        """
        return await self._attempt(server, RequestKind.STALE, request)

    def check_size(self, request: bytes) -> None:
        """Reject a request that is too large to replicate, before it is sent."""
        if len(request) > self._size_max:
            text = f"the request has {len(request)} bytes, and at most {self._size_max} are allowed"
            raise StoreRefused(text)

    async def close(self, why: str = "the node has left") -> None:
        """Close the Raft client sessions and all connections.

        If closing a session fails, the servers evict it when they need room in their table.
        """
        self._follow()
        sessions, self._sessions.open = self._sessions.open, []
        try:
            with suppress(OSError):
                async with timeouts.timeout(CLOSE_TIMEOUT):
                    while sessions and (leader := self.tracker.leader):
                        request = encode_request(Close(sessions.pop().id))
                        await self._attempt(leader, RequestKind.WRITE, request)
        finally:
            self.end(why)

    def end(self, why: str) -> None:
        """Close all connections; fail pending and future requests with `why`."""
        self._over = self._over or why
        for call in tuple(self._calls):
            call.fail(self._over)
        for future in self._attempts:
            resolve(future, ConnectionError(why))
        self._connections.close()

    def _start(self, call: Call[Any]) -> None:
        if self._over:
            call.fail(self._over)
        elif call.request.batching and (self._sessions.in_flight or self._waiting or self._is_busy):
            self._waiting[call] = None
            if not self._will_admit:
                self._admit_soon()
        elif self._waiting and type(call.request) is Write:
            self._waiting[call] = None  # keeps the order of its source
        else:
            call.attempt()

    async def _attempt(self, server: str, kind: RequestKind, data: bytes) -> Answer:
        """Send a request once; raise `ConnectionError`, or its subclass `Unsent`, on failure."""
        self._follow()
        channel = None if self._over else self._channel(server)
        if channel is None:
            raise Unsent(self._over or "the server is no longer known")
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        number = channel.submit(kind, data, partial(resolve, future))
        self._attempts[future] = None
        try:
            return await future
        except asyncio.CancelledError:
            channel.cancel(number)
            raise
        finally:
            del self._attempts[future]

    def _cluster(self) -> str:
        return self._chosen_cluster() or self._connections.cluster

    def _follow(self) -> None:
        """Move to the current cluster, where a session's ID may belong to another client."""
        connections = self._connections
        former, connections.cluster = connections.cluster, self._cluster()
        if former and former != connections.cluster:
            LOGGER.warning("%s: moving from cluster %s to %s", self._name, former, self._cluster())
            self._has_moved, self._sessions.open = True, []
            self.tracker.leader = self._local_id
            connections.close()
            self.on_move()

    def _channel(self, server: str) -> Channel | None:
        if server == self._local_id:
            return self._local
        return self._connections.channel(server, self._servers().get(server))

    # --- for `Call`

    def route(self, request: Request, last: str) -> tuple[str, Channel | None]:
        """Return the server for the next attempt and its channel, given the previous server."""
        if self._cluster() != self._connections.cluster:
            self._follow()
        if self._has_moved and request.has_lost_session:
            return last, _EndedSession()
        server = self.tracker.choose(request.kind, last)
        return server, self._local if server == self._local_id else self._channel(server)

    def await_session(self, call: Call[Any]) -> None:
        """Attempt a write again once a session has room for it."""
        self._waiting[call] = None
        self._register(call)

    def requeue(self, writes: Sequence[Call[Any]]) -> None:
        """Send the writes that their batch did not execute, before all that are waiting."""
        for write in reversed(writes):
            self._waiting[write] = None
            self._waiting.move_to_end(write, last=False)
        self._admit()

    def forget(self, call: Call[Any]) -> None:
        """Drop a call that is ending, and pass its place in a session to a waiting write."""
        del self._calls[call]
        if type(call) is Batch:
            self._batch_room += call.size
        if self._waiting:
            self._waiting.pop(call, None)
            if self._waiting:
                if not self._will_admit:
                    self._admit()
            elif not self._sessions.open and self._registration is not None:
                registration, self._registration = self._registration, None
                registration.cancel()
        self._admission.release(call)

    def retry_delay(self, call: Call[Any], response: Answer | ConnectionError | None) -> float:
        """Record why an attempt failed, and return the seconds until the next one.

        `response` is None if there was no server to send the request to.
        """
        self.repeated += 1
        if response is None:
            call.problem = "no server is known"
        elif isinstance(response, Unsent):
            known = self._servers().get(call.server)
            where = "" if known is None else f" at {format_address(known.address)}"
            reason = describe_os_error(response.__cause__ or response) or "no answer"
            call.problem = f"{call.server} can't be reached{where}: {reason}"
        elif isinstance(response, ConnectionError):
            call.problem = str(response)
        elif isinstance(response, Retry):
            call.problem = response.reason
        else:  # the write moves to a new session
            return 0.0
        now = self.clock.time()
        if now - call.failing_since > TOLD_AFTER and now - self._told_at > TOLD_EVERY:
            self._told_at = now
            text = "%s: a call is waiting for the store: %s"
            LOGGER.warning(text, self._name, self.explain(call))
        leader = response.leader if isinstance(response, Retry) else None
        if leader and leader != call.server and self.tracker.is_usable(leader):
            return self.backoff.after_redirect()
        limit = (call.request.deadline - now) / 2
        if call.request.payload.startswith(_RENEWAL):
            limit = RENEWAL_BACKOFF * (now - call.failing_since)
        return self.backoff.after_failure(now, limit)

    def explain(self, call: Call[Any]) -> str:
        """Return why a call has no outcome yet, with a likely cause if gossip suggests one."""
        if self._admission.is_waiting(call):  # the oldest call shows why
            call = next(it for it in self._calls if isinstance(it.request, Write))
            if not (call.batch or call).problem and self._sessions.open:
                return "too many commands are in flight"
        if (call.batch or call) in self._waiting:
            if self._sessions.open or self._registration is None:
                return "too many commands are in flight"
            call = self._registration
        sender = call.batch or call
        why = sender.problem or f"the server {sender.server} did not respond"
        live = [known.server for known in self._servers().values() if known.is_alive]
        if not live:
            return f"{why} ({cause})" if (cause := self.why_alone()) else why
        expect = max(tag.expect for tag in live)
        if len(live) < expect and not self.clusters:
            missing = expect - len(live)
            return f"the cluster is waiting for {missing} more of {expect} servers to bootstrap"
        if 2 * len(live) <= (total := len(self._servers())):
            return f"{why} (only {len(live)} of {total} known servers are alive)"
        return why

    # --- sessions

    def _register(self, write: Call[Any]) -> None:
        if self._registration is None and len(self._sessions.open) < self._sessions_max:
            now = self.clock.time()
            request = Registration(self._sessions, max(write.request.deadline, now + self.timeout))
            call = self._registration = Call(self, request, plain, now)
            self._calls[call] = None
            call.add_done_callback(self._registered)
            call.attempt()

    def _registered(self, registration: Call[bytes]) -> None:
        if registration is not self._registration:
            return
        self._registration = None
        if (error := registration.exception()) is None:
            self.on_session(self._connections.cluster)
        if error is None or isinstance(error, NoAnswer):  # a waiting write registers again
            self._admit()
        elif not self._sessions.open and not self._over:
            for call in tuple(self._waiting):
                call.abort(error)

    def _admit_soon(self) -> None:
        self._will_admit = True
        if self._local is None or self._local.server.is_over:
            asyncio.get_running_loop().call_soon(self._admit_gathered)
        else:  # in time for the server's next append and sync
            self._local.server.defer(self._admit_gathered)

    def _admit_gathered(self) -> None:
        self._will_admit, self._is_busy = False, len(self._waiting) > 1
        self._admit()

    def _admit(self) -> None:
        """Attempt the waiting writes in order, while a session has room."""
        if self._is_admitting:
            return
        self._is_admitting = True
        try:
            while self._waiting and not self._over:
                call = next(iter(self._waiting))
                if not self._sessions.has_room:
                    self._register(call)
                    return
                if call.request.batching and (self.store_version or 0) >= _BATCHES_SINCE:
                    if not self._batch_room:
                        return
                    call = self._batch() or call
                self._waiting.pop(call, None)
                call.began = self.clock.time()
                call.attempt()
        finally:
            self._is_admitting = False

    def _batch(self) -> Batch | None:
        """Move the first waiting writes into a batch, unless the first must go alone."""
        count, size = min(COMMANDS_MAX, self._batch_room), min(BYTES_MAX, self._size_max)
        writes = next_batch(self._waiting, count, size)
        if len(writes) < 2:
            return None
        for write in writes:
            del self._waiting[write]
        self._batch_room -= len(writes)
        batch = Batch(self, self._sessions, writes, self.clock.time())
        self._calls[batch] = None
        return batch


def data_of(answer: Answer) -> bytes:
    """Return the payload of a response.

    Raises:
        StoreRefused: The request was rejected, or the response was too large.
    """
    return plain(outcome_of(answer))
