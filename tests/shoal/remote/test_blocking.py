"""`shoal.sync.connect("https://...")`, with threads."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import shoal
import shoal.sync
from shoal.coordination.driver.driver_drain import ENCLOSING
from tests.support.store_clients import servers_on_a_thread

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture
def connect():
    with servers_on_a_thread() as servers:
        yield lambda **options: servers.client_of(connect=shoal.sync.connect, **options)


def is_free(connect):
    with connect(grace=0) as other:
        return other.lock("job").acquire(timeout=0)


def test_a_thread_enqueues_a_job_and_takes_a_lock(connect):
    with connect() as store:
        store.queue("mail").put(b"welcome")
        with store.lock("job"), store.queue("mail").take() as job:
            store.put("sent", job.value)

        assert store.get("sent").value == b"welcome"
        assert store.url.startswith("http://127.0.0.1:")
        with pytest.raises(shoal.Refused, match="shoal://"):
            store.replicated("shop", object)


def test_a_stop_lets_another_threads_block_finish_and_take_more_locks(connect):
    def work():
        with store.lock("job", ttl=60):
            has_begun.set()
            time.sleep(0.3)
            with store.lock("inner"):
                return store.increment("jobs")

    has_begun = threading.Event()
    with ThreadPoolExecutor() as pool, connect() as store:
        holder = pool.submit(work)
        has_begun.wait()

    assert holder.result() == 1
    assert is_free(connect)


def test_each_call_has_the_holds_of_its_own_thread_whichever_has_woken_the_loop(connect):
    async def count_holds():
        return len(ENCLOSING.get())

    def call_in_one_batch(delay):
        time.sleep(delay)
        return store._run(count_holds())

    with ThreadPoolExecutor() as pool, connect() as store:
        other = pool.submit(call_in_one_batch, 0.3)
        pool.submit(lambda: time.sleep(0.1) or store._call(lambda: time.sleep(0.4)))
        with store.lock("job"):
            assert (call_in_one_batch(0.2), other.result()) == (1, 0)


def test_a_stop_does_not_wait_for_its_own_threads_block(connect):
    with connect(grace=60) as store:
        (lock := store.lock("job", ttl=60)).acquire()
        began = time.monotonic()

    assert time.monotonic() - began < 10
    assert not lock.is_held
    assert not is_free(connect)
    with pytest.raises(RuntimeError, match="not running"):
        store.get("key")


@pytest.mark.parametrize("error", [KeyboardInterrupt, SystemExit, ValueError])
def test_only_an_exit_keeps_the_lock(connect, error):
    with pytest.raises(error), connect() as store, store.lock("job", ttl=60):
        raise error

    assert is_free(connect) == (error is ValueError)


def test_a_deadline_that_has_passed_fails_a_holders_call(connect):
    with connect() as store, store.lock("job"), shoal.sync.timeout(0), pytest.raises(TimeoutError):
        store.get("key")


def test_lock_work_ends_with_the_client(connect):
    def job(_):
        has_begun.set()
        time.sleep(0.2)
        done.append(store.increment("jobs"))

    has_begun, done = threading.Event(), []
    with ThreadPoolExecutor() as pool, connect() as store:
        worker = pool.submit(store.lock("job").work, job)
        has_begun.wait()

    assert (worker.result(), done) == (None, [1])
    assert is_free(connect)


def test_an_interrupted_stop_ends_the_grace_period(connect):
    with connect(grace=600) as store:
        (holder := threading.Thread(target=(lock := store.lock("job", ttl=60)).acquire)).start()
        holder.join()

        with pytest.raises(TimeoutError), shoal.sync.timeout(0.2):
            store._run(store._stop(threading.get_ident()))

        assert not lock.is_held
    assert not is_free(connect)
