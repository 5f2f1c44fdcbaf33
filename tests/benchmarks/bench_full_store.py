"""The memory and disk that a server of `examples/reports` needs for a full store.

A size counts the bytes of a key and its value. A client writes new keys to three servers until the
quota refuses them. The leader then makes a backup. A follower is replaced by an empty server, and
another is killed and restarted. All three then start from the backup, and must have every key.

The memory is the highest peak of any server. The disk is the largest directory, which is checked
ten times a second.
"""

import asyncio
import re
import runpy
import shutil
import tempfile
import threading
from contextlib import chdir, suppress
from itertools import count
from pathlib import Path

import kvstore as kv
from raft.sessions import CommandFailed
from shoal.drivers.http import HttpClient
from tests.support.guide_service import Service
from tests.support.waiting import wait_until

KEY_SIZE = 10


async def with_client(service, work):
    async def submit(command):
        while True:  # Each command is safe to repeat.
            with suppress(CommandFailed):
                return kv.decode_result(await client.submit(kv.encode_command(command)))

    urls = {name: f"https://127.0.0.1:{service.ports[name] + 3}" for name in "abc"}
    async with HttpClient(urls, tls=runpy.run_path("client.py")["TLS"]) as client:
        return await work(submit)


async def fill(submit, size):
    """Write until the store is full, and return the number of keys."""

    async def write():
        written, batch = 0, min(128, max(1, 100_000 // size))
        while True:
            keys = [f"k{next(numbers):0{KEY_SIZE - 1}}" for _ in range(batch)]
            if not (result := await submit(kv.Txn(then=tuple(kv.Put(it, value) for it in keys)))):
                assert "QuotaExceeded" in repr(result), result
                return written
            written += batch

    numbers, value = count(), b"v" * (size - KEY_SIZE)
    return sum(await asyncio.gather(*(write() for _ in range(4))))


def peak(service):
    files = [Path(f"/proc/{process.pid}/status") for process in service.processes.values()]
    return max(int(re.search(r"VmHWM:\s*(\d+)", file.read_text())[1]) for file in files) >> 10


def watch_disks(sizes, stopping):
    while not stopping.wait(0.1):
        for name in "abc":
            with suppress(FileNotFoundError):
                sizes.append(sum(file.stat().st_size for file in Path("data", name).iterdir()))


def steps(service, size):
    """Yield the number of keys, and then the peak after each step in MiB."""

    def restart(names, *options, is_lost=False):
        for name in names:
            service.processes[name].kill()
            service.processes[name].wait()
            if is_lost:
                shutil.rmtree(f"data/{name}")
        for name in names:
            service.start(name, *options)
        wait_until(
            lambda: all(service.get(it, "ready") for it in "abc"), ignore=OSError, timeout=900
        )

    for name in "abc":
        service.start(name)
    service.wait_until_ready(*"abc")
    wait_until(lambda: "is saved" in service.log("a"))  # The quota has been set.
    yield (keys := asyncio.run(with_client(service, lambda submit: fill(submit, size))))
    yield peak(service)
    leader = service.leader("a")
    service.shell(f"curl -fsS --unix-socket data/{leader}/admin.sock localhost/backup -o backup")
    yield peak(service)
    first, second = sorted({*"abc"} - {leader})
    restart(first, "--join", is_lost=True)
    restart(second)
    yield peak(service)
    restart("abc", "--restore", "backup", is_lost=True)
    found = asyncio.run(with_client(service, lambda submit: submit(kv.Range("k", limit=1))))
    assert found.count == keys, (found.count, keys)
    yield peak(service)


def table(is_quick):
    memory = "Memory when full, MiB", "Memory in all steps, MiB"
    yield "Bytes in a key and its value", "Keys", *memory, "Disk, MiB"
    for size in [1000] if is_quick else [100_000, 100, 20]:
        with (
            tempfile.TemporaryDirectory() as folder,
            chdir(folder),
            Service(Path(folder), extended=True) as service,
        ):
            if is_quick:
                program = Path("server.py")
                program.write_text(program.read_text().replace("quota=64 << 20", "quota=1 << 20"))
            disks, stopping = [], threading.Event()
            service.callback(stopping.set)
            threading.Thread(target=watch_disks, args=[disks, stopping]).start()
            keys, *peaks = steps(service, size)
        yield (f"{cell:,}" for cell in (size, keys, peaks[0], max(peaks), max(disks) >> 20))
