"""Combines concurrent calls of one method into one log entry.

Most of the cost of a replicated method call is paid once per log entry: Raft replication, the
deduplication of retries, the store's work, and switches between threads. A batch is sent one
event-loop iteration after the batch's first call, so no call waits for a timer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.messages import Body

#: Maximum total size in bytes of the encoded arguments of the calls in one log entry. A single call
#: that exceeds this size gets a separate entry.
BATCH_BYTES_MAX: Final = 16 << 10


class _Batch:
    def __init__(self, first: Body) -> None:
        self.first = first
        self.calls: list[tuple[bytes, asyncio.Future[bytes]]] = []
        self.size = 0
        self.waiting = 0
        self.task: asyncio.Task[None] | None = None


class Batcher:
    """Combines concurrent calls of a replicated object's `@shoal.writes` methods into batches.

    Several event loops may share the batcher. A batch contains calls from only one event loop.

    Args:
        send: A function that sends an encoded batch as one request, and returns the response.
    """

    def __init__(self, send: Callable[[bytes], Awaitable[bytes]]) -> None:
        self._send = send
        self._open: dict[object, _Batch] = {}

    async def submit(self, call: Body, calls_max: int) -> bytes:
        """Add a method call to the current batch, and return the call's encoded response.

        A log entry contains at most `calls_max` calls.
        """
        loop = asyncio.get_running_loop()
        key = loop, call.method, call.parameters
        batch = self._open.get(key)
        size = len(call.data)
        if batch is None or len(batch.calls) >= calls_max or batch.size + size > BATCH_BYTES_MAX:
            batch = self._open[key] = _Batch(call)
            batch.task = loop.create_task(self._run(key, batch))
        future: asyncio.Future[bytes] = loop.create_future()
        batch.calls.append((call.data, future))
        batch.size += size
        batch.waiting += 1
        try:
            return await future
        except asyncio.CancelledError:
            batch.waiting -= 1
            if not batch.waiting and batch.task is not None:
                self._close(key, batch)
                batch.task.cancel()
            raise

    def _close(self, key: object, batch: _Batch) -> None:
        if self._open.get(key) is batch:
            del self._open[key]

    async def _run(self, key: object, batch: _Batch) -> None:
        self._close(key, batch)
        calls = [(data, future) for data, future in batch.calls if not future.done()]
        if not calls:
            return
        first, *more = [data for data, _ in calls]
        body = msgspec.structs.replace(batch.first, data=first, more=tuple(more))
        try:
            response = await self._send(messages.encode(messages.CALL, body))
            responses = messages.split_response(response, len(calls))
            for (_, future), each in zip(calls, responses, strict=True):
                if not future.done():
                    future.set_result(each)
        except Exception as error:  # noqa: BLE001 - the error belongs to the callers
            for _, future in calls:
                if not future.done():
                    future.set_exception(error)
        finally:
            for _, future in calls:
                future.cancel()  # no effect, unless this task was cancelled
