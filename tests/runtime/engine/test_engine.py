"""The background I/O thread, and calls to it from other event loops and threads."""

from __future__ import annotations

import asyncio
import gc
import socket
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from inspect import getdoc, signature
from itertools import product
from math import inf
from unittest.mock import Mock, patch

import pytest

import shoal
import shoal.sync
from shoal.base.engine import backend
from shoal.base.engine.backend import CHOSEN
from shoal.base.engine.deadlines import DeadlineClock
from shoal.base.engine.thread import ThreadEngine
from tests.support.members import member, names, where
from tests.support.same_loop import SameLoop

pytestmark = pytest.mark.real_time


@pytest.fixture
def engine() -> Iterator[ThreadEngine]:
    entered = backend.acquire_thread()
    assert isinstance(entered, ThreadEngine)
    yield entered
    backend.release_thread(entered)


async def thread() -> str:
    return threading.current_thread().name


def test_all_users_share_one_thread_that_ends_with_the_last_of_them() -> None:
    before = threading.active_count()
    first, second = backend.acquire_thread(), backend.acquire_thread()
    assert first is second
    assert threading.active_count() == before + 1

    backend.release_thread(first)
    assert first.wait(thread()) == "shoal"
    backend.release_thread(second)

    assert threading.active_count() == before
    with pytest.raises(shoal.NotRunning):
        first.wait(thread())


def test_calls_come_back_to_the_event_loop_that_made_them(engine: ThreadEngine) -> None:
    async def fail() -> None:
        raise ValueError("as asked")

    async def story() -> None:
        assert await asyncio.gather(*(engine.run(thread()) for _ in range(100))) == ["shoal"] * 100
        assert await thread() == threading.main_thread().name
        with pytest.raises(ValueError, match="as asked"):
            await engine.run(fail())

    asyncio.run(story())
    asyncio.run(story())


@pytest.mark.parametrize("turns", range(5))
def test_a_cancelled_caller_waits_for_the_cleanup_of_its_call(
    engine: ThreadEngine, turns: int
) -> None:
    steps: list[str] = []

    async def work() -> None:
        steps.append("began")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.01)
            steps.append("cleaned up")

    async def story() -> None:
        call = asyncio.create_task(engine.run(work()))
        for _ in range(1 + turns):
            await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        assert steps == ["began", "cleaned up"]

    asyncio.run(story())


def test_a_callback_call_needs_no_task(engine: ThreadEngine) -> None:
    begun: list[asyncio.Future[str]] = []

    def begin(error: Exception | None) -> asyncio.Future[str]:
        future = asyncio.get_running_loop().create_future()
        begun.append(future)
        if isinstance(error, OSError):
            raise error
        if error is None:
            asyncio.get_running_loop().call_soon(future.set_result, "done")
        elif isinstance(error, ValueError):
            future.set_exception(error)
        return future

    async def story() -> None:
        assert await asyncio.gather(*(engine.call(begin, None) for _ in range(9))) == ["done"] * 9
        for error in (ValueError("later"), OSError("at once")):
            with pytest.raises(type(error), match=str(error)):
                await engine.call(begin, error)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await engine.call(begin, KeyError("never"))
        engine.ask(lambda: None)
        assert begun[-1].cancelled()

    asyncio.run(story())


def test_read_only_calls_run_in_the_calling_thread(engine: ThreadEngine) -> None:
    """The call runs between two engine steps, or in the engine's thread if that is busy."""
    is_busy, may_end = threading.Event(), threading.Event()

    async def compute() -> None:
        is_busy.set()
        may_end.wait()

    assert engine.look(threading.current_thread) is threading.main_thread()
    computing = threading.Thread(target=lambda: engine.wait(compute()))
    computing.start()
    is_busy.wait()
    threading.Timer(0.01, may_end.set).start()
    assert engine.look(threading.current_thread).name == "shoal"
    computing.join()


@pytest.mark.slow
def test_members_run_on_the_callers_own_loop_if_that_was_chosen() -> None:
    async def story() -> None:
        CHOSEN.set(SameLoop())
        async with member("a") as a, member("b", join=[where(a)]) as b:
            assert names(b) == ["a", "b"]
            assert "shoal" not in [each.name for each in threading.enumerate()]

    asyncio.run(story())


@pytest.mark.slow
def test_a_timeout_fires_although_the_event_loop_is_blocked_repeatedly() -> None:
    async def wait() -> None:
        clock = DeadlineClock()
        with clock.limit(clock.time() + 0.05):
            while True:
                time.sleep(0.15)  # noqa: ASYNC251 - what synchronous libraries do
                await asyncio.sleep(0)

    with pytest.raises(TimeoutError):
        asyncio.run(wait())


def test_a_finished_timeout_is_freed_without_the_garbage_collector() -> None:
    async def wait() -> None:
        limit = DeadlineClock().limit(inf)
        references = sys.getrefcount(limit)
        with limit:
            await asyncio.sleep(0)
        assert sys.getrefcount(limit) == references

    asyncio.run(wait())


def test_a_timeout_fires_despite_rounding() -> None:
    """In virtual time a timer finds the very moment that it was set for."""

    class Loop:
        now = 0.0

        def time(self) -> float:
            return self.now

        def call_at(self, when: float, look: Callable[[], None]) -> Mock:
            self.when, self.look = when, look
            return Mock()

        def call_soon(self, ring: Callable[[], None]) -> None:
            ring()

    loop = Loop()
    with patch("asyncio.get_running_loop", lambda: loop):
        for held_up, seconds in product((0.123, 4.567, 89.01), (0.1, 0.2, 0.3, 0.7)):
            clock = DeadlineClock()
            clock._held_up = held_up
            rung: list[float] = []
            clock.call_later(seconds, lambda rung=rung: rung.append(loop.now))  # type: ignore[misc]
            looks = 0
            while not rung:
                loop.now = loop.when
                loop.look()
                looks += 1
                assert looks < 5


@pytest.mark.parametrize(
    "kind", [shoal.Member, shoal.Node, shoal.sync.Member, shoal.sync.Node], ids=repr
)
def test_help_shows_every_argument_with_its_default_and_a_description(kind: type) -> None:
    described = getdoc(kind) or ""
    parameters = {
        name: each
        for name, each in signature(kind).parameters.items()
        if each.kind is not each.VAR_KEYWORD  # former names of arguments
    }

    assert next(iter(parameters)) == "name"
    assert parameters["bind"].default == "127.0.0.1:7946"
    documented = parameters.keys() - {"aliases"}  # former argument names are not documented
    assert [name for name in documented if f"\n    {name}: " not in described] == []


@pytest.mark.parametrize("turns", range(5))
def test_a_server_that_closes_while_it_accepts_leaks_no_connection(turns):
    class Closing(asyncio.Protocol):
        def connection_made(self, transport):
            transport.close()

    async def accept_and_close():
        server = await asyncio.get_running_loop().create_server(Closing, "127.0.0.1", 0)
        with socket.create_connection(server.sockets[0].getsockname()):
            for _ in range(turns):
                await asyncio.sleep(0)
            server.close()
            for _ in range(10):
                await asyncio.sleep(0)

    engine = ThreadEngine()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)
        engine.wait(accept_and_close())
        engine.end_now()
        gc.collect()

    assert [str(each.message) for each in caught] == []
