"""Blocking wrappers of asyncio objects, tested with a toy object and with a real member."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from typing import Any

import pytest

import memberlist
import shoal
from shoal.sync.blocking import (
    BlockingWrapper,
    timeout,
)

pytestmark = pytest.mark.real_time


class AsyncToy:
    """Records what happens to it."""

    def __init__(self, *, fails=False):
        self.fails = fails
        self.told = []

    async def start(self):
        if self.fails:
            raise OSError("no toy")

    async def stop(self):
        self.told.append("stopped")

    async def wait(self):
        self.told.append("waits")
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.told.append("cancelled")
            raise

    async def fail(self):
        raise ValueError("as asked")


class Toy(BlockingWrapper[AsyncToy]):
    def __init__(self, *, fails=False):
        super().__init__(AsyncToy(fails=fails))
        self.told = self._original.told

    def thread(self):
        return self._call(lambda: threading.current_thread().name)

    def wait(self):
        self._run(self._original.wait())

    def fail(self):
        self._run(self._original.fail())


@pytest.fixture(autouse=True)
def _no_thread_is_left():
    before = threading.enumerate()
    yield
    assert threading.enumerate() == before


def test_methods_block_and_run_in_the_thread_of_the_loop():
    with Toy() as toy:
        assert toy.thread() == "shoal"
        with pytest.raises(ValueError, match="as asked"):
            toy.fail()
    assert toy.told == ["stopped"]


def test_a_call_outside_of_the_block_is_refused():
    toy = Toy()
    with pytest.raises(RuntimeError, match="between `start` and `stop`"):
        toy.fail()
    toy.start()
    with pytest.raises(RuntimeError, match="already started"):
        toy.start()
    toy.stop()
    toy.stop()
    with pytest.raises(RuntimeError, match="is not running"):
        toy.thread()


def test_a_failed_start_leaves_no_thread():
    with pytest.raises(OSError, match="no toy"), Toy(fails=True):
        raise AssertionError("it can't be inside")


@pytest.mark.slow
def test_a_timeout_cancels_the_call_and_refuses_later_calls():
    with Toy() as toy:
        with timeout(0.2), timeout(60.0), timeout(None):
            with pytest.raises(TimeoutError):
                toy.wait()
            with pytest.raises(TimeoutError):
                toy.fail()  # which would not have to wait
        assert toy.told == ["waits", "cancelled"]
        with pytest.raises(ValueError, match="as asked"):
            toy.fail()


@pytest.mark.parametrize("seconds", ["1", float("nan"), True])
def test_a_timeout_must_be_a_number(seconds):
    with pytest.raises((TypeError, ValueError), match="timeout must be"), timeout(seconds):
        pass


@pytest.mark.timeout(60)
def test_an_interrupt_cancels_the_call_and_stops_the_object(request):
    def raise_once(*_):
        if not raised:
            raised.append(True)
            raise KeyboardInterrupt

    def interrupt():
        while toy.told != ["waits"]:
            time.sleep(0.001)
        while not raised:  # CPython overlooks a signal that arrives just before the thread blocks.
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            time.sleep(0.01)

    toy, raised = Toy(), []
    before = signal.signal(signal.SIGINT, raise_once)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    interrupting = threading.Thread(target=interrupt)
    interrupting.start()
    with pytest.raises(KeyboardInterrupt), toy:
        toy.wait()
    interrupting.join()

    assert toy.told == ["waits", "cancelled", "stopped"]


@pytest.mark.timeout(20)
@pytest.mark.parametrize("is_woken", [False, True])
def test_an_interrupt_while_the_io_thread_is_being_woken_cancels_the_call(monkeypatch, is_woken):
    wake = asyncio.BaseEventLoop.call_soon_threadsafe

    def interrupted(loop, *arguments):
        monkeypatch.undo()
        if is_woken:
            wake(loop, *arguments)
        raise KeyboardInterrupt

    with Toy() as toy:
        while not toy._engine._selector.is_waiting or toy._engine._mailbox._is_woken:
            time.sleep(0.001)
        monkeypatch.setattr(asyncio.BaseEventLoop, "call_soon_threadsafe", interrupted)
        with pytest.raises(KeyboardInterrupt):
            toy.wait()

    assert toy.told == ["waits", "cancelled", "stopped"]


def test_a_member_runs_in_a_second_block_and_swallows_no_exception():
    member = shoal.sync.Member("web1", bind="127.0.0.1:0")

    def use():
        with member:
            assert len(member.members) == 1
            raise ZeroDivisionError

    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            use()


@pytest.mark.slow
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
