"""Sends operations over one connection, in batches, and retries them on a new connection.

Each batch of writes has a number. The database keeps the results of a sender's last batch, and
answers a retry with them after a new, replicated commit.
"""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from math import inf
from typing import Any, Final, Generic, TypeVar
from uuid import uuid4

from shoal.base.engine.mailbox import resolve
from shoal.coordination.backends.lease import boot_time
from shoal.coordination.errors import NoAnswer, OutcomeUnknown, StoreRefused
from shoal.errors import NotRunning, Refused
from shoal.remote.base import CLOSED
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.inline import move_to_loop
from shoal.runtime.remote.postgresql.link import Failure, Link, Unfinished
from shoal.runtime.remote.postgresql.requests import Op

#: Seconds after which the client abandons a connection that has not responded. This exceeds
#: two waits of `lock_timeout`, so that abandoned statements do not pile up. A timeout doubles it.
ATTEMPT_TIME = 3.0

#: Seconds for which a write is retried at most. The database keeps a receipt for an hour.
RETRY_TIME: Final = 600.0

#: The first and the longest pause between attempts, in seconds.
PAUSES: Final = (0.01, 0.5)

#: The limits of a batch. Each transaction in it is a subtransaction, and more than 64 of those slow
#: down the whole server.
BATCH_SIZE, BATCH_BYTES = 32, 1 << 20

_dumps: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode

_L = TypeVar("_L", bound=Link)


@dataclass(eq=False)
class _Request:
    text: str
    is_write: bool
    is_sent: bool = False
    outcome: asyncio.Future[Any] | None = None


@dataclass
class _Batch:
    requests: list[_Request]
    number: int | None  # None for reads
    started: float
    is_in_doubt: bool = False

    def finish(self, outputs: list[Any]) -> None:
        for request, output in zip(self.requests, outputs, strict=True):
            assert request.outcome is not None
            resolve(request.outcome, output)


