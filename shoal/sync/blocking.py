"""Use an asyncio object from ordinary threads: it runs on the engine's thread.

The blocking class lists the methods of the asyncio class, by how each is used there:

    class Clock(BlockingWrapper[AsyncClock]):
        @same_signature(AsyncClock)
        def __init__(self, *args: Any, **options: Any) -> None:
            super().__init__(AsyncClock(*args, **options))

        sleep = awaited(AsyncClock.sleep)      # a coroutine: blocks
        now = called(AsyncClock.now)           # a plain method
        ticks = iterated(AsyncClock.ticks)     # `async for` becomes `for`
        alarm = entered(AsyncClock.alarm)      # `async with` becomes `with`

Each method keeps the arguments and types of the original, for mypy and for editors.
"""

from __future__ import annotations

import asyncio
import atexit
import time
from asyncio import CancelledError
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent import futures
from contextlib import AbstractAsyncContextManager, contextmanager
from contextvars import ContextVar
from functools import wraps
from threading import Event, current_thread, get_ident
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from shoal.engine import backend
from shoal.engine.fork import ProcessBound
from shoal.errors import NotRunning

__all__ = [
    "BlockingWrapper",
    "awaited",
    "called",
    "entered",
    "iterated",
    "timeout",
]

#: Seconds that a program may take from the end of its last block to its exit.
EXIT_TIME = 0.5

_P = ParamSpec("_P")
_T = TypeVar("_T")
_Original = TypeVar("_Original", bound=AbstractAsyncContextManager[Any])

_deadline: ContextVar[float | None] = ContextVar("deadline", default=None)


@contextmanager
def timeout(seconds: float) -> Iterator[None]:
    """Limit the `with` block: blocking calls in it raise `TimeoutError` after `seconds`.

    The call is then cancelled. The end of a member's own `with` block is not limited.
    """
    end = time.monotonic() + seconds
    outer = _deadline.get()
    token = _deadline.set(end if outer is None else min(outer, end))
    try:
        yield
    finally:
        _deadline.reset(token)


class BlockingWrapper(ProcessBound, Generic[_Original]):
    """Run an asyncio context manager on the engine's thread, from `with` (or `start`) to its end.

    Any thread may use it.

    Args:
        original: The asyncio object.
    """

    def __init__(self, original: _Original) -> None:
        self.original = original
        self._entered = Entered(self, original)
        self._engine: backend.ThreadsEngine | None = None
        self._last_thread = 0  # the one that stops it at the exit of the process

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._engine is None or self._engine.is_forked:  # the parent ends it
            return False
        try:
            return self._entered.__exit__(kind, error, trace)
        finally:
            self._end()

    def start(self) -> None:
        """Begin without a `with`, for programs that a framework starts and stops.

        What runs at the end of the process is then stopped.
        """
        if self._engine is not None:
            raise RuntimeError(f"this {type(self).__name__} was started already")
        self._engine = backend.acquire_thread()
        try:
            self._entered.__enter__()
        except BaseException:
            self._end()
            raise
        # Else the engine's thread would be cut off in the middle of its work.
        atexit.register(self._stop_at_exit)

    def stop(self) -> None:
        """End what `start` began. A second call does nothing."""
        self.__exit__(None, None, None)

    def _stop_at_exit(self) -> None:
        self._last_thread = get_ident()
        self.stop()

    def _cut_off(self, error: Exception) -> None:
        """Let a daemon stand still whose call fails because the program ends.

        Python stops it at the exit without a word, and so should we. By then only daemons are left
        beside the last thread. A `with` block ends before that: then it is the exit if it follows
        at once.
        """
        if self._last_thread not in {0, get_ident()}:
            Event().wait()
        if current_thread().daemon and (self._engine is None or isinstance(error, NotRunning)):
            time.sleep(EXIT_TIME)

    def _end(self) -> None:
        atexit.unregister(self._stop_at_exit)
        engine, self._engine = self._engine, None
        if engine is not None:
            backend.release_thread(engine)

    def run(self, work: Coroutine[Any, Any, _T], *, limited: bool = True) -> _T:
        """Run a coroutine on the engine's thread and return its result; Ctrl-C cancels it.

        Args:
            work: A coroutine of the original object.
            limited: Whether `timeout` applies.
        """
        try:
            engine = self._running()
        except RuntimeError as error:
            work.close()
            self._cut_off(error)
            raise
        try:
            return engine.wait(work, until=_deadline.get() if limited else None)
        except Exception as error:
            self._cut_off(error)
            raise

    def look(self, question: Callable[[_Original], _T]) -> _T:
        """Call a function with the original object on its thread; return its result."""
        try:
            return self._running().ask(lambda: question(self.original))
        except Exception as error:
            self._cut_off(error)
            raise

    def _running(self) -> backend.ThreadsEngine:
        if self._engine is None:
            name = type(self).__name__
            text = f"this {name} does not run: use it in `with`, or between `start` and `stop`"
            raise RuntimeError(text)
        return self._engine


