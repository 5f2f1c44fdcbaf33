"""Blocking twins of asyncio objects: a toy for the rules, a real member for the use."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from inspect import signature
from typing import Any, Self

import pytest

import memberlist
import shoal
from shoal.engine.proxies import same_signature
from shoal.sync.blocking import (
    BlockingWrapper,
    awaited,
    called,
    entered,
    iterated,
    timeout,
)


class AsyncToy:
    """Remember what happens to it."""

    def __init__(self, name: str, *, fails: bool = False) -> None:
        self.name = name
        self.fails = fails
        self.told: list[str] = []
        self.holder: asyncio.Task[Any] | None = None

    async def __aenter__(self) -> Self:
        if self.fails:
            raise OSError("no toy")
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.told.append(f"left after {kind and kind.__name__}")

    def greet(self, whom: str) -> str:
        return f"{self.name} greets {whom} in {threading.current_thread().name}"

    async def wait(self) -> None:
        self.told.append("waits")
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.told.append("cancelled")
            raise

    async def fail(self) -> None:
        raise ValueError("as asked")

    async def count(self, to: int) -> AsyncIterator[int]:
        for number in range(to):
            yield number

    @asynccontextmanager
    async def lock(self) -> AsyncIterator[str]:
        """Hold something whose loss cancels the holder."""
        self.holder = asyncio.current_task()
        try:
            yield "held"
        except asyncio.CancelledError:
            raise OSError("lost") from None
        finally:
            self.told.append("freed")

    def lose(self) -> None:
        assert self.holder is not None
        self.holder.cancel()


class Toy(BlockingWrapper[AsyncToy]):
    @same_signature(AsyncToy)
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(AsyncToy(*args, **options))

    greet = called(AsyncToy.greet)
    wait = awaited(AsyncToy.wait)
    fail = awaited(AsyncToy.fail)
    count = iterated(AsyncToy.count)
    lock = entered(AsyncToy.lock)
    lose = called(AsyncToy.lose)


@pytest.fixture(autouse=True)
def _no_thread_is_left() -> Iterator[None]:
    before = threading.enumerate()
    yield
    assert threading.enumerate() == before


def test_methods_block_and_run_in_the_thread_of_the_loop() -> None:
    with Toy("a") as toy:
        assert toy.greet("b") == "a greets b in shoal"
        assert list(toy.count(3)) == [0, 1, 2]
        with pytest.raises(ValueError, match="as asked"):
            toy.fail()
    assert toy.original.told == ["left after None"]
    assert str(signature(Toy.greet)) == "(self, whom: 'str') -> 'str'"
    assert "fails" in signature(Toy).parameters


def test_a_call_outside_of_the_block_is_refused() -> None:
    toy = Toy("a")
    with pytest.raises(RuntimeError, match="between `start` and `stop`"):
        toy.fail()
    toy.start()
    with pytest.raises(RuntimeError, match="started already"):
        toy.start()
    toy.stop()
    toy.stop()
    with pytest.raises(RuntimeError, match="does not run"):
        toy.greet("b")


def test_what_fails_to_begin_leaves_no_thread() -> None:
    with pytest.raises(OSError, match="no toy"), Toy("a", fails=True):
        raise AssertionError("it can't be inside")


def test_a_timeout_cancels_what_was_called_and_counts_for_all_calls_together() -> None:
    with Toy("a") as toy:
        with timeout(0.05), timeout(60.0):
            with pytest.raises(TimeoutError):
                toy.wait()
            with pytest.raises(TimeoutError):
                toy.wait()
        assert toy.original.told == ["waits", "cancelled"] * 2
        assert next(toy.count(3)) == 0


def test_an_interrupt_cancels_what_was_called_and_leaves_properly() -> None:
    def interrupt() -> None:
        while toy.original.told != ["waits"]:
            time.sleep(0.001)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    toy = Toy("a")
    interrupting = threading.Thread(target=interrupt)
    interrupting.start()
    with pytest.raises(KeyboardInterrupt), toy:
        toy.wait()
    interrupting.join()

    assert toy.original.told == ["waits", "cancelled", "left after CancelledError"]


def test_a_block_is_told_at_its_end_that_it_was_cancelled() -> None:
    with Toy("a") as toy:
        with toy.lock() as lock:
            assert lock == "held"
        with pytest.raises(OSError, match="lost"), toy.lock():
            toy.lose()
        with pytest.raises(KeyError), toy.lock():
            raise KeyError
        assert toy.original.told == ["freed"] * 3


def test_a_member_without_asyncio() -> None:
    quick: dict[str, Any] = {"bind": "127.0.0.1:0", "profile": memberlist.Config.local()}
    with shoal.sync.Member("a", **quick) as a:
        seed = f"127.0.0.1:{a.address[1]}"
        with shoal.sync.Member("b", join=[seed], **quick) as b, timeout(60.0):
            a.wait_for(2)
            events = b.events()
            a.fire("deploy", b"v1.2")
            event = next(each for each in events if isinstance(each, shoal.UserEventReceived))

            assert (event.name, event.payload) == ("deploy", b"v1.2")
            assert [each.name for each in b.nearest(3)] == ["a"]

            answers = a.query("uptime", nodes=["b"])
            asked = next(each for each in events if isinstance(each, shoal.QueryReceived))
            b.respond(asked, b"3 days")
            assert [(each.source, each.payload) for each in answers] == [("b", b"3 days")]
