"""Check that no job on a large store costs the leadership, or a lock with `ttl=15`.

    python -m tests.large_store [KEYS] [JOB...]

For each job, a `shoal serve` process starts from a backup with 500,000 keys, and a client takes the
lock. Two more servers install the snapshot and become voters. The job then removes all the keys.
"""

import asyncio
import re
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace
from urllib.request import urlopen

import shoal
from kvstore import Compact, DeleteRange, Put, SessionClose, SessionOpen, SnapshotWriter
from kvstore.durations import Milliseconds
from kvstore.steps import slices
from shoal.runtime.node.admin.backup_file import FORMAT, Header
from shoal.runtime.node.recovery import restore
from shoal.runtime.node.state.replica import Replica
from tests.support.ports import free_place
from tests.support.serve import Process
from tests.support.waiting import wait_until

#: The options of the keys, and the command that removes them, for each job.
JOBS = {
    "prefix": ({}, DeleteRange("old/")),
    "session": ({"owner": "owner"}, SessionClose("owner")),
    "expiry": ({"ttl": 1}, None),
}


def snapshot(keys, ttl=0, **options):
    """Return a replica's snapshot, in which one key's rows are repeated for `keys` keys."""
    replica = Replica()
    store, replica.index = replica.store, 10
    store.apply(SessionOpen("owner", lock_delay=0), now=0)
    store.apply(Put("old/", b"x", ttl=Milliseconds(ttl) or None, **options), now=0)
    store.apply(Compact(store.revision))
    view = store.view()

    def batches(_):
        for section, rows in view.batches():
            if rows and section in ("entries", "deadlines"):
                for numbers in slices(range(keys), 1024):
                    yield section, [(f"old/{number:07}", *rows[0][1:]) for number in numbers]
            else:
                yield section, rows

    source = SimpleNamespace(header=view.header, batches=batches, close=view.close)
    return replica.header() + b"".join(SnapshotWriter(source))


class Server:
    def __init__(self, stack, folder, *words):
        self.address, self._metrics = free_place(), free_place()
        flags = "--directory", str(folder), "--name", folder.name, "--bind", self.address
        process = Process("serve", *flags, "--metrics", self._metrics, *words)
        stack.callback(process.end)

    def __getitem__(self, name):
        with urlopen(f"http://{self._metrics}/metrics", timeout=60) as response:
            return float(re.search(rf"(?m)^shoal_store_{name} (\S+)", response.read().decode())[1])


async def until(servers, **expected):
    def holds():
        time.sleep(0.25)
        return all(it[name] == value for it in servers for name, value in expected.items())

    await asyncio.to_thread(wait_until, holds, f"not {expected}", timeout=600, ignore=OSError)


@contextmanager
def timed(job):
    began = time.monotonic()
    yield
    print(f"{job}: {time.monotonic() - began:.1f} s", flush=True)


async def check(job, keys, stack):
    options, command = JOBS[job]
    if "ttl" in options:  # The keys must outlive the start of the cluster.
        began = time.monotonic()
        snapshot(keys // 10)
        options = {"ttl": int(1000 * (20 + 100 * (time.monotonic() - began)))}
    data = snapshot(keys, **options)
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    origin = {"cluster": "1" * 16, "release": shoal.__version__, "created": ""}
    header = Header(format=FORMAT, index=10, term=1, size=len(data), **origin)
    restore(folder / "n1", "n1", header, bytearray(data))
    leader = Server(stack, folder / "n1")
    await until([leader], leads=1, keys=keys)
    async with (
        shoal.connect(f"shoal://{leader.address}", timeout=120) as client,
        client.lock("lock", ttl=15) as hold,
    ):
        term, total = leader["term"], leader["keys"]
        with timed("install a snapshot on two servers"):
            others = [Server(stack, folder / it, "--join", leader.address) for it in ("n2", "n3")]
            await until(servers := [leader, *others], voters=3, keys=total)
        if command is None:
            await asyncio.to_thread(wait_until, lambda: time.sleep(0.25) or leader["keys"] < total)
        with timed(job):
            assert command is None or await client._backend.write(command)
            await until(servers, keys=total - keys)
        await asyncio.sleep(15)  # a lock that was not renewed in time is lost by now
        assert hold.is_held
        assert [server["term"] for server in servers] == [term] * 3


def main(keys=500_000, *jobs):
    for job in jobs or JOBS:
        with ExitStack() as stack:
            asyncio.run(check(job, int(keys), stack))
    print("the lock and the leader were kept")


if __name__ == "__main__":
    main(*sys.argv[1:])
