"""In-flight calls that other event loops and threads have submitted to the I/O thread."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Generator
from concurrent import futures
from typing import Any, Protocol, TypeVar

from shoal.base.engine.mailbox import Mailbox
from shoal.errors import NotRunning

_T_co = TypeVar("_T_co", covariant=True)


class Pending(Protocol[_T_co]):
    """An operation in progress, with an interface like `asyncio.Future`."""

    def __await__(self) -> Generator[Any, None, _T_co]:
        """Wait for the result."""

    def add_done_callback(self, callback: Callable[[Any], object], /) -> None:
        """Register a function to call when the operation is done."""

    def cancel(self) -> bool:
        """Cancel the operation."""

    def cancelled(self) -> bool:
        """Return whether the operation was cancelled."""

    def exception(self) -> BaseException | None:
        """Return the operation's exception, or None."""

    def result(self) -> _T_co:
        """Return the operation's result."""


class Answering(Protocol):
    """The attributes of `ThreadEngine` (the I/O thread) that `Call` and similar classes use.

    Attributes:
        calls: The calls from other threads that are running as tasks on the I/O thread.
        answered: The callback queues (`Mailbox`) that hold undelivered results. For each queue, the
            I/O thread must wake the caller's event loop.
        is_over: Whether the I/O thread has stopped accepting calls.
    """

    calls: set[Call]
    answered: set[Mailbox]
    is_over: bool


class Call(ABC):
    """A coroutine that runs on the background I/O thread while another thread awaits its result."""

    def __init__(self, engine: Answering, work: Coroutine[Any, Any, Any]) -> None:
        self._engine = engine
        self._work = work
        self.task: asyncio.Task[None] | None = None

    @abstractmethod
    def _reply(self, result: Any, error: BaseException | None) -> None:
        """Pass the result or the exception from the I/O thread to the calling thread."""

    def begin(self) -> None:
        """Start the call, or fail the call with `NotRunning` if the I/O thread has stopped."""
        if self._engine.is_over:
            self._work.close()
            self._reply(None, NotRunning("the coordinator, client or member has stopped"))
        else:
            self.task = asyncio.get_running_loop().create_task(self._run())
            self._engine.calls.add(self)

    def cancel(self) -> None:
        """Cancel the call at its next suspension point.

        The I/O thread always runs `begin` before this method. Even a cancelled coroutine therefore
        runs up to its first suspension point, as if the coroutine were awaited directly. For
        example, a `close` call that is cancelled immediately still closes everything that it can
        close without waiting.
        """
        if self.task is not None:
            asyncio.get_running_loop().call_soon(self.task.cancel)

    async def _run(self) -> None:
        try:
            result = await self._work
        except BaseException as error:  # noqa: BLE001 - passed to the caller
            self._reply(None, error)
        else:
            self._reply(result, None)
        self._engine.calls.discard(self)


class CoroutineCall(Call):
    """A coroutine that runs on the background I/O thread for a caller on another event loop."""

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
    """A function call that runs on the background I/O thread and is awaited in another event loop.

    The function starts an operation that reports its result through a callback. The call therefore
    needs no asyncio task.
    """

    __slots__ = ("_answer", "_caller", "_engine", "_pending")

    def __init__(self, engine: Answering, caller: Mailbox, answer: asyncio.Future[Any]) -> None:
        self._engine = engine
        self._caller = caller
        self._answer = answer
        self._pending: Pending[Any] | None = None

    def begin(self, function: Callable[..., Pending[Any]], arguments: tuple[Any, ...]) -> None:
        """Start the operation by calling `function(*arguments)`.

        If the I/O thread has stopped, the waiting caller receives `NotRunning` instead.
        """
        if self._engine.is_over:
            self._reply(None, NotRunning("the coordinator, client or member has stopped"))
            return
        try:
            self._pending = function(*arguments)
        except Exception as error:  # noqa: BLE001 - passed to the caller
            self._reply(None, error)
        else:
            self._pending.add_done_callback(self._ended)

    def cancel(self) -> None:
        """Cancel the operation that `begin` started; do nothing if `begin` failed to start it.

        The I/O thread always runs `begin` before this method.
        """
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
    """Complete the future `answer` with `result` or `error`, unless the future is already done.

    If `error` is a `CancelledError`, the future is cancelled instead. Call this function on the
    thread of the future's event loop.
    """
    if answer.done():
        return
    if error is None:
        answer.set_result(result)
    elif isinstance(error, asyncio.CancelledError):
        answer.cancel()
    else:
        answer.set_exception(error)


class BlockingCall(Call):
    """A coroutine that runs on the background I/O thread while the calling thread blocks."""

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