class Items(Generic[_T]):
    """The items of an `async for`, for `for`."""

    def __init__(self, twin: BlockingWrapper[Any], items: AsyncIterator[_T]) -> None:
        self._twin = twin
        self._items = items

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _T:
        try:
            return self._twin.run(self._next())
        except StopAsyncIteration:
            raise StopIteration from None

    async def _next(self) -> _T:
        return await anext(self._items)


class Entered(Generic[_T]):
    """An object for `async with`, for `with`.

    One task of the loop enters it, waits for the end of the `with` block, and leaves it, as the
    object may rely on being in one task, and may cancel that. Then the end of the block raises the
    reason.
    """

    def __init__(
        self, twin: BlockingWrapper[Any], manager: AbstractAsyncContextManager[_T]
    ) -> None:
        self._twin = twin
        self._manager = manager
        self._left = asyncio.Event()
        self._error: BaseException | None = None
        self._task: asyncio.Task[None] | None = None

    def __enter__(self) -> _T:
        return self._twin.run(self._enter())

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        try:
            self._twin.run(self._leave(error), limited=False)
        except futures.CancelledError:
            if error is None:
                raise
            return False
        except BaseException as raised:
            if raised is not error:
                raise
            return False
        return error is not None

    async def _enter(self) -> _T:
        entered: asyncio.Future[_T] = asyncio.get_running_loop().create_future()
        self._task = asyncio.create_task(self._hold(entered))
        first: set[asyncio.Future[Any]] = {self._task, entered}
        try:
            await asyncio.wait(first, return_when=asyncio.FIRST_COMPLETED)
        except CancelledError:
            self._task.cancel()
            await asyncio.wait({self._task})
            raise
        if not entered.done():
            self._task.result()
        return entered.result()

    async def _hold(self, entered: asyncio.Future[_T]) -> None:
        async with self._manager as value:
            entered.set_result(value)
            await self._left.wait()
            if self._error is not None:
                raise self._error

    async def _leave(self, error: BaseException | None) -> None:
        assert self._task is not None
        # `SystemExit` and the like would end the loop before the original object has closed.
        self._error = error if error is None or isinstance(error, Exception) else CancelledError()
        self._left.set()
        await self._task


# --- methods into blocking methods, with the same arguments ------------------------------------


def awaited(
    method: Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]],
) -> Callable[Concatenate[Any, _P], _T]:
    """Return a method that blocks where the original is awaited."""
    name = method.__name__

    @wraps(method)
    def blocking(twin: BlockingWrapper[Any], /, *args: _P.args, **options: _P.kwargs) -> _T:
        result: _T = twin.run(getattr(twin.original, name)(*args, **options))
        return result

    return blocking


def called(method: Callable[Concatenate[Any, _P], _T]) -> Callable[Concatenate[Any, _P], _T]:
    """Return a method that calls the original on the loop's thread."""
    name = method.__name__

    @wraps(method)
    def asking(twin: BlockingWrapper[Any], /, *args: _P.args, **options: _P.kwargs) -> _T:
        result: _T = twin.look(lambda original: getattr(original, name)(*args, **options))
        return result

    return asking


def iterated(
    method: Callable[Concatenate[Any, _P], AsyncIterator[_T]],
) -> Callable[Concatenate[Any, _P], Items[_T]]:
    """Return a method for `for` where the original is for `async for`."""
    name = method.__name__

    @wraps(method)
    def iterating(twin: BlockingWrapper[Any], /, *args: _P.args, **options: _P.kwargs) -> Items[_T]:
        return Items(twin, twin.look(lambda original: getattr(original, name)(*args, **options)))

    return iterating


def entered(
    method: Callable[Concatenate[Any, _P], AbstractAsyncContextManager[_T]],
) -> Callable[Concatenate[Any, _P], Entered[_T]]:
    """Return a method for `with` where the original is for `async with`."""
    name = method.__name__

    @wraps(method)
    def entering(
        twin: BlockingWrapper[Any], /, *args: _P.args, **options: _P.kwargs
    ) -> Entered[_T]:
        return Entered(twin, twin.look(lambda original: getattr(original, name)(*args, **options)))

    return entering
