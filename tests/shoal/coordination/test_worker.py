"""`Queue.work`, for asyncio and for threads."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from unittest import mock

import pytest

import shoal
import shoal.sync
from shoal.coordination.holds import worker
from shoal.coordination.queues import queue_worker
from tests.runtime.testing.support import simulate
from tests.shoal.coordination.conformance import finish_next
from tests.support.recipes import client, simulated, started
from tests.support.serve import ENVIRONMENT
from tests.support.waiting import until

pytestmark = pytest.mark.slow

ONE_ATTEMPT = shoal.RetryPolicy(max_attempts=1)


@pytest.fixture(autouse=True)
def _outside_the_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Sleeper:
    """A handler that sleeps for as many seconds as the job's value says."""

    def __init__(self):
        self.began, self.done = [], []

    async def __call__(self, job):
        self.began.append(int(job.value))
        await asyncio.sleep(int(job.value))
        self.done.append(int(job.value))


async def waiting_jobs(queue):
    jobs = [await finish_next(queue) for _ in range(await queue.size())]
    return sorted((int(job.value), job.attempt) for job in jobs)


@simulated
async def test_a_stop_finishes_short_jobs_and_hands_back_the_rest(node):
    queue, handler, stop = node.queue("mail", retry=ONE_ATTEMPT), Sleeper(), asyncio.Event()
    await queue.put_many([b"3", b"100", b"4", b"1"])
    task = await started(queue.work(handler, concurrency=3, grace=10, stop=stop))
    stop.set()
    stopped = time.time()
    await task

    assert 10 <= time.time() - stopped < 10.5
    assert (sorted(handler.began), handler.done) == ([3, 4, 100], [3, 4])
    assert await waiting_jobs(queue) == [(1, 1), (100, 1)]


@simulated
async def test_a_cancellation_is_a_stop_and_a_second_one_ends_the_grace_period(node):
    queue, handler = node.queue("mail", retry=ONE_ATTEMPT), Sleeper()
    await queue.put_many([b"3", b"100"])
    task = await started(queue.work(handler, concurrency=4, grace=None))
    task.cancel()
    await queue.put(b"1")
    await asyncio.sleep(60)
    assert not task.done()
    task.cancel()
    await asyncio.wait([task], timeout=1)

    assert (task.cancelled(), handler.done) == (True, [3])
    assert await waiting_jobs(queue) == [(1, 1), (100, 1)]


@simulated
async def test_no_job_begins_after_a_stop_at_any_moment(node):
    async def handler(_):
        assert not stop.is_set()
        await asyncio.sleep(0.002)
        done.append(1)

    async with client(node) as other:
        queue = other.queue("mail", ttl=300, retry=ONE_ATTEMPT)
        for step in range(12):
            stop, done = asyncio.Event(), []
            await queue.put_many([b"0"] * 4)
            asyncio.get_running_loop().call_later(step * 0.002, stop.set)
            await queue.work(handler, concurrency=2, stop=stop)
            assert await waiting_jobs(queue) == [(0, 1)] * (4 - len(done))


@simulated
async def test_failures_are_logged_and_retried_by_the_default_policy(node):
    async def handler(job):
        times.append(time.time())
        if job.attempt <= len(errors):
            raise errors[job.attempt - 1]
        stop.set()

    errors = KeyError(), asyncio.CancelledError(), shoal.NotRunning("another client")
    queue, stop, times = node.queue("mail"), asyncio.Event(), []
    await queue.put(b"")
    with mock.patch.object(queue_worker, "LOGGER") as logger:
        await queue.work(handler, stop=stop)

    assert 1 + 2 + 4 <= times[3] - times[0] < 9
    logged = [type(call.kwargs["exc_info"]) for call in logger.warning.call_args_list]
    assert (logged, await queue.size()) == (list(map(type, errors)), 0)


@simulated
async def test_a_worker_survives_an_outage_and_stops_during_one(node):
    async def hang(*_):
        await asyncio.sleep(1)
        raise shoal.NoAnswer("down", sent=False)

    def outage():
        return mock.patch.multiple(other._backend, send_write=hang, send_read=hang)

    handler, stop = Sleeper(), asyncio.Event()
    async with client(node) as other:
        await node.queue("mail").put(b"20")
        with mock.patch.object(worker, "LOGGER") as logger:
            task = await started(other.queue("mail").work(handler, concurrency=3))
            with outage():
                await asyncio.sleep(50)
            await until(lambda: handler.done, 1, timeout=30)
        assert (handler.began, logger.warning.call_count) == ([20, 20], 1)
        task.cancel()

        queue = other.queue("slow", ttl=600)
        await queue.put(b"1")
        task = await started(queue.work(handler, grace=2, stop=stop))
        with outage():
            stop.set()
            await asyncio.wait_for(task, 2 + worker.HAND_BACK_TIME + 1)


