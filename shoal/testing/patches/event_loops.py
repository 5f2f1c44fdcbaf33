"""`asyncio.run` and related functions inside a simulation.

All programs under test share the simulation's event loop. Each program may still run, stop and
close the loop, and list the loop's tasks, as if no other program used the loop. A thread that calls
`asyncio.run` blocks while the shared loop runs the coroutine that the thread passed.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent import futures
from contextlib import contextmanager
from contextvars import Context, copy_context
from typing import Any, Final, Self, TypeVar

from shoal.testing.errors import refuse
from shoal.testing.patches.state import Change, Running, replacing
from shoal.testing.sim.loop import Loop
from shoal.testing.sim.process import SCOPE, Process, Tasks, program
from shoal.testing.sim.thread import current

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

_T = TypeVar("_T")

_IS_RUNNING: Final = Loop.is_running


def _process() -> Process:
    process = program()
    assert process is not None
    return process


def _loop() -> Loop:
    loop: Loop = Running.world.loop
    return loop


async def _result(work: Awaitable[_T]) -> _T:
    return await work


async def _run_task(work: Awaitable[_T], tasks: Tasks, context: Context) -> _T:
    """Run `work` as the main task of a simulated `asyncio.run`.

    Tasks that are created during the run are added to `tasks`.
    """

    async def main() -> Any:
        try:
            return await work, None
        except (SystemExit, KeyboardInterrupt) as error:  # these would stop the shared loop
            return None, error

    context = _loop().adopt(context)
    context.run(SCOPE.set, tasks)
    try:
        result, error = await _loop().create_task(main(), context=context)
    finally:
        if asyncio.iscoroutine(work) and not getattr(work, "cr_suspended", True):
            work.close()  # cancelled before its first step
    if error is not None:
        raise error
    return result  # type: ignore[no-any-return]


async def _cancel(tasks: Tasks) -> None:
    """Cancel the unfinished tasks in `tasks`, and wait until they have ended."""
    if left := [task for task in tasks if task.cancel()]:
        await asyncio.wait(left)


async def run_main(work: Awaitable[_T]) -> _T:
    """Run a program's coroutine and then cancel the remaining tasks, as `asyncio.run` does."""
    tasks: Tasks = {}
    try:
        result = await _run_task(work, tasks, copy_context())
    except (Exception, SystemExit, KeyboardInterrupt, asyncio.CancelledError):
        await _cancel(tasks)
        raise
    await _cancel(tasks)
    return result


def _wait(work: Coroutine[Any, Any, _T]) -> _T:
    thread = current()
    if thread is None:
        work.close()
        refuse("a blocking call in an async function")
    thread.runs_loop = True
    try:
        result: _T = thread.wait(work)
    except futures.CancelledError:
        raise asyncio.CancelledError from None
    finally:
        thread.runs_loop = False
    return result


class _Runner:
    """Replaces `asyncio.Runner`."""

    def __init__(self, **_: object) -> None:
        self._tasks: Tasks = {}
        self._context = copy_context()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancel the runner's unfinished tasks, and wait for them to end."""
        if self._tasks:
            _wait(_cancel(self._tasks))

    def get_loop(self) -> Loop:
        """Return the simulation's event loop."""
        return _loop()

    def run(self, coro: Coroutine[Any, Any, _T], *, context: Context | None = None) -> _T:
        """Run a coroutine, and return its result."""
        try:
            return _wait(
                _run_task(coro, self._tasks, self._context if context is None else context)
            )
        finally:
            if not getattr(coro, "cr_suspended", True):
                coro.close()


def _run(main: Coroutine[Any, Any, _T], **_: Any) -> _T:
    with _Runner() as runner:
        return runner.run(main)


def _all_tasks(loop: object = None) -> set[asyncio.Task[Any]]:  # noqa: ARG001 - only one loop
    tasks = SCOPE.get()
    return {task for task in (_process().tasks if tasks is None else tasks) if not task.done()}


