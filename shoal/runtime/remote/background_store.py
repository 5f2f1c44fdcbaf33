"""The base class of the backends that run on the background thread."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from shoal.base.engine import backend
from shoal.errors import NotRunning
from shoal.remote.base import CLOSED, FORKED, RemoteStore
from shoal.runtime.remote.inline import run_inline

_T = TypeVar("_T")


class BackgroundStore(RemoteStore):
    """A `RemoteStore` that any thread and any event loop may call.

    Attributes:
        engine: The background thread that runs watches, locks and other recipes; None while the
            client is not running.
        runs_inline: Whether `read` and `write` can run on the caller's thread, instead of the
            background thread. `inline` describes how the blocking API runs such calls.
    """

    engine: backend.Engine | None = None
    runs_inline = False

    @abstractmethod
    async def open(self) -> None:
        """Connect to the store; called on the background thread.

        Raises:
            Unreachable: No server responded.
        """

    @abstractmethod
    async def disconnect(self) -> None:
        """Close all connections.

        This method is called on the background thread, even if `open` has failed.
        """

    async def start(self) -> None:
        """See `Client.start`."""
        self._check_unstarted(is_started=self.engine is not None)
        self.engine = backend.acquire()
        before, self.stopped = self.stopped, ""
        try:
            await self.run(self.open())
        except BaseException:
            await self.stop()
            self.stopped = before  # allow another `start`
            raise

    async def stop(self) -> None:
        """See `Client.stop`."""
        engine = self.engine
        if engine is None or engine.is_forked or self.stopped:
            return
        self.stopped = CLOSED

        async def close() -> None:
            try:
                await engine.run(self.close())
            finally:
                self.engine = None
                await backend.release(engine)

        await asyncio.shield(close())

    async def close(self) -> None:
        """Mark all held locks as lost, stop the background tasks, and disconnect."""
        self.stopped = CLOSED
        tasks = tuple(self._tasks)
        self.end(CLOSED)
        await self.disconnect()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine on the background thread.

        After this store is closed, the coroutine runs on the caller's event loop instead,
        so that a lock's `release` method can still report that the lock was lost.
        """
        if (engine := self.engine) is not None:
            return await engine.run(work)
        if self.stopped == CLOSED:  # a held lock can still be released, and reports its loss
            return await work
        work.close()
        raise NotRunning(self.stopped)

    def run_blocking(
        self, request: Coroutine[Any, Any, _T], on_loop: Callable[[Coroutine[Any, Any, _T]], _T]
    ) -> _T:
        if self.runs_inline and not self.stopped:
            return run_inline(request, on_loop)
        return on_loop(request)

    def check_running(self) -> None:
        if self.stopped:
            raise NotRunning(self.stopped)
        if self.engine is not None and self.engine.is_forked:
            raise NotRunning(FORKED)
