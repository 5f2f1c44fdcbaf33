"""Which engine a member or node starts on: the process's thread, unless a program chose another."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar

from shoal.engine.thread import ThreadEngine

_T = TypeVar("_T")


class Engine(Protocol):
    """What runs the protocols, as applications' objects see it.

    Attributes:
        is_forked: Whether it was left behind in the process that this one was forked from.
    """

    is_forked: bool

    @property
    def is_here(self) -> bool:
        """Whether the running event loop is the engine's."""

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine there, and return its result."""

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function there, and return its result."""

    def look(self, question: Callable[[], _T]) -> _T:
        """Call a function that changes nothing, while nothing changes there."""


class ThreadsEngine(Protocol):
    """What runs the protocols, as threads see it that have no event loop.

    Attributes:
        is_forked: Whether it was left behind in the process that this one was forked from.
    """

    is_forked: bool

    def wait(self, work: Coroutine[Any, Any, _T], *, until: float | None = None) -> _T:
        """Run a coroutine there, and block this thread until it ends."""

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function there, and return its result."""


class ChosenEngine(Engine, ThreadsEngine, Protocol):
    """One that a program chose in the place of the process's thread."""

    def core(self, kind: type[_T]) -> type[_T]:
        """Return what to start in the place of a member's or a node's core."""


class SameLoop:
    """Runs everything on the caller's event loop, as tests in virtual time need it."""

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
        """Refuse: the coroutine would need the loop that waits for it."""
        del until
        work.close()
        raise RuntimeError("shoal.sync can't run on the caller's event loop: use shoal.Node")

    def core(self, kind: type[_T]) -> type[_T]:
        """Return the same class."""
        return kind


#: What members and nodes start on in this context; None for the process's thread.
CHOSEN: ContextVar[ChosenEngine | None] = ContextVar("engine", default=None)


class _Shared:
    """The thread of this process, as long as somebody uses it."""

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
        """Return whether nobody uses it any more."""
        if engine is not self._engine:  # after a fork
            return False
        with self._guard:
            self._users -= 1
            if not self._users:
                self._engine = None
            return not self._users


_shared = _Shared()

if hasattr(os, "register_at_fork"):  # the thread stays in the parent
    os.register_at_fork(after_in_child=_shared.__init__)  # type: ignore[misc]


def core(kind: type[_T]) -> type[_T]:
    """Return the class of a member's or a node's core on the chosen engine."""
    engine = CHOSEN.get()
    return kind if engine is None else engine.core(kind)


def acquire() -> Engine:
    """Return the engine to start on; give it back by `release`."""
    return CHOSEN.get() or _shared.enter()


async def release(engine: Engine) -> None:
    """Give an engine back; its last user waits for the end of its thread."""
    if isinstance(engine, ThreadEngine) and _shared.leave(engine):
        await engine.end()


def acquire_thread() -> ThreadsEngine:
    """Return the engine to start on, for callers without an event loop."""
    return CHOSEN.get() or _shared.enter()


def release_thread(engine: ThreadsEngine) -> None:
    """Give an engine back; its last user blocks until the thread has ended."""
    if isinstance(engine, ThreadEngine) and _shared.leave(engine):
        engine.end_now()
