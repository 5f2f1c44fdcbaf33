"""Threads of simulated programs."""

from __future__ import annotations

import asyncio
import queue
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor, thread

import pytest

import shoal
import shoal.sync
from shoal.testing import Cluster
from shoal.testing.patches import threads
from shoal.testing.runner.decorator import play

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_thread_is_left() -> Iterator[None]:
    before = threading.enumerate()
    yield
    assert threading.enumerate() == before


def run(program: Callable[..., object], names: tuple[str, ...] = ("n1",)) -> list[str]:
    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.2)

    return play(test, 1, names).printed


def test_a_thread_watches_while_the_program_works() -> None:
    """As a service reloads its settings."""

    def program(name: str) -> None:
        with shoal.sync.Node(name, directory=name) as node:
            settings: dict[str, bytes] = {}

            def reload() -> None:
                for change in node.watch("settings/level"):
                    if change.entry is not None:
                        settings[change.entry.key] = change.entry.value

            threading.Thread(target=reload, daemon=True).start()
            for number in range(3):
                node.put("settings/level", b"%d" % number)
                time.sleep(1.0)
                print(settings["settings/level"].decode())

    assert run(program) == ["0", "1", "2"]


@pytest.mark.slow
def test_workers_share_a_queue() -> None:
    def program() -> None:
        tasks: queue.Queue[int] = queue.Queue(maxsize=2)
        done: list[int] = []

        def work() -> None:
            while True:
                task = tasks.get()
                time.sleep(random.random())
                done.append(task)
                tasks.task_done()

        for _ in range(3):
            threading.Thread(target=work, daemon=True).start()
        for task in range(20):
            tasks.put(task)
        tasks.join()
        print(done, time.monotonic())
        assert sorted(done) == list(range(20))

    assert run(program) == run(program)


def sleep(seconds: float) -> float:
    time.sleep(seconds)
    return seconds


def map_in_pool() -> object:
    with ThreadPoolExecutor(max_workers=2) as pool:
        return list(pool.map(sleep, [2.0, 2.0, 1.0]))


def wait_for_futures() -> object:
    with ThreadPoolExecutor() as pool:
        both = [pool.submit(sleep, 3.0), pool.submit(sleep, 1.0)]
        done, _ = futures.wait(both, return_when=futures.FIRST_COMPLETED)
        return [future.result() for future in [*done, *futures.as_completed(both)]]


def take_from_empty_queue() -> object:
    with pytest.raises(queue.Empty):
        queue.Queue[int]().get(timeout=3.0)
    return None


def wait_for_condition() -> object:
    condition, seen = threading.Condition(), list[int]()

    def tell() -> None:
        for number in range(3):
            time.sleep(1.0)
            with condition:
                seen.append(number)
                condition.notify()

    threading.Thread(target=tell).start()
    with condition:
        return condition.wait_for(lambda: len(seen) == 3, timeout=100.0)


def meet_at_barrier() -> object:
    barrier = threading.Barrier(2)
    thread = threading.Thread(target=lambda: sleep(3.0) and barrier.wait())
    thread.start()
    barrier.wait()
    thread.join()
    return thread.is_alive()


def join_too_early() -> object:
    thread = threading.Thread(target=sleep, args=[9.0], daemon=True)
    thread.start()
    thread.join(timeout=3.0)
    return thread.is_alive()


def keep_lock() -> object:
    lock = threading.RLock()

    def hold() -> None:
        with lock, lock:
            time.sleep(3.0)

    threading.Thread(target=hold).start()
    time.sleep(0.1)
    assert not lock.acquire(timeout=1.0)
    with lock:
        return None


def cancel_timer() -> object:
    late = threading.Timer(1.0, print, ["late"])
    late.start()
    late.cancel()
    event = threading.Event()
    threading.Timer(3.0, event.set).start()
    return event.wait(timeout=5.0)