@simulated
async def test_a_worker_ends_with_its_node(node):
    await node.queue("mail").put(b"100")
    task = await started(node.queue("mail").work(Sleeper(), concurrency=2))
    await node.close()
    with pytest.raises(shoal.NotRunning):
        await asyncio.wait_for(task, 2)


@simulated
async def test_misuse_raises_and_costs_no_attempt(node):
    async def generator(job):
        yield job

    queue = node.queue("mail", retry=ONE_ATTEMPT)
    await queue.put(b"1")
    for options in (
        {"handler": None},
        {"handler": lambda: None},
        {"handler": lambda _: None},
        {"handler": generator},
        {"concurrency": 0},
        {"grace": -1},
        {"stop": threading.Event()},
    ):
        with pytest.raises((TypeError, ValueError), match=next(iter(options))):
            await queue.work(**{"handler": Sleeper(), **options})
    assert await waiting_jobs(queue) == [(1, 1)]


def test_blocking_handlers_run_on_threads():
    def handler(job):
        assert isinstance(job, shoal.sync.Job)
        if job.value == b"exit":
            sys.exit()
        time.sleep(int(job.value))
        print("done", int(job.value))

    def program():
        with shoal.sync.Node("n1", directory="data") as node:
            queue, stop = node.queue("mail", retry=ONE_ATTEMPT), threading.Event()
            queue.put_many(value for value in (b"exit", b"3", b"100", b"4", b"1"))
            node.queue("other").put(b"1")
            for wrong in (Sleeper().__call__, lambda job: Sleeper()(job)):  # noqa: PLW0108
                with pytest.raises(TypeError, match="blocking function"):
                    node.queue("other").work(wrong)
            threading.Timer(3.5, stop.set).start()
            began = time.time()
            queue.work(handler, concurrency=3, grace=5, stop=stop)
            print("stops after", int(time.time() - began))
            with queue.take(timeout=0) as job:
                print("left", int(job.value), job.attempt, queue.size(), len(queue.dead_jobs()))

    printed = simulate(program, seconds=20).printed
    assert sorted(printed) == ["done 1", "done 3", "done 4", "left 100 1 1 1", "stops after 8"]


def test_a_blocking_worker_ends_with_its_node():
    def work(queue):
        with suppress(shoal.NotRunning):
            queue.work(lambda job: job.wait_lost(), concurrency=2, grace=None)
        print("ends")

    def program():
        with shoal.sync.Node("n1", directory="data") as node:
            node.queue("mail").put(b"")
            thread = threading.Thread(target=work, args=[node.queue("mail")])
            thread.start()
            time.sleep(1)
        thread.join()

    assert simulate(program, seconds=10).printed == ["ends"]


BLOCKING = """
import signal, sys, threading, shoal.sync

def handler(job):
    print("runs", flush=True)
    threading.Event().wait()

stop = threading.Event()
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, lambda *_: stop.set())
with shoal.sync.connect(sys.argv[1]) as store:
    store.queue("mail", ttl=600).work(handler, concurrency=2, grace=0.1, stop=stop)
"""

ASYNC = """
import asyncio, signal, sys, shoal

async def handler(job):
    print("runs", flush=True)
    await asyncio.Event().wait()

async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with shoal.connect(sys.argv[1]) as store:
        await store.queue("mail", ttl=600).work(handler, concurrency=2, grace=0.1, stop=stop)

signal.signal(signal.SIGINT, signal.default_int_handler)
asyncio.run(main())
"""


@pytest.mark.real_time
@pytest.mark.parametrize("source", [BLOCKING, ASYNC], ids=["blocking", "async"])
@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, -signal.SIGINT)])
def test_a_signal_hands_the_job_back_and_ends_the_process(source, number, code):
    with shoal.sync.Node("n1", directory="n1", bind="127.0.0.1:0") as node:
        node.queue("mail").put(b"")
        command = [sys.executable, "-c", source, f"shoal://127.0.0.1:{node.address[1]}"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, env=ENVIRONMENT, **pipes) as process:
            assert process.stdout.readline() == b"runs\n"
            process.send_signal(number)
            errors = process.communicate(timeout=60)[1]
        assert process.returncode == code, errors
        with node.queue("mail").take(timeout=60) as job:
            assert job.attempt == 1
