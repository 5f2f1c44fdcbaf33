"""Calls of other event loops and threads that are under way on the engine, and their answers."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Generator
from concurrent import futures
from typing import Any, Protocol, TypeVar

from shoal.engine.mailbox import Mailbox
from shoal.errors import NotRunning

_T_co = TypeVar("_T_co", covariant=True)


class Pending(Protocol[_T_co]):
    """Something that was begun, as `asyncio.Future` is."""

    def __await__(self) -> Generator[Any, None, _T_co]:
        """Wait for its result."""

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Have a function called once it has ended."""

    def cancel(self) -> bool:
        """End it."""

    def cancelled(self) -> bool:
        """Return whether it was cancelled."""

    def exception(self) -> BaseException | None:
        """Return its error."""

    def result(self) -> _T_co:
        """Return its result."""


class Answering(Protocol):
    """What calls need of their engine; `ThreadEngine` has it.

    Attributes:
        calls: Those that have a task.
        answered: The event loops to wake.
        is_over: Whether it takes no more calls.
    """

    calls: set[Call]
    answered: set[Mailbox]
    is_over: bool


class Call(ABC):
    """A coroutine that another thread waits for."""

    def __init__(self, engine: Answering, work: Coroutine[Any, Any, Any]) -> None:
        self._engine = engine
        self._work = work
        self.task: asyncio.Task[None] | None = None

    @abstractmethod
    def _reply(self, result: Any, error: BaseException | None) -> None:
        """Tell the other thread (this one's work)."""

    def begin(self) -> None:
        """Begin on the engine's thread."""
        if self._engine.is_over:
            self._work.close()
            self._reply(None, NotRunning("it has left"))
        else:
            self.task = asyncio.get_running_loop().create_task(self._run())
            self._engine.calls.add(self)

    def cancel(self) -> None:
        """Cancel it where it waits for something; this comes after `begin`.

        It takes its first step in any case, as a coroutine does that is awaited: a `close` that is
        cancelled at once has closed what it can.
        """
        if self.task is not None:
            asyncio.get_running_loop().call_soon(self.task.cancel)

    async def _run(self) -> None:
        try:
            result = await self._work
        except BaseException as error:  # noqa: BLE001 - it is the caller's
            self._reply(None, error)
        else:
            self._reply(result, None)
        self._engine.calls.discard(self)


class CoroutineCall(Call):
    """A call from another event loop."""

    def __init__(self, engine: Answering, work: Coroutine[Any, Any, Any], caller: Mailbox) -> None:
        super().__init__(engine, work)
        self._caller = caller
        self.answer: asyncio.Future[Any] = caller.loop.create_future()
        self.is_over = False

    def _reply(self, result: Any, error: BaseException | None) -> None:
        self._caller.posts.append((self._end, (result, error)))
        self._engine.answered.add(self._caller)

    def _end(self, result: Any, error: BaseException | None) -> None:
        self.is_over = True
        settle(self.answer, result, error)


class CallbackCall:
    """Something that another event loop has begun on the engine, and that tells its end."""

    __slots__ = ("_answer", "_caller", "_engine", "_pending")

    def __init__(self, engine: Answering, caller: Mailbox, answer: asyncio.Future[Any]) -> None:
        self._engine = engine
        self._caller = caller
        self._answer = answer
        self._pending: Pending[Any] | None = None

    def begin(self, function: Callable[..., Pending[Any]], arguments: tuple[Any, ...]) -> None:
        """Begin on the engine's thread."""
        if self._engine.is_over:
            self._reply(None, NotRunning("it has left"))
            return
        try:
            self._pending = function(*arguments)
        except Exception as error:  # noqa: BLE001 - it is the caller's
            self._reply(None, error)
        else:
            self._pending.add_done_callback(self._ended)

    def cancel(self) -> None:
        """Cancel it; this comes after `begin`."""
        if self._pending is not None:
            self._pending.cancel()

    def _ended(self, pending: Pending[Any]) -> None:
        if pending.cancelled():
            self._reply(None, asyncio.CancelledError())
        elif (error := pending.exception()) is not None:
            self._reply(None, error)
        else:
            self._reply(pending.result(), None)

    def _reply(self, result: Any, error: BaseException | None) -> None:
        self._caller.posts.append((settle, (self._answer, result, error)))
        self._engine.answered.add(self._caller)


def settle(answer: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
    """Set an answer, on the caller's thread, unless the caller was cancelled."""
    if answer.done():
        return
    if error is None:
        answer.set_result(result)
    elif isinstance(error, asyncio.CancelledError):
        answer.cancel()
    else:
        answer.set_exception(error)


class BlockingCall(Call):
    """A call from a thread that waits for its end."""

    def __init__(self, engine: Answering, work: Coroutine[Any, Any, Any]) -> None:
        super().__init__(engine, work)
        self.answer: futures.Future[Any] = futures.Future()

    def _reply(self, result: Any, error: BaseException | None) -> None:
        if error is None:
            self.answer.set_result(result)
        elif isinstance(error, asyncio.CancelledError):
            self.answer.set_exception(futures.CancelledError())
        else:
            self.answer.set_exception(error)
