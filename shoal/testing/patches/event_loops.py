"""How programs start asyncio by themselves: their thread waits, and the simulation's loop works.

So they share one loop, and each may treat it as its own: stop it, close it, and start it again.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from concurrent import futures
from contextvars import Context
from typing import Any, Final, Self, TypeVar

from shoal.engine.backend import CHOSEN
from shoal.testing.errors import refuse
from shoal.testing.sim.host import current as current_host
from shoal.testing.sim.loop import HERE, Loop, Process
from shoal.testing.sim.thread import current

_T = TypeVar("_T")


def _process() -> Process | None:
    """Return the process whose program runs; None for the test."""
    here = HERE.get()
    return None if here is None or here.process.is_test else here.process


def _wait(work: Coroutine[Any, Any, _T]) -> _T:
    strand = current()
    if strand is None:
        work.close()
        refuse("a blocking call in an async function")
    try:
        result: _T = strand.wait(work)
    except futures.CancelledError:
        raise asyncio.CancelledError from None
    return result


def _run(main: Coroutine[Any, Any, _T], **options: Any) -> _T:
    """Do what `asyncio.run` does."""
    if current() is not None:
        return _wait(main)
    result: _T = _REAL_RUN(main, **options)
    return result


class _Runner:
    """An `asyncio.Runner`."""

    def __new__(cls, **options: Any) -> Any:
        """Return a real one outside of a program."""
        return super().__new__(cls) if current() is not None else _REAL_RUNNER(**options)

    def __init__(self, **_: object) -> None:
        """Take what a real one takes."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Do nothing."""

    def close(self) -> None:
        """Do nothing."""

    def get_loop(self) -> Any:
        """Return the loop."""
        return _new_loop()

    def run(self, coro: Coroutine[Any, Any, _T], *, context: Context | None = None) -> _T:
        """Run a coroutine."""
        if context is None:
            return _wait(coro)
        context.run(HERE.set, HERE.get())
        context.run(CHOSEN.set, CHOSEN.get())
        task: asyncio.Task[_T] = _new_loop().create_task(coro, context=context)
        return _wait(_result(task))


async def _result(work: Awaitable[_T]) -> _T:
    return await work


def _new_loop() -> Any:
    """Return the simulation's loop."""
    return _REAL_NEW_LOOP() if _process() is None else current_host().world.loop


def _set_policy(policy: Any) -> None:
    """Do nothing for a program: there is one loop, as by `uvloop.install`."""
    if _process() is None:
        _REAL_SET_POLICY(policy)


# --- what a program does with the loop


def _run_until_complete(loop: Loop, future: Awaitable[_T]) -> _T:
    if _process() is None:
        done: _T = _UNTIL_COMPLETE(loop, future)
        return done
    return _wait(future if asyncio.iscoroutine(future) else _result(future))


def _run_forever(loop: Loop) -> None:
    process = _process()
    if process is None:
        _FOREVER(loop)
        return
    stopped = loop.create_future()
    process.stops.append(stopped)
    try:
        _wait(_result(stopped))
    finally:
        process.stops.remove(stopped)


def _stop(loop: Loop) -> None:
    process = _process()
    if process is None:
        _STOP(loop)
        return
    for stopped in process.stops:
        if not stopped.done():
            stopped.set_result(None)


def _is_running(loop: Loop) -> bool:
    process = _process()
    if process is None or current() is None:
        return _IS_RUNNING(loop)
    return bool(process.stops)


def _set_exception_handler(loop: Loop, handler: Callable[..., object] | None) -> None:
    process = _process()
    if process is None:
        _SET_HANDLER(loop, handler)
    else:
        process.handler = handler


def _close(loop: Loop) -> None:
    if _process() is None:
        _CLOSE(loop)


async def _shutdown(loop: Loop) -> None:
    if _process() is None:
        await _SHUTDOWN(loop)


_REAL_RUN: Final[Callable[..., Any]] = asyncio.run
_REAL_RUNNER: Final = asyncio.Runner
_REAL_NEW_LOOP: Final = asyncio.new_event_loop
_REAL_SET_POLICY: Final[Any] = getattr(asyncio, "set_event_loop_policy", None)
_UNTIL_COMPLETE: Final[Callable[..., Any]] = Loop.run_until_complete
_FOREVER: Final = Loop.run_forever
_STOP: Final = Loop.stop
_IS_RUNNING: Final = Loop.is_running
_SET_HANDLER: Final[Callable[..., Any]] = Loop.set_exception_handler
_CLOSE: Final = Loop.close
_SHUTDOWN: Final = Loop.shutdown_asyncgens


def others() -> list[tuple[Any, str, object]]:
    """Return the changes of another loop, which a program has imported."""
    uvloop = sys.modules.get("uvloop")
    if uvloop is None:
        return []
    return [(uvloop, "run", _run), (uvloop, "new_event_loop", _new_loop)]


#: What is replaced: a module or class, a name of it, and the simulated thing.
CHANGES: Final = (
    (asyncio, "run", _run),
    (asyncio, "Runner", _Runner),
    (asyncio, "new_event_loop", _new_loop),
    (asyncio, "set_event_loop_policy", _set_policy),
    (Loop, "run_until_complete", _run_until_complete),
    (Loop, "run_forever", _run_forever),
    (Loop, "stop", _stop),
    (Loop, "is_running", _is_running),
    (Loop, "set_exception_handler", _set_exception_handler),
    (Loop, "close", _close),
    (Loop, "shutdown_asyncgens", _shutdown),
)
