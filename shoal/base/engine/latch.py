"""A one-time signal between threads and event loops."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import Context, copy_context

from shoal.base.cancellation import Interruption
from shoal.base.engine.mailbox import resolve


class Latch:
    """A flag that any thread may set and any event loop may wait for.

    Unlike an `asyncio.Event`, a latch cannot be cleared.
    """

    __slots__ = ("_subscribers", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._subscribers: dict[Callable[[], object], tuple[asyncio.AbstractEventLoop, Context]]
        self._subscribers = {}

    def set(self) -> None:
        """Set the latch, and schedule each subscribed callback on its subscriber's event loop."""
        self.is_set = True  # set the flag first, because `subscribe` checks the flag last
        for callback in self._subscribers.copy():  # without the GIL, `tuple` is not atomic
            self._schedule(callback)

    def subscribe(self, callback: Callable[[], object]) -> None:
        """Call a function once, on the running event loop, after the latch is set."""
        self._subscribers[callback] = asyncio.get_running_loop(), copy_context()
        if self.is_set:
            self._schedule(callback)

    def unsubscribe(self, callback: Callable[[], object]) -> None:
        """Remove a subscriber. A callback that is already scheduled still runs."""
        self._subscribers.pop(callback, None)

    def _schedule(self, callback: Callable[[], object]) -> None:
        if (subscriber := self._subscribers.pop(callback, None)) is not None:
            loop, context = subscriber
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(callback, context=context)

    async def wait(self) -> None:
        if self.is_set:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def wake() -> None:
            resolve(future)

        self.subscribe(wake)
        try:
            await future
        finally:
            self.unsubscribe(wake)

    @asynccontextmanager
    async def interrupting(self) -> AsyncIterator[None]:
        """Return a context manager whose block is cancelled when the latch is set.

        The context manager suppresses that cancellation, so execution continues after the block.
        """
        task = asyncio.current_task()
        assert task is not None
        interruption = Interruption(task)

        def interrupt() -> None:
            # In this turn of the loop, the block may still complete.
            task.get_loop().call_soon(interruption.request, "interrupted")

        self.subscribe(interrupt)
        try:
            yield
        except BaseException as error:
            if not interruption.end(error):
                raise
        else:
            interruption.end(None)
        finally:
            self.unsubscribe(interrupt)
