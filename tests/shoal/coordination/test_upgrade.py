"""Locks and queues that are shared with processes of earlier releases."""

import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import shoal.sync
from tests.releases import unpack
from tests.support.old_release import (
    release,  # noqa: F401
)

pytestmark = pytest.mark.real_time

ROOT = Path(__file__).parents[3]

#: Runs on version 0.1, and follows the commands on its standard input.
PROGRAM = """
import sys
import shoal, shoal.sync
assert not hasattr(shoal, "Semaphore")
directory, *join = sys.argv[1:]
with shoal.sync.Node("old", directory=directory or None, bind="127.0.0.1:0", join=join) as node:
    node.put("ready", b"")
    print("%s:%d" % node.address, flush=True)
    for line in sys.stdin:
        if line == "release\\n":
            lock.__exit__(None, None, None)
            print("released", flush=True)
            continue
        lock = node.lock("job", ttl=30)
        try:
            with shoal.sync.timeout(float(line)):
                print(lock.__enter__().fencing, flush=True)
        except TimeoutError:
            print("blocked", flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("server", ["old", "new"])
def test_locks_of_both_versions_exclude_each_other(release, tmp_path, server):  # noqa: F811
    with ExitStack() as stack:

        def start_new(**options):
            return stack.enter_context(shoal.sync.Node("new", bind="127.0.0.1:0", **options))

        def tell(command):
            print(command, file=old.stdin, flush=True)

        def ask(command):
            tell(command)
            return old.stdout.readline().strip()

        new = start_new(directory=tmp_path) if server == "new" else None
        arguments = [str(tmp_path)] if new is None else ["", "{}:{}".format(*new.address)]
        old = stack.enter_context(
            subprocess.Popen(
                [sys.executable, "-c", PROGRAM, *arguments],
                cwd=release,
                env=os.environ | {"PYTHONPATH": str(release / "examples")},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        address = old.stdout.readline().strip()
        new = new or start_new(join=[address])

        for shared in (False, True):
            lock = new.lock("job", ttl=30, shared=shared)
            token = int(ask(30))
            assert not lock.acquire(timeout=0)
            assert not lock.acquire(timeout=0.3)
            tell("release")
            assert lock.acquire(timeout=30)
            assert old.stdout.readline() == "released\n"
            assert lock.fencing > token
            if shared:  # the key stays locked after the reader that locked it has left
                first, lock = lock, new.lock("job", ttl=30, shared=True)
                assert lock.acquire(timeout=0)
                first.release()
            assert ask(0.7) == "blocked"
            token = lock.fencing
            tell(30)
            lock.release()
            assert int(old.stdout.readline()) > token
            assert ask("release") == "released"

        assert [new.increment("orders"), new.increment("orders", 5)] == [1, 6]
        if server == "old":
            with pytest.raises(shoal.Refused, match="upgrade"):
                new.status()


#: A worker of version 0.3.3, which fails once and then finishes every job that it can see.
WORKER = """
import sys
from contextlib import suppress
import shoal, shoal.sync
assert not hasattr(shoal, "RetryPolicy")
with shoal.sync.connect(sys.argv[1]) as store, suppress(shoal.LockTimeout):
    queue = store.queue("mail", ttl=60)
    with suppress(KeyError), queue.take():
        raise KeyError
    while True:
        with queue.take(timeout=0) as job:
            print(job.value.decode(), job.attempt)
"""


@pytest.mark.slow
def test_a_worker_without_retries_loses_no_job(tmp_path):
    release = unpack(tmp_path)  # noqa: F811
    with shoal.sync.Node("new", directory=tmp_path / "data", bind="127.0.0.1:0") as node:
        for value, attempts in ((b"dead", 1), (b"retried", 2)):
            retry = shoal.RetryPolicy(delay=0.001, max_attempts=attempts)
            queue = node.queue("mail", ttl=60, retry=retry)
            queue.put(value)
            with suppress(KeyError), queue.take():
                raise KeyError
        queue.put(b"delayed", delay=3000)
        queue.put(b"plain")
        queue.put(b"once", deduplication_key="a")

        with queue.take() as job:
            output = subprocess.check_output(
                [sys.executable, "-c", WORKER, "shoal://{}:{}".format(*node.address)],
                cwd=release,
                env=os.environ | {"PYTHONPATH": str(release)},
            )

        assert (job.value, job.attempt, output) == (b"retried", 2, b"plain 2\nonce 1\n")
        assert (queue.size(), [job.value for job in queue.dead_jobs()]) == (1, [b"dead"])
