"""Workers and servers of the last release share a queue with this code."""

import json
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack

import pytest

import shoal
import shoal.etcd
import shoal.sync
from tests.support.ports import free_place
from tests.support.releases import unpack
from tests.support.source import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

JOBS = 60

#: Adds a job, and works until its input ends. Each job fails once.
OLD_WORKER = """
import asyncio, json, sys, shoal
from contextlib import suppress

async def work(queue):
    while True:
        with suppress(KeyError):
            async with queue.take() as job:
                print(json.dumps([job.id, job.attempt]), flush=True)
                if job.attempt == 1:
                    raise KeyError

async def main():
    async with shoal.connect(sys.argv[1], timeout=120) as store:
        queue = store.queue("mail", ttl=120, retry=shoal.RetryPolicy(delay=0.01))
        await queue.put(b"", deduplication_key="old")
        workers = [asyncio.create_task(work(queue)) for _ in range(3)]
        await asyncio.to_thread(sys.stdin.read)
        for each in workers:
            each.cancel()
        await asyncio.wait(workers)

asyncio.run(main())
"""


def start(stack, code, *arguments, **options):
    process = stack.enter_context(
        subprocess.Popen([sys.executable, *arguments], cwd=code, **options)
    )
    stack.callback(process.kill)
    return process


@pytest.mark.parametrize("server", ["old", "new", "etcd"])
def test_each_attempt_runs_once(server, tmp_path):
    def handler(job):
        ours.append((job.id, job.attempt))
        wait_until(lambda: len(theirs) >= len(ours) / 2 or queue.size() <= 3)
        if job.attempt == 1:
            raise KeyError

    old, ours, theirs, stop = unpack(tmp_path / "release"), [], [], threading.Event()
    with ExitStack() as stack:
        if server == "etcd":
            url = f"etcd://{stack.enter_context(shoal.etcd.server()).address}"
        else:
            url = f"shoal://{(address := free_place())}"
            flags = f"--directory={tmp_path / 'data'}", f"--bind={address}"
            start(stack, old if server == "old" else ROOT, "-m", "shoal", "serve", *flags)
        store = shoal.sync.connect(url, timeout=120)
        wait_until(lambda: stack.enter_context(store), ignore=shoal.Unreachable)
        queue = store.queue("mail", ttl=120, retry=shoal.RetryPolicy(delay=0.01))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        worker = start(stack, old, "-c", OLD_WORKER, url, **pipes)
        lines = (tuple(json.loads(line)) for line in worker.stdout)
        reader = threading.Thread(target=lambda: [theirs.append(each) for each in lines])
        reader.start()
        stack.callback(reader.join)
        stack.callback(worker.stdin.close)
        wait_until(lambda: theirs)
        assert queue.put(b"", deduplication_key="old") == theirs[0][0]
        ids = [theirs[0][0], *queue.put_many([b""] * JOBS), queue.put(b"", delay=0.1)]
        options = {"concurrency": 3, "stop": stop}
        thread = threading.Thread(target=queue.work, args=[handler], kwargs=options)
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)
        wait_until(lambda: not queue.size())

    assert Counter(ours + theirs) == Counter((id_, attempt) for id_ in ids for attempt in (1, 2))
    assert min(len(ours), len(theirs)) > 2
