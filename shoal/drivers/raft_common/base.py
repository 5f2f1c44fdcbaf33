"""What `RaftDriver` and `GroupsDriver` share: the block, the timer, the disk and the stop."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from logging import ERROR, INFO
from math import inf
from threading import get_ident
from typing import Any, ClassVar, Generic, TypeVar

from raft.statemachine import FailureCode
from shoal.base import timeouts
from shoal.base.cancellation import Interruption
from shoal.drivers.raft_common.descriptors import DescriptorWait
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_common.workers import Mailbox, Worker
from shoal.metrics.certificate_expiry import Expiries


class BaseRunner(ABC):
    """Calls `_pump` once for all inputs of a turn of the loop, and closes the storage.

    Attributes:
        disk: The thread of the storage, which the subclass starts.
        is_running: Whether the runner has started, and `stop` was not called.
        is_stopped: Whether `stop` was called, even before the start.
        failure: The exception that stopped the runner.
    """

    _NOUN: ClassVar[str]
    disk: Worker

    def __init__(
        self, name: str, storage: Any, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._loop = loop = asyncio.get_running_loop()
        self._storage, self._on_failure = storage, on_failure
        self.is_running = self.is_stopped = False
        self.descriptors = DescriptorWait(name, lambda: self.is_stopped)
        self.mailbox = Mailbox(loop, self.flush, self.descriptors)
        self.failure: BaseException | None = None
        self._is_woken = False  # whether `_on_wake` is scheduled
        self._timer: asyncio.Handle | None = None
        self._armed_for = self._close_by = inf
        # Completes once the storage is closed, with the exception from closing it.
        self._closed: asyncio.Future[BaseException | None] = loop.create_future()

    @abstractmethod
    def _pump(self) -> None:
        """Perform all outputs, and call `_arm`."""

    @abstractmethod
    def stop(self) -> None:
        """Fail the pending requests, and make the disk thread run `_close_storage`."""

    def wake(self) -> None:
        """Process the outputs soon, so that the inputs of one turn of the loop share a write."""
        if not self._is_woken:
            self._is_woken = True
            self._loop.call_soon(self._on_wake)

    def _on_wake(self) -> None:
        self._is_woken = False
        self.flush()

    def flush(self) -> None:
        """Process the threads' results and all outputs now."""
        letters = self.mailbox.letters
        try:
            while letters:
                callback, argument = letters.popleft()
                callback(argument)
            if self.is_running:
                self._pump()
        except (KeyboardInterrupt, SystemExit):
            self.wake()  # The loop may run again, for the stop, and `_pump` must set the timer.
            raise
        except BaseException as error:  # noqa: BLE001  # A callback may raise `CancelledError`.
            self.fail(error)
            self.wake()  # for the remaining letters

    def _arm(self, due: float) -> None:
        """Most inputs postpone the deadline. An early timer is cheaper than a new one each time."""
        if due < self._armed_for and self.is_running:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = timeouts.call_at(self._loop, max(due, 0.0), self._on_timer)
            self._armed_for = due

    def _on_timer(self) -> None:
        # The state machine must see the messages that wait in the transport, or a blocked loop
        # would cause an election. Their callbacks run in this turn of the loop or the next.
        self._timer, self._armed_for = None, inf
        self.wake()

    def stop_error(self) -> RequestError:
        cause = "" if self.failure is None else f" after {self.failure!r}"
        error = RequestError(f"the {self._NOUN} has stopped{cause}", FailureCode.STOPPED)
        error.__cause__ = self.failure
        return error

    @abstractmethod
    def _on_storage_error(self, error: BaseException) -> None:
        """Hand over the leadership if possible, and call `fail`."""

    def fail(self, error: BaseException) -> None:
        """Stop because of an exception, and report it."""
        if self.failure is None:
            self.failure = error
            self.stop()
            self._on_failure(error)

    async def close(self, timeout: float) -> None:
        """Stop, and wait until the storage is closed. A failure is reported, not raised.

        A cancellation is raised afterwards, so that the caller can open the storage again.
        """
        self.stop()
        self._close_by, cancellation = min(self._close_by, self._loop.time() + timeout), None
        while not self._closed.done() and (left := self._close_by - self._loop.time()) > 0:
            try:
                with timeouts.shield_from_anyio():
                    await asyncio.wait([self._closed], timeout=left)
            except asyncio.CancelledError as raised:
                cancellation = cancellation or raised
        if not self._closed.done():
            reason = f"a call of the {self._blocker()} has not returned within {timeout:g} s"
            self.fail(TimeoutError(f"{reason}, so the storage is still open: end the process"))
        elif (error := self._closed.result()) is not None:
            self.fail(error)
        if cancellation is not None:
            raise cancellation

    def _blocker(self) -> str:
        return "storage"

    def _close_storage(self) -> None:
        """On the disk thread."""
        error = None
        try:
            if hasattr(self._storage, "close"):
                self._storage.close()
        except Exception as raised:  # noqa: BLE001
            error = raised
        self.mailbox.post(self._closed.set_result, error)


