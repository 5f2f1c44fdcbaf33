"""An event loop in a thread of its own, for all members and nodes of a process.

An application that computes, or waits for something without `await`, holds up its own event loop
only. Other loops and threads hand their calls over by a mailbox. Between two steps of its loop the
engine lets go of a lock, so that questions are answered in the thread that asks.
"""

from __future__ import annotations

import asyncio
import selectors
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent import futures
from contextlib import suppress
from time import monotonic
from typing import Any, TypeVar

from shoal.engine.calls import BlockingCall, Call, CallbackCall, CoroutineCall, Pending
from shoal.engine.deadlines import DeadlineClock
from shoal.engine.executor import Threads
from shoal.engine.fork import let_go_in_children
from shoal.engine.mailbox import Mailbox, own_mailbox, resolve
from shoal.errors import NotRunning


class Selector(selectors.DefaultSelector):
    """Lets go of a lock while the loop waits.

    Args:
        lock: The lock.
        turn: Called before each wait; returns whether something is left to do.

    Attributes:
        is_waiting: Whether the loop waits, or is about to: then it has to be woken.
        is_back: Whether the loop has something to do, and wants the lock again.
    """

    def __init__(self, lock: threading.RLock, turn: Callable[[], bool]) -> None:
        super().__init__()
        self._lock = lock
        self._turn = turn
        self.is_waiting = self.is_back = False

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for events."""
        self.is_waiting = True  # first, as others look at it after they have posted
        if self._turn():
            timeout = 0
        self._lock.release()
        try:
            return super().select(timeout)
        finally:
            self.is_back = True
            self._lock.acquire()
            self.is_waiting = self.is_back = False


_T = TypeVar("_T")


class ThreadEngine:
    """Runs members and nodes on a thread; see `shoal.engine.backend`.

    Raises:
        RuntimeError: The thread can't run an event loop.

    Attributes:
        calls: Those under way.
        answered: The event loops to wake before this one waits.
        is_over: Whether it takes no more calls.
        is_forked: Whether it was left behind in the process that this one was forked from.
    """

    def __init__(self) -> None:
        # Held by the thread except while it waits. Reentrant for a logging handler that asks.
        self._lock = threading.RLock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._over = asyncio.Event()
        self._clock = DeadlineClock()
        self.calls: set[Call] = set()
        self.answered: set[Mailbox] = set()
        self._started, self._failure = threading.Event(), ""
        self._when_ended: list[Callable[[], object]] = []
        self.is_forked = self.is_over = False
        self._thread = threading.Thread(target=self._work, name="shoal", daemon=True)
        self._thread.start()
        self._started.wait()
        if self._failure:
            text = f"members and nodes can't have an event loop of their own: {self._failure}"
            raise RuntimeError(f"{text}; where gevent or eventlet runs the threads, use shoal.sync")
        let_go_in_children(self._descriptors)

    # --- calls

    @property
    def is_here(self) -> bool:
        """Whether the running event loop is the engine's."""
        return asyncio.get_running_loop() is self._loop

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine on the engine, and return its result.

        If the caller is cancelled, so is the work, and its end is awaited.
        """
        caller = own_mailbox()
        if caller.loop is self._loop:
            return await work
        self._check(work)
        call = CoroutineCall(self, work, caller)
        self._post_from(caller, call.begin)
        try:
            result: _T = await call.answer
        except asyncio.CancelledError:
            if not call.is_over:
                call.answer = caller.loop.create_future()
                self._post(call.cancel)
                with suppress(Exception):
                    await call.answer
            raise
        finally:
            del call  # an error's traceback has this frame
        return result

    async def call(self, begin: Callable[..., Pending[_T]], *arguments: Any) -> _T:
        """Have something begun on the engine that tells its end, and return its result.

        It takes no task there. If the caller is cancelled, so is what was begun.
        """
        caller = own_mailbox()
        if caller.loop is self._loop:
            return await begin(*arguments)
        self._check()
        answer: asyncio.Future[_T] = caller.loop.create_future()
        call = CallbackCall(self, caller, answer)
        self._post_from(caller, call.begin, begin, arguments)
        try:
            return await answer
        except asyncio.CancelledError:
            self._post(call.cancel)
            raise
        finally:
            del call, answer  # an error's traceback has this frame

    def wait(self, work: Coroutine[Any, Any, _T], *, until: float | None = None) -> _T:
        """Run a coroutine on the engine, and block this thread until it ends; Ctrl-C cancels it.

        Args:
            work: The coroutine.
            until: When it is cancelled, by `time.monotonic`; then this raises `TimeoutError`.
        """
        self._check(work)
        call = BlockingCall(self, work if until is None else self._limited(work, until))
        self._post(call.begin)
        try:
            result: _T = call.answer.result()
        except BaseException:
            if not call.answer.done():  # Ctrl-C
                self._post(call.cancel)
                futures.wait([call.answer])
            raise
        finally:
            del call  # an error's traceback has this frame
        return result

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function on the engine's thread, and return its result."""
        if threading.get_ident() == self._thread.ident:
            return question()

        async def answer() -> _T:
            return question()

        return self.wait(answer())

    def look(self, question: Callable[[], _T]) -> _T:
        """Call a function that changes nothing, while the engine changes nothing either."""
        self._check()
        if not self.pause():
            return self.ask(question)  # in its turn: the engine may be busy for long
        try:
            return question()
        finally:
            self.resume()

    def pause(self) -> bool:
        """Have the engine change nothing until `resume`; return False at once if it is busy.

        It never has to try for the lock again and again: who comes while it does is refused.
        """
        may_try = not (self.is_forked or self._selector.is_back)
        return may_try and self._lock.acquire(blocking=False)

    def resume(self) -> None:
        """Let the engine work again."""
        self._lock.release()

    async def _limited(self, work: Coroutine[Any, Any, _T], until: float) -> _T:
        with self._clock.limit(self._clock.time() + until - monotonic()):
            return await work

    def _check(self, work: Coroutine[Any, Any, Any] | None = None) -> None:
        if self.is_forked:
            if work is not None:
                work.close()
            raise NotRunning(
                "it runs in the process that this one was forked from: start another one here, "
                "after the fork (in gunicorn's post_fork, celery's worker_process_init, or the "
                "initializer of a pool)"
            )

    def _post(self, function: Callable[[], object]) -> None:
        self._mailbox.posts.append((function, ()))
        self._wake()

    def _post_from(self, caller: Mailbox, function: Callable[..., object], *arguments: Any) -> None:
        self._mailbox.posts.append((function, arguments))
        if not caller.will_wake:
            # Behind the callers that come in the same turn, and just before their loop waits: else
            # the threads would fight for the interpreter's lock.
            caller.will_wake = True
            caller.loop.call_soon(self._wake_for, caller)

    def _wake_for(self, caller: Mailbox) -> None:
        caller.will_wake = False
        self._wake()

    def _wake(self) -> None:
        """Have the engine take what was posted, unless it looks by itself."""
        if self._selector.is_waiting:
            try:
                self._mailbox.wake()
            except RuntimeError:  # it has ended meanwhile
                self._refuse()

    def _refuse(self) -> None:
        """Refuse the calls that came after the end of the loop."""
        self._mailbox.deliver()
        self._wake_callers()

    def _wake_callers(self) -> None:
        """Have other loops take their answers."""
        callers, self.answered = self.answered, set()
        for caller in callers:
            with suppress(RuntimeError):  # the caller's loop is closed
                caller.wake()

    # --- life

    async def end(self) -> None:
        """End the thread, after the calls under way."""
        if self.is_forked:
            return
        caller = own_mailbox()
        ended: asyncio.Future[None] = caller.loop.create_future()
        self._when_ended.append(lambda: caller.post(resolve, ended))
        self._post(self._over.set)
        await ended
        self._thread.join()

    def end_now(self) -> None:
        """End the thread, after the calls under way, and block until then."""
        if not self.is_forked:
            self._post(self._over.set)
            self._thread.join()

    def _work(self) -> None:
        self._lock.acquire()
        try:
            with asyncio.Runner(loop_factory=self._make_loop) as runner:
                runner.run(self._live())
        except Exception as error:  # noqa: BLE001 - who waits for the start has to hear of it
            self._failure = str(error) or repr(error)
        finally:
            self._lock.release()
        self._started.set()
        if not self._failure:
            self._selector.is_waiting = True  # so that later calls notice
            self._refuse()
        for tell in self._when_ended:
            with suppress(RuntimeError):  # the loop of who waited is closed
                tell()

    def _make_loop(self) -> asyncio.AbstractEventLoop:
        self._selector = Selector(self._lock, self._turn)
        self._loop = asyncio.SelectorEventLoop(self._selector)
        self._mailbox = Mailbox(self._loop)
        return self._loop

    def _turn(self) -> bool:
        """Hand over what is there before the loop waits; return whether it must not."""
        if self.answered:
            self._wake_callers()
        if self._mailbox.posts:
            self._mailbox.wake_here()
            return True
        return False

    async def _live(self) -> None:
        asyncio.get_running_loop().set_default_executor(Threads())
        self._started.set()
        await self._over.wait()
        while self.calls:
            await asyncio.wait([call.task for call in self.calls if call.task is not None])
        self.is_over = True

    def _descriptors(self) -> Iterator[int]:
        """In a forked process, return all descriptors; from now on every call is refused."""
        self.is_forked = True
        if self.is_over:
            return
        yield self._selector.fileno()
        for key in self._selector.get_map().values():
            yield key.fd
