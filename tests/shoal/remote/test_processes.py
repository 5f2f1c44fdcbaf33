"""Clients in processes of their own: signals, forks, the exit, and no runtime."""

import os
import shutil
import signal

import pytest

from tests.support.http_clients import on_loop
from tests.support.source import FIVE, ROOT
from tests.support.store_clients import Servers, is_free

pytestmark = [
    pytest.mark.slow,
    pytest.mark.real_time,
    pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork and signals"),
]

HEAD = """
import asyncio, os, signal, sys, threading, time, shoal, shoal.sync
signal.signal(signal.SIGINT, signal.default_int_handler)
URL = os.environ["SHOAL_AT"]

def fork(child):
    sys.stdout.flush()
    if not (pid := os.fork()):
        try:
            child()
        finally:
            sys.stdout.flush()
            os._exit(0)
    os.waitpid(pid, 0)

def show(*calls):
    for call in calls:
        try:
            print(call())
        except shoal.NotRunning as error:
            print("parent" if "belongs to the parent process" in str(error) else error)
"""


async def output(servers, program, **options):
    process = await servers.python(
        "-W", "ignore::DeprecationWarning", "-c", HEAD + program, **options
    )
    printed, errors = await process.communicate()
    assert (errors.decode(), process.returncode) == ("", 0)
    return printed.decode().split()


@on_loop
async def test_a_forked_worker_cannot_use_the_client_that_its_parent_has_started():
    program = """
with shoal.sync.connect(URL) as store, store.lock("job"), store.view("") as view:
    take = store.lock("other").acquire
    fork(lambda: show(lambda: store.increment("n"), take, lambda: len(view), store.stop))
    print(store.increment("n"))
"""
    async with Servers() as servers:
        assert await output(servers, program) == ["parent", "parent", "parent", "None", "1"]


@on_loop
async def test_a_forked_child_does_not_hold_its_parents_lock():
    program = """
with shoal.sync.connect(URL) as store, (lock := store.lock("job", ttl=60)) as hold:
    state = lambda: hold.is_held, lambda: lock.is_held, lambda: hold.fencing > 0
    fork(lambda: show(*state))
    show(*state)
"""
    async with Servers() as servers:
        assert await output(servers, program) == ["False"] * 3 + ["True"] * 3


@on_loop
async def test_a_forked_child_cannot_use_an_asyncio_client_of_its_parent():
    program = """
async def main():
    async with shoal.connect(URL) as store, store.lock("job"):
        calls = lambda: store.increment("n"), store.start, store.stop
        fork(lambda: show(*(lambda call=call: asyncio.run(call()) for call in calls)))
        print(await store.increment("n"))
asyncio.run(main())
"""
    async with Servers() as servers:
        assert await output(servers, program) == ["parent", "parent", "None", "1"]


@on_loop
async def test_each_forked_worker_can_start_a_client_that_its_parent_has_only_created():
    program = """
store = shoal.sync.connect(URL)
def work():
    with store, store.lock("job"):
        print(store.increment("n"))
with shoal.sync.connect(URL) as other, other.lock("parent"):
    for _ in range(3):
        fork(work)
work()
"""
    async with Servers() as servers:
        assert await output(servers, program) == ["1", "2", "3", "4"]


@on_loop
async def test_the_exit_lets_a_daemon_threads_block_finish():
    program = """
(store := shoal.sync.connect(URL)).start()
def work():
    with store.lock("job", ttl=60):
        begun.set()
        time.sleep(0.3)
        try:
            store.put("missing", b"", if_revision=7)
        except shoal.Conflict:
            print(store.increment("n"), flush=True)
begun = threading.Event()
threading.Thread(target=work, daemon=True).start()
threading.Thread(target=lambda: list(store.watch("key")), daemon=True).start()
begun.wait()
"""
    async with Servers() as servers:
        assert await output(servers, program) == ["1"]
        assert await is_free(await servers.store())


ASYNC_HOLDER = """
async def main():
    async with shoal.connect(URL) as store:
        await asyncio.gather((lock := store.lock("job", ttl=60)).acquire())
        try:
            print("holds", flush=True)
            await asyncio.sleep(60)
        finally:
            await asyncio.shield(lock.release())
asyncio.run(main())
"""
BLOCKING_HOLDER = """
with shoal.sync.connect(URL) as store, store.lock("job", ttl=60):
    print("holds", flush=True)
    time.sleep(60)
"""
STOPPING = """
def work():
    with store.lock("job", ttl=60):
        begun.set()
        while not store._original._backend.drain.is_stopping:
            time.sleep(0.01)
        print("holds", flush=True)
        time.sleep(600)
with shoal.sync.connect(URL, grace=600) as store:
    begun = threading.Event()
    threading.Thread(target=work, daemon=True).start()
    begun.wait()
"""


@pytest.mark.parametrize(
    "program", [ASYNC_HOLDER, BLOCKING_HOLDER, STOPPING], ids=["asyncio", "blocking", "stopping"]
)
@on_loop
async def test_ctrl_c_ends_the_process_and_leaves_its_lock_to_expire(program):
    async with Servers() as servers:
        process = await servers.python("-c", HEAD + program)
        assert await process.stdout.readline() == b"holds\n"

        process.send_signal(signal.SIGINT)

        assert (await process.communicate())[1].splitlines()[-1] == b"KeyboardInterrupt"
        assert not await is_free(await servers.store())


@on_loop
async def test_the_client_runs_without_the_runtime(tmp_path):
    for package in "shoal", *FIVE:
        ignore = shutil.ignore_patterns("runtime", "testing")
        shutil.copytree(ROOT / package, tmp_path / package, ignore=ignore)
    program = """
from importlib.util import find_spec
with shoal.sync.connect(URL) as store, store.view("") as view, store.register("web/a", b""):
    store.queue("mail").put(b"welcome")
    with store.lock("job"), store.election("e").lead(), store.queue("mail").take() as job:
        store.barrier("start", 1).wait()
        print(job.value.decode(), store.increment("n"), find_spec("shoal.runtime"))
"""
    async with Servers() as servers:
        assert await output(servers, program, path=tmp_path) == ["welcome", "1", "None"]
