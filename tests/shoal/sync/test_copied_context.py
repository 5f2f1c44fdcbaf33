"""A deadline bounds the work that its block abandons, and a library can pass on its own context."""

import asyncio
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar, copy_context
from random import Random

import pytest

import kvstore as kv
import shoal.sync
from memberlist import Memberlist
from raft import Config
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver, threads_driver
from shoal.sync import DriverCoordinator, timeout
from shoal.sync.blocking import has_deadline
from tests.support.inheritance import let_threads_inherit

pytestmark = pytest.mark.real_time

QUICK = Config(election_timeout=0.02, heartbeat_interval=0.004)
TAGS = ContextVar("tags", default=None)


@pytest.fixture(autouse=True, params=["this build", "threads inherit"])
def build(request, monkeypatch):
    if request.param == "threads inherit":
        let_threads_inherit(monkeypatch)


def lone():
    return RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"], config=QUICK)


@asynccontextmanager
async def serve():
    async with lone() as server, shoal.DriverCoordinator(server, grace=0) as store:
        yield store


@pytest.fixture
def submit():
    """Like `asyncio.to_thread`. The pool's thread starts with its first job, in the block."""
    with ThreadPoolExecutor(1) as pool:
        yield lambda *call: pool.submit(copy_context().run, *call)


@pytest.fixture
def store(submit):  # The stop ends the pool's calls.
    with DriverCoordinator(serve()) as store:
        yield store


@pytest.mark.slow
def test_a_call_in_flight_keeps_the_deadline_of_a_block_that_returns(store, submit):
    begun = threading.Event()
    with timeout(1):
        call = submit(store.call, lambda: begun.set() or asyncio.sleep(600))
        assert begun.wait(30)

    assert isinstance(call.exception(30), TimeoutError)


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["raises", "ends late"])
def test_a_queued_job_keeps_the_deadline_of_a_block_that_gives_up(store, submit, ending):
    left = threading.Event()
    with store.lock("busy", ttl=600):
        with suppress(KeyError), timeout(0.2):
            submit(left.wait, 30)
            job = submit(store.lock("busy").acquire)
            if ending == "raises":
                raise KeyError
            time.sleep(0.25)
        left.set()

        assert isinstance(job.exception(30), TimeoutError)


def test_a_later_call_has_no_deadline_if_the_block_has_ended_in_time(submit):
    left = threading.Event()
    with timeout(600):
        during = submit(has_deadline).result()
        after = submit(lambda: left.wait(30) and has_deadline())
    left.set()

    assert (during, after.result()) == (True, False)


def test_a_block_of_its_own_replaces_only_the_deadlines_of_ended_blocks(store, submit):
    def read():
        with timeout(600):
            return store.get("k")

    with timeout(0):
        assert isinstance(submit(read).exception(), TimeoutError)
        context = copy_context()

    assert context.run(read) is None
    with pytest.raises(TimeoutError):
        context.run(store.get, "k")


@pytest.mark.parametrize("seconds", [600, None])
def test_a_block_of_its_own_can_begin_before_the_outer_one_fails(store, submit, seconds):
    def read():
        with timeout(seconds):
            with timeout(600):
                inner = copy_context()
            begun.set()
            assert left.wait(30)
            return store.get("k"), inner.run(store.get, "k")

    begun, left = threading.Event(), threading.Event()
    with timeout(0):
        job = submit(read)
        assert begun.wait(30)
    left.set()

    assert job.result(30) == (None, None)


def test_a_pools_next_job_does_not_get_the_deadline_of_the_last(store, submit):
    with timeout(0):
        assert isinstance(submit(store.get, "k").exception(), TimeoutError)

    assert submit(store.get, "k").result() is None


@pytest.fixture
def tags(monkeypatch):
    """Wrap `Thread.start` as Sentry's SDK does."""
    start = threading.Thread.start

    def start_with_tags(thread):
        tags, run = TAGS.get(), thread.run
        thread.run = lambda: (TAGS.set(tags), run())
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_with_tags)
    token = TAGS.set("the program's")
    yield "the program's"
    TAGS.reset(token)


def test_a_wrapper_of_start_reaches_a_workers_handlers(store, tags):
    seen, stop = [], threading.Event()
    store.queue("q").put(b"")
    store.queue("q").work(lambda _: (seen.append(TAGS.get()), stop.set()), stop=stop)

    assert seen == [tags]


def test_a_workers_handlers_run_in_a_subclass_that_has_replaced_thread(store, monkeypatch):
    class Traced(threading.Thread):
        pass

    monkeypatch.setattr(threading, "Thread", Traced)
    seen, stop = [], threading.Event()
    store.queue("q").put(b"")
    store.queue("q").work(
        lambda _: (seen.append(type(threading.current_thread())), stop.set()), stop=stop
    )

    assert seen == [Traced]


def test_a_wrapper_of_start_reaches_the_application_thread(tags):
    async def main():
        async with lone() as server:
            return await server.read(lambda _: TAGS.get(), stale=True)

    assert asyncio.run(main()) == tags


def test_a_wrapper_of_start_reaches_on_failure(tags):
    @asynccontextmanager
    async def failing():
        TAGS.set(tags)
        tasks.append(asyncio.current_task())
        async with serve() as store:
            yield store

    seen, tasks = queue.Queue(), []
    store = DriverCoordinator(failing(), on_failure=lambda _: seen.put(TAGS.get()))
    with pytest.raises(shoal.NotRunning), store:  # noqa: PT012
        store.call(tasks[0].cancel)
        found = seen.get(timeout=30)

    assert found == tags


def test_a_wrapper_of_start_reaches_the_owner_thread_of_a_gossip_driver(tags):
    driver = threads_driver.Driver(lambda at, now: Memberlist("a", at, rng=Random(1), now=now), id)
    try:
        assert driver.ask(lambda _: TAGS.get()) == tags
    finally:
        driver.close()