class Sender(Generic[_L]):
    """One connection and the requests that wait for it.

    Attributes:
        connection: The last connection that was opened.
        problem: Why the last attempt failed.
    """

    def __init__(
        self,
        backend: BackgroundStore,
        connect: Callable[[], Awaitable[_L]],
        schema: str,
        timeout: float,
    ) -> None:
        self.connection: _L | None = None
        self.problem = ""
        self._backend, self._connect, self._timeout = backend, connect, timeout
        # At level 1 of the schema, `read` sets no timeout itself.
        settings = "set_config('lock_timeout', '1250ms', true)"
        self._read = f'SELECT "{schema}".read($1) FROM {settings}'.encode()  # noqa: S608
        self._write = f'CALL "{schema}".write($1, $2, $3, NULL)'.encode()
        self._id, self._number = uuid4().hex.encode(), 0
        self._queue: dict[_Request, None] = {}
        self._worker: asyncio.Task[None] | None = None
        self._connecting: asyncio.Task[_L] | None = None
        self._in_use = threading.Lock()
        self._is_retired = False

    async def call(self, op: Op, *, is_write: bool) -> Any:
        """Queue an operation, and return its output. Call this on the background I/O thread."""
        self._backend.check_running()
        request = _Request(_dumps(op), is_write)
        self._queue[request] = None
        if self._worker is None:
            self._worker = self._backend.spawn(self._work())
        try:
            return await self._outcome(request, self._timeout)
        finally:
            self._queue.pop(request, None)

    def try_acquire(self) -> bool:
        """Reserve this sender for one `call_here`, from any thread. Never mix this with `call`."""
        if not self._in_use.acquire(blocking=False):
            return False
        if self._is_retired:
            self._in_use.release()
            return False
        return True

    def retire(self) -> bool:
        """Make `try_acquire` fail from now on, and return whether the last caller has finished."""
        self._is_retired = True
        return not self._in_use.locked()

    async def call_here(self, op: Op, *, is_write: bool) -> Any:
        """Make the first attempt on the caller's thread, which saves two thread switches."""
        # A caller that is cancelled twice does not wait for the background I/O thread. Whichever
        # thread acquires `duty` therefore releases the sender.
        duty = threading.Lock()
        try:
            batch = self._batch([_Request(_dumps(op), is_write)])
            if (connection := self._connected(batch)) is not None:
                try:
                    outputs = await self._attempt(connection, batch, ATTEMPT_TIME, self._timeout)
                except Unfinished:
                    raise self._error(batch.requests[0]) from None
                if outputs is not None:
                    return outputs[0]
            await move_to_loop()
            return await self._backend.run(self._retry(batch, duty))
        finally:
            if duty.acquire(blocking=False):
                self._release()

    def _release(self) -> None:
        self._in_use.release()
        if self._backend.stopped:
            self.close()

    async def _retry(self, batch: _Batch, duty: threading.Lock) -> Any:
        (request,) = batch.requests
        if self._backend.stopped or not duty.acquire(blocking=False):
            raise self._error(request)
        task = self._backend.spawn(self._deliver(batch))
        task.add_done_callback(lambda _: self._release())
        try:
            return await self._outcome(request, batch.started + self._timeout - boot_time())
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def _outcome(self, request: _Request, timeout: float) -> Any:
        request.outcome = asyncio.get_running_loop().create_future()
        timer = request.outcome.get_loop().call_later(timeout, self._fail, request)
        try:
            return await request.outcome
        finally:
            timer.cancel()

    def _error(self, request: _Request) -> Exception:
        why = self._backend.stopped or self.problem or "PostgreSQL has not responded"
        if request.is_write and request.is_sent:
            return OutcomeUnknown(f"the write may or may not have been applied: {why}")
        return NotRunning(why) if why == CLOSED else NoAnswer(why, sent=request.is_sent)

    def _fail(self, request: _Request, error: Exception | None = None) -> None:
        if request.outcome is not None and not request.outcome.done():
            request.outcome.set_exception(error or self._error(request))

    def _batch(self, requests: list[_Request]) -> _Batch:
        self._number += requests[0].is_write
        return _Batch(requests, self._number if requests[0].is_write else None, boot_time())

    async def _work(self) -> None:
        try:
            while self._queue:
                is_write, size = next(iter(self._queue)).is_write, 0
                requests: list[_Request] = []
                for request in self._queue:
                    if len(requests) == BATCH_SIZE or size > BATCH_BYTES:
                        break
                    if request.is_write == is_write:
                        requests.append(request)
                        size += len(request.text)
                for request in requests:
                    del self._queue[request]
                await self._deliver(self._batch(requests))
        finally:
            self._worker = None

    async def _deliver(self, batch: _Batch) -> None:
        """Retry a batch for as long as a caller waits for it."""
        pause, limit, refusal = PAUSES[0], ATTEMPT_TIME, None
        try:
            while waiting := [it for it in batch.requests if it.outcome and not it.outcome.done()]:
                if not batch.is_in_doubt:  # a write that has raised `NoAnswer` must not be sent
                    batch.requests, batch.started = waiting, boot_time()
                elif boot_time() > batch.started + RETRY_TIME:
                    return
                began = boot_time()
                if (connection := self._connected(batch)) is None:
                    if await self._reconnect():
                        continue
                elif (outputs := await self._attempt(connection, batch, limit)) is not None:
                    batch.finish(outputs)
                    return
                elif boot_time() - began >= limit:  # the statement may just be slow
                    limit *= 2
                await asyncio.sleep(pause)
                pause = min(2 * pause, PAUSES[1])
        except Refused as error:
            self.problem, refusal = str(error), None if batch.is_in_doubt else error
        finally:
            for request in batch.requests:
                self._fail(request, refusal)

    def _connected(self, batch: _Batch) -> _L | None:
        """Return the open connection. A write to one that the server has closed is in doubt."""
        if (connection := self.connection) is None or connection.is_closed:
            return None
        if batch.number is not None:
            connection.check()
        return None if connection.is_closed else connection

    async def connect(self) -> _L:
        """Return an open connection. Call this on the background I/O thread.

        The attempt outlives its caller, or callers with short timeouts would pile up connections.
        """
        if self.connection is not None and not self.connection.is_closed:
            return self.connection
        if self._connecting is None or self._connecting.done():
            self._connecting = self._backend.spawn(self._replace_connection())
        attempt = self._connecting
        await asyncio.wait([attempt])  # On Python 3.14, `shield` logs an abandoned failure.
        return attempt.result()

    async def _replace_connection(self) -> _L:
        self.connection = await self._connect()
        return self.connection

    async def _reconnect(self) -> bool:
        try:
            await self.connect()
        except Failure as error:
            self.problem = str(error)
            return False
        return True

    async def _attempt(
        self, connection: Link, batch: _Batch, timeout: float, wait: float = inf
    ) -> Any:
        """Return the batch's outputs, or None after a transient failure.

        Raises:
            StoreRefused: The database has rolled back this attempt.
        """
        ops = f"[{','.join([request.text for request in batch.requests])}]".encode()
        for request in batch.requests:
            request.is_sent = True
        limits = timeout, wait
        try:
            if batch.number is not None:
                receipt = self._id, b"%d" % batch.number
                response = await connection.execute(self._write, [ops, *receipt], *limits)
            elif (response := await connection.execute(self._read, [ops], *limits)) is None:
                response = await connection.execute(self._write, [ops, None, None], *limits)
        except Failure as error:
            # After any other error, the server may be a standby, or its schema another one.
            if error.state != "55P03":
                connection.close()
            if not error.is_transient:
                text = f"PostgreSQL rejects the request: {error}"
                raise StoreRefused(". ".join(filter(None, (text, connection.advice)))) from None
            self.problem, batch.is_in_doubt = str(error), batch.number is not None
            return None
        assert response is not None
        self.problem = ""
        return json.loads(str(response, "ascii"))

    def close(self) -> None:
        """Fail the queued requests, and close the connection unless `call_here` is using it."""
        for request in self._queue:
            self._fail(request)
        if self._in_use.acquire(blocking=False):
            if self.connection is not None:
                self.connection.close()
            self._in_use.release()