_R = TypeVar("_R", bound=BaseRunner)


class BaseDriver(ABC, Generic[_R]):
    """Ties a runner to an `async with` block, which its failure cancels."""

    _NOUN: ClassVar[str]

    def __init__(self, name: str) -> None:
        self.name = name
        self._log = ServerLog(name)
        self._runner: _R | None = None
        self._thread = 0  # the loop's thread; no worker assigns a field
        self._block: Interruption | None = None  # of the task inside the `async with`
        self._supervisor: asyncio.Task[None] | None = None  # set once the driver has started
        self._is_open = False  # whether requests are accepted
        self._is_leaving = False  # whether `stop` was called
        self._stopping = asyncio.Lock()
        self._expiries = Expiries()  # of the certificates of its transport and its clients' port

    def __repr__(self) -> str:
        runner = self._runner
        if runner is not None and runner.is_stopped:
            state = "stopped" if runner.failure is None else "failed"
        elif runner is None or self._supervisor is None:
            state = "not started"
        else:
            state = "stopping" if self._is_leaving else self._summary(runner)
        return f"<{type(self).__name__} {self.name!r}: {state}>"

    @abstractmethod
    def _summary(self, runner: _R) -> str:
        """Describe the running driver for its `repr`, on any thread."""

    @abstractmethod
    async def stop(self) -> None: ...

    def _enter(self, supervise: Coroutine[Any, Any, None]) -> None:
        task, self._is_open = asyncio.current_task(), True
        self._block = None if task is None else Interruption(task)
        self._supervisor = asyncio.create_task(supervise)

    async def _entered(self) -> None:
        """Wait while another task is entering the block."""
        while self._runner is not None and not (self._runner.is_stopped or self._supervisor):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def _leave(self) -> _R:
        """Refuse further requests, and return the runner."""
        await self._entered()
        runner = self._started()
        assert self._supervisor is not None
        self._is_open, self._is_leaving = False, True
        self._supervisor.cancel()
        return runner

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        """Call `stop`. The transport must still be open, for the handover."""
        runner, block, self._block = self._started(), self._block, None
        cancellation = error if isinstance(error, asyncio.CancelledError) else None
        if block is not None and block.disarm() and block.task is asyncio.current_task():
            try:
                await asyncio.sleep(0)  # The block may have ended before it saw the request.
            except asyncio.CancelledError as raised:
                cancellation = cancellation or raised
            if block.end(cancellation):
                cancellation = None  # It was the driver's own.
        await self.stop()
        if runner.failure is not None:
            if cancellation is not None:
                raise cancellation from runner.failure
            if isinstance(error, asyncio.CancelledError) and runner.failure.__context__ is None:
                runner.failure.__suppress_context__ = True
            raise runner.failure
        self._log.write(INFO, "stopped")

    def _on_failure(self, error: BaseException) -> None:
        self._is_open = False
        self._log.write(ERROR, "stopped by an exception", error)
        if self._block is not None and not self._is_leaving:
            self._block.request(f"the {self._NOUN} has failed")

    def _open(self) -> _R:
        """Return the runner, if the driver accepts requests from this thread."""
        runner = self._runner
        if runner is not None and get_ident() != self._thread:
            raise wrong_thread()
        if self._is_open:
            assert runner is not None
            return runner
        if runner is not None and (runner.is_stopped or self._is_leaving):
            raise runner.stop_error()
        reason = f"the {self._NOUN} has not started: use `async with`"
        raise RequestError(reason, FailureCode.STOPPED)

    def _started(self) -> _R:
        if self._runner is None or self._supervisor is None:
            raise RuntimeError(f"the {self._NOUN} has not started: use `async with`")
        if get_ident() != self._thread:
            raise wrong_thread()
        return self._runner


def wrong_thread() -> RuntimeError:
    return RuntimeError(
        "call the driver on its event loop's thread, for example with `loop.call_soon_threadsafe`"
        " or `asyncio.run_coroutine_threadsafe`"
    )
