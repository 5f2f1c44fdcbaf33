"""A thread's writes depend on the exclusive holds of its blocks. The tests run in virtual time."""

import asyncio
import contextvars
import sys
import threading
import time

import pytest

import kvstore as kv
import shoal.sync
from shoal import txn
from tests.support.driver_recipes import on_a_thread

pytestmark = pytest.mark.real_time

WRITES = {
    "put": lambda store: store.put("key", b"first"),
    "delete": lambda store: store.delete("key"),
    "delete_all": lambda store: store.delete_all("key"),
    "transact": lambda store: store.transact(txn.put("key", b"first")),
}


def close_sessions(store):
    """Do what an outage of 1.25 times the `ttl` does."""
    hidden = store.read(kv.Range(start="\0", end="\1")).entries
    for session in {entry.owner for entry in (*hidden, *store.list()) if entry.owner}:
        store.execute(kv.SessionClose(session))


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_write_that_outlasts_a_partition_raises_instead_of_following_the_next_holder(write):
    async def cut_off(name, cluster):
        async def second():
            async with cluster.two.lock("job"):
                await cluster.two.put("key", b"second")
            cluster.rig.heal()

        cluster.rig.cut(name)
        cluster.second = asyncio.create_task(second())

    def test(store, cluster):
        with pytest.raises(shoal.LockLost, match="had no effect"), store.lock("job"):  # noqa: PT012
            store.call(cut_off, store.name, cluster)
            write(store)
        assert store.get("key").value == b"second"

    on_a_thread(test)


def test_a_lost_block_can_write_with_execute_and_after_its_end():
    def test(store, _):
        with pytest.raises(shoal.LockLost), store.lock("job") as hold:  # noqa: PT012
            close_sessions(store)
            for _ in range(2):
                with pytest.raises(shoal.LockLost, match="had no effect"):
                    store.put("key", b"refused")
            assert not hold.is_held
            assert not store.transact(txn.put("key", b"refused"), when=[txn.holding(hold)])
            assert store.execute(kv.Put("key", b"inside")).entry.version == 1
        assert store.put("key", b"after").version == 2

    on_a_thread(test)


def test_the_write_of_a_leaders_lost_job_raises():
    def test(store, _):
        def job(_):
            stop.set()
            close_sessions(store)
            with pytest.raises(shoal.LockLost) as raised:
                store.put("key", b"")
            errors.append(raised.value)

        stop, errors = threading.Event(), []
        store.election("job").lead().work(job, stop=stop)
        assert (len(errors), store.get("key")) == (1, None)

    on_a_thread(test)


def test_a_thread_that_only_shares_a_blocks_context_can_write_after_the_loss():
    def test(store, _):
        with pytest.raises(shoal.LockLost), store.lock("job"):  # noqa: PT012
            close_sessions(store)
            run = contextvars.copy_context().run
            (thread := threading.Thread(target=run, args=(store.put, "key", b""))).start()
            thread.join()
        assert store.get("key")

    on_a_thread(test)


@pytest.mark.parametrize(
    "make",
    [
        lambda store: store.semaphore("api", 10),
        lambda store: store.lock("schema", shared=True),
        lambda store: store.queue("mails").take(),
    ],
    ids=["permit", "shared lock", "job"],
)
def test_a_hold_that_excludes_no_writer_can_record_its_effect_after_the_loss(make):
    def test(store, _):
        store.queue("mails").put(b"invoice")
        with pytest.raises(shoal.LockLost), make(store):  # noqa: PT012
            close_sessions(store)
            store.put("sent", b"")
        assert store.get("sent")

    on_a_thread(test)


def test_a_leaders_handler_thread_keeps_nothing_for_each_job():
    def test(store, _):
        def job(_):
            sizes.append(sum(map(sys.getsizeof, contextvars.copy_context().values())))
            if len(sizes) > 60:
                stop.set()

        sizes, stop = [], threading.Event()
        store.election("ticks", ttl=60).lead().work(job, interval=0, stop=stop)
        assert sizes[60] == sizes[40]

    on_a_thread(test)


def test_a_write_that_begins_after_its_deadline_leaves_no_coroutine():
    def test(store, _):
        with store.lock("job"), pytest.raises(TimeoutError), shoal.sync.timeout(0.1):  # noqa: PT012
            time.sleep(0.2)
            store.put("key", b"")
        assert store.get("key") is None

    on_a_thread(test)
