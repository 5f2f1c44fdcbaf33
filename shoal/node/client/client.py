"""Sends store requests to the servers, and retries until a response arrives or time runs out.

The client owns a Raft client session. During a leader change, a call waits for the new leader until
the call's timeout expires. Retries are safe, because a command's serial number in the session
prevents a second execution, and reads have no side effects.

If a call is cancelled, its command may still be applied. Each command carries a threshold: the
client awaits no response for any lower serial number. Once all earlier commands have finished, the
next command's threshold is above the cancelled command's serial number. After the servers apply
that next command, the cancelled command can no longer be executed.

Source: Raft dissertation 6.3 (sessions).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from random import Random
from typing import TYPE_CHECKING, Any, Final

from raft.sessions import Close, Register, Session, SessionFull
from raft.sessions import encode_request as encode_session_request
from shoal.coordination.errors import NoAnswer, OutcomeUnknown, StoreRefused
from shoal.engine.deadlines import DeadlineClock
from shoal.errors import describe_os_error
from shoal.net.addresses import format_address
from shoal.node.client.connection import ConnectionPool, Unsent, resolve
from shoal.node.client.leader import LeaderTracker
from shoal.node.client.watch_failover import NO_HISTORY, find_history
from shoal.node.cluster.server_tag import ServerInfo, Stage
from shoal.node.wire.framing import ENTRY_BYTES_MAX, ENTRY_HEAD_MAX, WireError
from shoal.node.wire.messages import Hello, RequestKind, encode_hello
from shoal.node.wire.responses import (
    Answer,
    Done,
    Gone,
    Opened,
    Oversized,
    Refused,
    Retry,
)
from shoal.node.wire.tls import TlsStream

if TYPE_CHECKING:
    from shoal.node.server.server import StoreServer

#: Minimum and maximum delay between two attempts, in seconds.
PAUSE: Final = (0.01, 0.1)

#: A warning is logged when a request has waited for `TOLD_AFTER` seconds, and at most once in
#: `TOLD_EVERY` seconds.
TOLD_AFTER, TOLD_EVERY = 3.0, 30.0

_BOOTSTRAPPING: Final = (Stage.NEW, Stage.PLEDGED)

LOGGER = logging.getLogger("shoal.node")


class OversizedResponse(StoreRefused):
    """The server executed the request, but the result was too large to return."""


class StoreClient:
    """Sends this node's requests to the store.

    Args:
        name: The node's name, for the servers' logs.
        servers: A function that returns the known servers by ID.
        local: The ID and the `StoreServer` of the local server, or None.
        rng: The random number generator for retry delays, and for choosing a server to contact
            while the leader is unknown.
        timeout: The default request timeout, in seconds.
        entry_size_max: Maximum size of a log entry, in bytes.
        encrypt: A function that returns the TLS stream for a connection to a server. The function
            returns None for a plaintext connection.

    Attributes:
        timeout: The default request timeout, in seconds.
        clock: The clock for request deadlines.
        repeated: Number of retries so far.
        why_alone: A function that explains why this node has discovered no other member. The
            function returns "" if the reason is unknown.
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
    ) -> None:
        self._name = name
        self._servers = servers
        self._local_id = "" if local is None else local[0]
        self._local = None if local is None else local[1]
        self._rng = rng
        self.clock = DeadlineClock()
        self.timeout = timeout
        self.repeated = 0
        self.why_alone: Callable[[], str] = str
        self._size_max = entry_size_max - ENTRY_HEAD_MAX
        self._leader_tracker = LeaderTracker(servers, self._local_id, rng, self.clock)
        self._connections = ConnectionPool(encode_hello(Hello("client", name)), encrypt, self.clock)
        self._session: Session | None = None
        self._told_at = -inf  # when a waiting request was last logged
        self._opening = asyncio.Lock()
        self._room = asyncio.Event()
        # Requests that are pending at the local server.
        self._pending_local: set[asyncio.Future[Answer]] = set()
        # The error message for all requests once the client is closed; "" until then.
        self._over = ""

    @property
    def servers(self) -> Mapping[str, ServerInfo]:
        """The known servers by ID."""
        return self._servers()

    @property
    def clusters(self) -> frozenset[str]:
        """The cluster IDs that live servers advertise. Bootstrapping servers are ignored."""
        tags = (known.server for known in self._servers().values() if known.is_alive)
        return frozenset(tag.cluster for tag in tags if tag.stage not in _BOOTSTRAPPING) - {""}

    async def write(self, request: bytes, *, timeout: float | None = None) -> bytes:
        """Send a write, and return the response. Retries never apply the write a second time.

        Raises:
            OutcomeUnknown: The request may have been applied, or may still be.
            NoAnswer: The request was not applied.
            StoreRefused: The request was rejected. The subclass `OversizedResponse` means instead
                that the request was applied, but its response was too large.
        """
        self.check_size(request)
        until = self._until(timeout)
        while True:
            session = self._session or await self._open(until)
            try:
                serial, entry = session.command(request)
            except SessionFull:
                self._room.clear()
                await self._wait_for_room(until)
                continue
            answer = await self._write_entry(session, serial, entry, until)
            if not isinstance(answer, Gone):
                return data_of(answer)

    def forward(
        self,
        request: bytes,
        on_done: Callable[[bytes], None],
        on_retry: Callable[[Coroutine[Any, Any, bytes]], None],
    ) -> Callable[[], None] | None:
        """Send a write to the leader without creating an asyncio task.

        The write is sent only if this client already has a Raft client session and an open
        connection to the leader.

        Args:
            request: The encoded write. The caller must already have checked its size with
                `check_size`.
            on_done: Called with the response if the first attempt succeeds.
            on_retry: Called if the first attempt fails. The argument is a coroutine that finishes
                the write in the same way as `write`, by retrying or by raising the error.

        Returns:
            A cancel function, which stops waiting for the response; the write may still be applied.
            If `on_retry` is called, the caller must call the cancel function once the coroutine has
            finished, to release the write's resources. If nothing was sent, the result is None, and
            the caller must use `write` instead.
        """
        server = self._leader_tracker.leader
        connection = self._connections.find_open(server, self._servers().get(server))
        if connection is None or (command := self.command(request)) is None:
            return None
        session, serial, entry = command
        began = self.clock.time()

        def on_response(outcome: Answer | ConnectionError) -> None:
            if type(outcome) is Done:
                self.release(session, serial)
                on_done(outcome.result)
                return
            if isinstance(outcome, ConnectionError):
                self._leader_tracker.lose(server, began)
            elif isinstance(outcome, Retry):
                self._leader_tracker.leader = outcome.leader or ""
            on_retry(self._resume(outcome, request, command, began + self.timeout))

        def abandon() -> None:
            connection.cancel(number)
            self.release(session, serial)

        number = connection.submit(RequestKind.WRITE, entry, on_response)
        return abandon

    async def _resume(
        self,
        outcome: Answer | ConnectionError,
        request: bytes,
        command: tuple[Session, int, bytes],
        until: float,
    ) -> bytes:
        """Handle a write that failed after `forward` sent it; `outcome` describes the failure.

        Retry the write if the failure is temporary or the session has expired. Otherwise raise the
        error.
        """
        if isinstance(outcome, (ConnectionError, Retry)):
            self.repeated += 1
            return await self.repeat(*command, until)
        if not isinstance(outcome, Gone):
            return data_of(outcome)
        if self._session is command[0]:  # the session has expired, so nothing was applied
            self._session = None
        return await self.write(request, timeout=until - self.clock.time())

    def command(self, request: bytes) -> tuple[Session, int, bytes] | None:
        """Assign a write to this client's session, for a caller that sends the write itself.

        Return the session, the command's serial number and the encoded request. The caller must
        later pass the session and the serial number to `release`. Return None if the session is not
        open, or is full.
        """
        session = self._session
        try:
            return None if session is None else (session, *session.command(request))
        except SessionFull:
            return None

    def release(self, session: Session, serial: int) -> None:
        """Mark the command with this serial number as finished in its session.

        Once all earlier commands have finished too, the client acknowledges this serial number in
        the session's next request. The servers then reject any delayed duplicate of the command.
        """
        session.answered(serial)
        self._room.set()

    async def register(self, until: float | None = None) -> Session:
        """Register a new Raft client session with the servers, and return the session.

        `until` is the deadline, measured on `clock`; None selects the default timeout.
        """
        request = encode_session_request(Register())
        answer, _ = await self._send(RequestKind.WRITE, request, until or self._until(None))
        if not isinstance(answer, Opened):
            raise StoreRefused(
                f"no session was opened: the server responded with {data_of(answer)!r}"
            )
        return Session(answer.session)

    async def repeat(self, session: Session, serial: int, entry: bytes, until: float) -> bytes:
        """Resend a command that a server may already have applied.

        Args:
            session: The Raft client session, with which the servers detect duplicate commands.
            serial: The command's serial number in the session.
            entry: The command, as encoded by the session.
            until: The deadline, as a value of `self.clock.time()`. If no response arrives by the
                deadline, `OutcomeUnknown` is raised.
        """
        return data_of(await self._write_entry(session, serial, entry, until, was_lost=True))

    async def _write_entry(
        self, session: Session, serial: int, entry: bytes, until: float, *, was_lost: bool = False
    ) -> Answer:
        """Send a command, and return the response.

        If the Raft client session has ended, the server responds with `Gone`. If the server rejects
        the attempt, the server responds with `Refused`. This method returns either response only if
        the command was certainly not applied. If an earlier attempt to send the command may have
        succeeded, the method raises `OutcomeUnknown` instead.
        """
        try:
            answer, is_lost = await self._send(RequestKind.WRITE, entry, until)
        except NoAnswer as error:
            if error.sent or was_lost:
                raise OutcomeUnknown(f"{error}; the command may have been applied") from error
            raise
        finally:
            self.release(session, serial)
        if isinstance(answer, Gone):
            if self._session is session:
                self._session = None
            if is_lost or was_lost:
                raise OutcomeUnknown("the session has ended; the command may have been applied")
        elif (is_lost or was_lost) and isinstance(answer, Refused):
            raise OutcomeUnknown(
                f"a retry was rejected ({answer.reason}); the command may have been applied"
            )
        return answer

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
        self.check_size(request)
        until = self._until(timeout)
        answer, _ = await self._send(kind, request, until)
        if kind is RequestKind.WATCH and answer == NO_HISTORY:
            ask = partial(self._attempt, kind=kind, data=request)
            try:
                with self.clock.limit(until):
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
        server = self._choose(kind, "")
        if not server:
            raise Unsent("no server is known")
        try:
            answer = await self._attempt(server, kind, data)
        except ConnectionError:
            self._leader_tracker.leader = ""
            raise
        if kind is RequestKind.WRITE:
            self._leader_tracker.leader = (
                (answer.leader or "") if isinstance(answer, Retry) else server
            )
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
        """Close the Raft client session and all connections.

        The Raft client session lets the servers detect duplicate writes. The request to close the
        session times out after 0.5 seconds. If that request fails, the servers evict the session
        later, when they need room in their session table.
        """
        session, self._session = self._session, None
        if session is not None and self._leader_tracker.leader and not self._over:
            request = encode_session_request(Close(session.id))
            with suppress(OSError):  # the session expires automatically
                async with asyncio.timeout(0.5):
                    await self._attempt(self._leader_tracker.leader, RequestKind.WRITE, request)
        self.end(why)

    def end(self, why: str) -> None:
        """Close all connections; fail pending and future `read` and `write` calls with `why`."""
        self._over = self._over or why
        for future in self._pending_local:
            if not future.done():
                future.set_exception(ConnectionError(why))
        self._connections.close()

    # --- internals

    def _until(self, timeout: float | None) -> float:
        return self.clock.time() + (self.timeout if timeout is None else timeout)

    async def _wait_for_room(self, until: float) -> None:
        try:
            with self.clock.limit(until):
                await self._room.wait()
        except TimeoutError:
            raise NoAnswer("too many commands are in flight", sent=False) from None

    async def _open(self, until: float) -> Session:
        """Return this client's Raft client session, and register one first if there is none.

        A retried registration may create a second session. The client uses only one of the two
        sessions. The unused session expires when the servers need room in their session table.
        """
        async with self._opening:
            if self._session is None:
                self._session = await self.register(until)
            return self._session

    async def _send(self, kind: RequestKind, data: bytes, until: float) -> tuple[Answer, bool]:
        """Send a request repeatedly, until a response other than `Retry` arrives.

        Return the response, and whether a server may already have executed the request during an
        earlier attempt. Raise `NoAnswer` at the deadline, or if the client is closed.
        """
        why, was_lost, server, since = "no server is known", False, "", inf
        # A request that is in flight at the deadline may still reach the server.
        with suppress(TimeoutError), self.clock.limit(until):
            while not self._over:
                server = self._choose(kind, server)
                began = self.clock.time()
                try:
                    if server:
                        answer = await self._attempt(server, kind, data)
                        if not isinstance(answer, Retry):
                            if kind is RequestKind.WRITE:
                                self._leader_tracker.leader = server
                            return answer, was_lost
                        why = answer.reason
                        self._leader_tracker.leader = answer.leader or ""
                        # A deposed leader doesn't know whether its entries get committed.
                        was_lost = was_lost or kind is RequestKind.WRITE
                except Unsent as error:
                    why = self._unreached(server, describe_os_error(error.__cause__ or error))
                    self._leader_tracker.lose(server, began)
                except ConnectionError as error:
                    why, was_lost = str(error), True
                    self._leader_tracker.lose(server, began)
                since = min(since, began)
                self._tell(why, since)
                await asyncio.sleep(self._rng.uniform(*PAUSE))
                self.repeated += 1
        if server and since == inf:  # the first attempt was still in flight
            why = f"the server {server} did not respond"
        raise NoAnswer(self._over or self._explained(why), sent=was_lost or bool(server))

    def _explained(self, why: str) -> str:
        """Return the error message `why`, with a likely cause added if gossip suggests one.

        One such cause is that too few servers are alive. If the cluster is still waiting for
        servers to bootstrap, return a message about that instead of `why`.
        """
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

    def _unreached(self, server: str, reason: str) -> str:
        known = self._servers().get(server)
        where = "" if known is None else f" at {format_address(known.address)}"
        return f"{server} can't be reached{where}: {reason or 'no answer'}"

    def _tell(self, why: str, since: float) -> None:
        """Log a warning with the reason `why` if a request has waited over `TOLD_AFTER` seconds.

        `since` is the time of the request's first attempt. At most one warning is logged in
        `TOLD_EVERY` seconds.
        """
        now = self.clock.time()
        if now - since > TOLD_AFTER and now - self._told_at > TOLD_EVERY:
            self._told_at = now
            LOGGER.warning(
                "%s: a call is waiting for the store: %s", self._name, self._explained(why)
            )

    def _choose(self, kind: RequestKind, last: str) -> str:
        """Return the server to contact, or "" if none is known.

        `last` is the server of the previous attempt, or "" for the first attempt. A subclass may
        override this method.
        """
        return self._leader_tracker.choose(kind, last)

    def _attempt(self, server: str, kind: RequestKind, data: bytes) -> Awaitable[Answer]:
        """Send a request to a server once.

        Raises:
            Unsent: The request was not sent.
            ConnectionError: The request was sent, and may or may not have been executed.
        """
        if self._local is not None and server == self._local_id:
            return self._send_local(self._local, kind, data)
        return self._send_remote(server, kind, data)

    def _send_remote(self, server: str, kind: RequestKind, data: bytes) -> Awaitable[Answer]:
        """Send a request to a remote server over a network connection."""
        return self._connections.send(server, self._servers().get(server), kind, data)

    async def _send_local(self, local: StoreServer, kind: RequestKind, data: bytes) -> Answer:
        """Send a request to this node's own server, without a network connection."""
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        number = local.submit(kind, data, partial(resolve, future))
        self._pending_local.add(future)
        try:
            return await future
        except asyncio.CancelledError:
            local.forget(number)
            raise
        finally:
            self._pending_local.discard(future)


def data_of(answer: Answer) -> bytes:
    """Return the payload of a response.

    Raises:
        StoreRefused: The request was rejected, or the response was too large.
    """
    if isinstance(answer, Done):  # several times faster than a class pattern
        return answer.result
    match answer:
        case Oversized():
            raise OversizedResponse(
                "the request was executed, but its response is too large: request less data"
            )
        case Refused(reason):
            raise StoreRefused(reason)
        case _:
            raise WireError(f"unexpected response type: {answer}")