def _swap_pool(pool: object) -> object:
    """Install `pool`, or a new one, as AnyIO's thread pool, and return the previous one.

    The pool is a global since AnyIO 4.17.
    """
    backend: Any = sys.modules.get("anyio._backends._asyncio")
    previous = getattr(backend, "_threadpool", None)
    if previous is not None:
        backend._threadpool = type(previous)() if pool is None else pool  # noqa: SLF001
    return previous


@contextmanager
def separate_pool() -> Iterator[None]:
    """Keep AnyIO's real worker threads apart from those of a simulation."""
    real = _swap_pool(None)
    try:
        yield
    finally:
        _swap_pool(real)


class LoopLocals:
    """Gives each simulated process its own AnyIO thread pool and per-event-loop variables.

    All simulated processes share one event loop. Without separate copies, AnyIO would run one
    host's work in the worker threads of another host.
    """

    def __init__(self) -> None:
        self._saved: dict[Process, object] = {}
        self._pools: dict[Process, object] = {}
        self._running: Process | None = None

    def enter(self, process: Process) -> None:
        """Save the state of the previously running process, and install that of `process`."""
        if self._running is not None and self._running is not process:
            self._pools[self._running] = _swap_pool(self._pools.get(process))
        known = getattr(sys.modules.get("anyio.lowlevel"), "_run_vars", None)
        if known is not None:
            if self._running is not None:
                self._saved[self._running] = known.pop(_loop(), None)
            if state := self._saved.get(process):
                known[_loop()] = state
        self._running = process


# --- the methods of the loop, as a program sees them


def _run_until_complete(_: Loop, future: Awaitable[_T]) -> _T:
    return _wait(future if asyncio.iscoroutine(future) else _result(future))


def _run_forever(loop: Loop) -> None:
    process, stopped = _process(), loop.create_future()
    process.stops.append(stopped)
    try:
        _wait(_result(stopped))
    finally:
        process.stops.remove(stopped)


def _stop(_: Loop) -> None:
    for stopped in _process().stops:
        if not stopped.done():
            stopped.set_result(None)


def _is_running(loop: Loop) -> bool:
    return _IS_RUNNING(loop) if current() is None else bool(_process().stops)


def _set_exception_handler(_: Loop, handler: Callable[..., object] | None) -> None:
    _process().handler = handler


def _method(name: str, fake: Callable[..., Any]) -> Change:
    original = getattr(Loop, name)

    def method(*args: Any, **options: Any) -> Any:
        return (original if program() is None else fake)(*args, **options)

    return Loop, name, method


def uvloop_changes() -> list[Change]:
    """Return patches that make uvloop use the simulated loop; none if uvloop is not imported."""
    uvloop = sys.modules.get("uvloop")
    if uvloop is None:
        return []
    return [
        replacing(uvloop, "run", _run, when=current),
        replacing(uvloop, "new_event_loop", _loop, when=program),
    ]


_FUNCTIONS: Final[tuple[tuple[Any, str, Callable[..., Any]], ...]] = (
    (asyncio, "new_event_loop", _loop),
    (asyncio, "set_event_loop_policy", lambda _: None),
    (asyncio, "all_tasks", _all_tasks),
    (asyncio.tasks, "all_tasks", _all_tasks),
)

CHANGES: Final = (
    replacing(asyncio, "run", _run, when=current),
    replacing(asyncio, "Runner", _Runner, when=current),
    *(replacing(*each, when=program) for each in _FUNCTIONS if hasattr(*each[:2])),
    _method("run_until_complete", _run_until_complete),
    _method("run_forever", _run_forever),
    _method("stop", _stop),
    _method("is_running", _is_running),
    _method("set_exception_handler", _set_exception_handler),
    _method("close", lambda _: None),
    _method("shutdown_asyncgens", lambda _: asyncio.sleep(0)),
    _method("shutdown_default_executor", lambda *_: asyncio.sleep(0)),
)
