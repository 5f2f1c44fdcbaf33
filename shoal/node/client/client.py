"""Sends requests to the servers, for many callers at once, until they are answered.

Owns the session, and repeats what was not answered. A caller notices a change of leader only by the
wait: a command is executed once however often it is sent, because its session numbers it, and a
read changes nothing. If a caller is cancelled, its command is executed before any later one of this
node, or never.

Source: Raft dissertation 6.3 (sessions).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from random import Random
from typing import TYPE_CHECKING, Final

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

#: Least and greatest seconds between two attempts.
PAUSE: Final = (0.01, 0.1)

#: Seconds after which the log tells what a request waits for, and seconds between two such lines.
TOLD_AFTER, TOLD_EVERY = 3.0, 30.0

_BOOTSTRAPPING: Final = frozenset({Stage.NEW, Stage.PLEDGED})

LOGGER = logging.getLogger("shoal.node")


class OversizedResponse(StoreRefused):
    """The server executed the request, but could not return the result."""


class StoreClient:
    """Sends this node's requests to the store.

    Args:
        name: The node's name, for the servers' logs.
        servers: Returns the known servers by their ids.
        local: The id and the service of our own server, or None.
        rng: Chooses the server to ask first, and the length of pauses.
        timeout: Seconds after which a request fails, by default.
        entry_size_max: The most bytes of an entry.
        encrypt: Returns what encrypts a connection to a server; None for a plain one.

    Attributes:
        timeout: The same.
        clock: Says until when requests wait.
        repeated: How often a request was sent again.
        why_alone: Returns why no other member was found; "" if that is unknown.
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
        encrypt: Callable[[ServerInfo], TlsStream | None] = lambda _: None,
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
        self._told_at = -inf  # when the log last told what a request waits for
        self._opening = asyncio.Lock()
        self._room = asyncio.Event()
        # Requests that our own server has not answered yet.
        self._pending_local: set[asyncio.Future[Answer]] = set()
        # Why every request fails from now on; "" until then.
        self._over = ""

    @property
    def clusters(self) -> frozenset[str]:
        """The IDs of the bootstrapped clusters to which the live servers belong."""
        tags = (known.server for known in self._servers().values() if known.is_alive)
        return frozenset(tag.cluster for tag in tags if tag.stage not in _BOOTSTRAPPING) - {""}

    async def write(self, request: bytes, *, timeout: float | None = None) -> bytes:
        """Have a request applied exactly once, and return the answer.

        Raises:
            OutcomeUnknown: It may have been applied, or may still be.
            NoAnswer: It was not applied.
            StoreRefused: The store refused it.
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

    async def register(self, until: float | None = None) -> Session:
        """Open one more session, for a caller who numbers commands by itself."""
        request = encode_session_request(Register())
        answer, _ = await self._send(RequestKind.WRITE, request, until or self._until(None))
        if not isinstance(answer, Opened):
            raise StoreRefused(f"no session was opened: {data_of(answer)!r}")
        return Session(answer.session)

    async def repeat(self, session: Session, serial: int, entry: bytes, until: float) -> bytes:
        """Send a command again of which a server may have executed an earlier copy.

        Args:
            session: The command's session.
            serial: Its number there.
            entry: The command, as its session made it.
            until: When it fails. The errors are those of `write`.
        """
        return data_of(await self._write_entry(session, serial, entry, until, was_lost=True))

    async def _write_entry(
        self, session: Session, serial: int, entry: bytes, until: float, *, was_lost: bool = False
    ) -> Answer:
        """Return the answer to a command; `Gone` only if it was not executed."""
        try:
            answer, is_lost = await self._send(RequestKind.WRITE, entry, until)
        except NoAnswer as error:
            if error.sent or was_lost:
                raise OutcomeUnknown(f"{error}; the command may have been applied") from error
            raise
        finally:
            session.answered(serial)
            self._room.set()
        if isinstance(answer, Gone):
            if self._session is session:
                self._session = None
            if is_lost or was_lost:
                raise OutcomeUnknown("the session has ended; the command may have been applied")
        return answer

    async def read(
        self,
        request: bytes,
        *,
        kind: RequestKind = RequestKind.READ,
        timeout: float | None = None,
    ) -> bytes:
        """Return the answer to an encoded read.

        Raises:
            NoAnswer: No answer came in time.
            StoreRefused: The answer would be too large, or the read is malformed.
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
        """Ask one server, once, and return its answer; the caller asks again if need be.

        Raises:
            ConnectionError: The server may have executed the request or not.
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
        """Send one server a stale read, once.

        Raises:
            ConnectionError: The server did not respond.
        """
        return await self._attempt(server, RequestKind.STALE, request)

    def check_size(self, request: bytes) -> None:
        """Refuse what servers could not replicate, before anything is sent."""
        if len(request) > self._size_max:
            text = f"the request has {len(request)} bytes, and at most {self._size_max} are allowed"
            raise StoreRefused(text)

    async def close(self, why: str = "the node has left") -> None:
        """Close the session, if the leader answers at once, and all connections."""
        session, self._session = self._session, None
        if session is not None and self._leader_tracker.leader and not self._over:
            request = encode_session_request(Close(session.id))
            with suppress(OSError):  # it expires by itself
                async with asyncio.timeout(0.5):
                    await self._attempt(self._leader_tracker.leader, RequestKind.WRITE, request)
        self.end(why)

    def end(self, why: str) -> None:
        """End all requests, with `why` as their error."""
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
        """Return the session, opened if need be; if two were opened, the unused one expires."""
        async with self._opening:
            if self._session is None:
                self._session = await self.register(until)
            return self._session

    async def _send(self, kind: RequestKind, data: bytes, until: float) -> tuple[Answer, bool]:
        """Ask until a server answers; return the answer, and whether an earlier one was lost."""
        why, was_lost, server, since = "no server is known", False, "", inf
        # A request that is under way by then may still arrive.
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
        raise NoAnswer(self._over or self._explained(why), sent=was_lost or bool(server))

    def _explained(self, why: str) -> str:
        """Return the last failure of a request, with what gossip reveals about its cause."""
        live = [known.server for known in self._servers().values() if known.is_alive]
        if not live:
            return f"{why} ({cause})" if (cause := self.why_alone()) else why
        expect = max(tag.expect for tag in live)
        if len(live) < expect and not self.clusters:
            missing = expect - len(live)
            return f"the cluster waits for {missing} more of {expect} servers to bootstrap"
        return why

    def _unreached(self, server: str, reason: str) -> str:
        known = self._servers().get(server)
        where = "" if known is None else f" at {format_address(known.address)}"
        return f"{server} can't be reached{where}: {reason or 'no answer'}"

    def _tell(self, why: str, since: float) -> None:
        """Log why a request waits, if it has waited for long."""
        now = self.clock.time()
        if now - since > TOLD_AFTER and now - self._told_at > TOLD_EVERY:
            self._told_at = now
            LOGGER.warning("%s: a call waits for the store: %s", self._name, self._explained(why))

    def _choose(self, kind: RequestKind, last: str) -> str:
        """Return the server to ask; "" if none is known."""
        return self._leader_tracker.choose(kind, last)

    async def _attempt(self, server: str, kind: RequestKind, data: bytes) -> Answer:
        """Ask a server once.

        Raises:
            Unsent: The request was not sent.
            ConnectionError: It was sent, and may have been executed or not.
        """
        if self._local is not None and server == self._local_id:
            return await self._send_local(self._local, kind, data)
        return await self._connections.send(server, self._servers().get(server), kind, data)

    async def _send_local(self, local: StoreServer, kind: RequestKind, data: bytes) -> Answer:
        """Ask the server in this process."""
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        number = local.submit(kind, data, lambda answer: resolve(future, answer))
        self._pending_local.add(future)
        try:
            return await future
        except asyncio.CancelledError:
            local.forget(number)
            raise
        finally:
            self._pending_local.discard(future)


def data_of(answer: Answer) -> bytes:
    """Return the bytes of an answer.

    Raises:
        StoreRefused: The answer is a refusal, or was too large.
    """
    match answer:
        case Done(data):
            return data
        case Oversized():
            raise OversizedResponse(
                "the request was executed, but its response is too large: request less data"
            )
        case Refused(reason):
            raise StoreRefused(reason)
        case _:
            raise WireError(f"unexpected response type: {answer}")
