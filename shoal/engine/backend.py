"""Selects the engine for a member or node: the process's I/O thread, unless overridden."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar

from shoal.engine.thread import ThreadEngine

_T = TypeVar("_T")


class Engine(Protocol):
    """The interface of an engine for asyncio callers.

    Attributes:
        is_forked: Whether this process is a forked child. The engine runs only in the parent.
    """

    is_forked: bool

    @property
    def is_here(self) -> bool:
        """Whether the running event loop is the engine's."""

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine on the engine, and return its result."""

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function on the engine, and return its result."""

    def look(self, question: Callable[[], _T]) -> _T:
        """Call a read-only function while the engine is paused, and return its result."""


class ThreadsEngine(Protocol):
    """The interface of an engine for threads without an event loop.

    Attributes:
        is_forked: Whether this process is a forked child. The engine runs only in the parent.
    """

    is_forked: bool

    def wait(self, work: Coroutine[Any, Any, _T], *, until: float | None = None) -> _T:
        """Run a coroutine on the engine, and block this thread until it finishes."""

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function on the engine, and return its result."""


class ChosenEngine(Engine, ThreadsEngine, Protocol):
    """An engine that a program has chosen instead of the process's I/O thread."""

    def core(self, kind: type[_T]) -> type[_T]:
        """Return the class that this engine uses instead of `kind`, a member or node core class."""


class SameLoop:
    """Runs everything on the caller's event loop, for tests in virtual time."""

    is_forked = False
    is_here = True

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine."""
        return await work

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function."""
        return question()

    look = ask

    def wait(self, work: Coroutine[Any, Any, _T], *, until: float | None = None) -> _T:
        """Raise `RuntimeError`: blocking would stop the event loop that the coroutine needs."""
        del until
        work.close()
        raise RuntimeError("shoal.sync can't run on the caller's event loop: use shoal.Node")

    def core(self, kind: type[_T]) -> type[_T]:
        """Return `kind` unchanged."""
        return kind


#: The engine for members and nodes in this context; None for the process's I/O thread.
CHOSEN: ContextVar[ChosenEngine | None] = ContextVar("engine", default=None)


class _Shared:
    """The process's I/O thread, which runs for as long as it has users."""

    def __init__(self) -> None:
        self._guard = threading.Lock()
        self._engine: ThreadEngine | None = None
        self._users = 0

    def enter(self) -> ThreadEngine:
        with self._guard:
            if self._engine is None:
                self._engine = ThreadEngine()
            self._users += 1
            return self._engine

    def leave(self, engine: ThreadEngine) -> bool:
        """Remove a user, and return whether it was the last user."""
        if engine is not self._engine:  # after a fork
            return False
        with self._guard:
            self._users -= 1
            if not self._users:
                self._engine = None
            return not self._users


_shared = _Shared()

if hasattr(os, "register_at_fork"):  # the thread exists only in the parent
    os.register_at_fork(after_in_child=_shared.__init__)  # type: ignore[misc]


def core(kind: type[_T]) -> type[_T]:
    """Return the chosen engine's replacement for the core class `kind`, or `kind` itself."""
    engine = CHOSEN.get()
    return kind if engine is None else engine.core(kind)


def acquire() -> Engine:
    """Return the engine on which to run a member or node; call `release` when done."""
    return CHOSEN.get() or _shared.enter()


async def release(engine: Engine) -> None:
    """Release an engine; the last user waits for its thread to exit."""
    if isinstance(engine, ThreadEngine) and _shared.leave(engine):
        await engine.end()


def acquire_thread() -> ThreadsEngine:
    """Return the engine on which to run a member or node, for callers without an event loop."""
    return CHOSEN.get() or _shared.enter()


def release_thread(engine: ThreadsEngine) -> None:
    """Release an engine; the last user blocks until its thread has exited."""
    if isinstance(engine, ThreadEngine) and _shared.leave(engine):
        engine.end_now()