@pytest.mark.parametrize(
    ("wait", "result"),
    [
        (map_in_pool, [2.0, 2.0, 1.0]),
        (wait_for_futures, [1.0, 1.0, 3.0]),
        (take_from_empty_queue, None),
        (wait_for_condition, True),
        (meet_at_barrier, False),
        (join_too_early, True),
        (keep_lock, None),
        (cancel_timer, True),
    ],
)
def test_thread_primitives_wait_in_virtual_time(wait: Callable[[], object], result: object) -> None:
    def program() -> None:
        print(wait(), round(time.monotonic(), 3))

    assert run(program) == [f"{result} 3.0"]


def test_a_thread_that_raises_an_os_error_ends_nothing_else() -> None:
    def program() -> None:
        threading.Thread(target=open, args=["missing"], name="reader").start()
        time.sleep(1.0)
        print("goes on")

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        assert cluster.printed == ["goes on"]
        assert "reports Exception in thread reader: FileNotFoundError: " in str(cluster.story)

    play(test, 1, ("n1",))


def test_a_program_ends_after_its_threads_and_stops_daemons() -> None:
    def program() -> None:
        def tick(name: str, times: int) -> None:
            for _ in range(times):
                time.sleep(1.0)
                print(name)

        threading.Thread(target=tick, args=["daemon", 100], daemon=True).start()
        threading.Thread(target=tick, args=["thread", 2]).start()
        ThreadPoolExecutor().submit(tick, "pool", 1)
        sys.exit()

    assert sorted(run(program)) == ["daemon", "daemon", "pool", "thread", "thread"]


def test_the_end_of_a_test_is_not_an_error_in_its_threads(caplog: pytest.LogCaptureFixture) -> None:
    def program() -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(time.sleep, 1000.0)

    run(program)
    assert not caplog.records


def test_async_programs_can_run_blocking_calls_in_threads() -> None:
    async def program(name: str) -> None:
        async with shoal.Node(name, directory=name) as node:
            loop = asyncio.get_running_loop()
            slept = await asyncio.gather(
                asyncio.to_thread(sleep, 3.0), loop.run_in_executor(None, sleep, 2.0)
            )
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1.0):
                    await asyncio.to_thread(sleep, 5.0)
            print(slept, time.monotonic() < 4.1, await node.get("nothing"))

    assert run(program) == ["[3.0, 2.0] True None"]


def test_threads_may_call_the_event_loop() -> None:
    async def program(name: str) -> None:
        async with shoal.Node(name, directory=name) as node:
            loop = asyncio.get_running_loop()

            def save() -> str:
                time.sleep(1.0)
                return asyncio.run_coroutine_threadsafe(node.put("a", b""), loop).result().key

            print(await asyncio.to_thread(save), len(await node.list()))

    assert run(program) == ["a 1"]


def test_python_does_not_wait_for_the_pools_of_a_simulation_when_it_ends() -> None:
    """They are nobody's real threads: it would print an error below the test's results."""
    before = list(thread._threads_queues)
    kept = []

    def program() -> None:
        kept.append(ThreadPoolExecutor())
        kept[0].submit(time.sleep, 100.0)
        time.sleep(100.0)

    run(program)
    assert kept[0]._threads
    assert list(thread._threads_queues) == before


def test_a_library_may_pass_the_thread_to_its_run_method(monkeypatch: pytest.MonkeyPatch) -> None:
    """As Sentry's wrapper of `Thread.start` does."""

    def start(thread: threading.Thread) -> None:
        found = getattr(thread.run, "__func__", thread.run)
        vars(thread)["run"] = lambda: found(thread)
        real_start(thread)

    def program() -> None:
        worker = threading.Thread(target=print, args=["done"])
        worker.start()
        worker.join()
        time.sleep(60)

    real_start = threads._START
    monkeypatch.setattr(threads, "_START", start)
    assert any("done" in line for line in run(program))
