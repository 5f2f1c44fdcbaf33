"""The Raft drivers in a process that has no free file descriptor."""

import asyncio
import errno
import os
import sys
from contextlib import ExitStack, contextmanager, suppress
from functools import wraps

import pytest

from raft import Config
from raft.statemachine import MemoryStorage, Settings
from raft.wal import StreamingStorage
from shoal.disk import Directory, LogDirectory
from shoal.drivers import GroupsDriver, RaftDriver, RequestError
from tests.support.raft_drivers import Total, value
from tests.support.waiting import until

resource = pytest.importorskip("resource")
pytestmark = [pytest.mark.slow, pytest.mark.real_time]

WARNING = "waits for a free file descriptor"
CONFIG = Config(election_timeout=0.2, heartbeat_interval=0.02, disk_timeout=600.0)
LARGE = b"1".ljust(3000)  # It fills a segment.


def real(test):
    @wraps(test)
    def run(**arguments):
        asyncio.run(asyncio.wait_for(test(**arguments), 60))

    return run


@contextmanager
def exhausted():
    """Take every descriptor. A lower limit also takes those that are closed meanwhile."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def log(path):
    return LogDirectory(path / "log", segment_bytes=2048)


def memory(_):
    return MemoryStorage()


def streaming(path):
    return StreamingStorage(log(path), Directory(path / "snapshots"))


def server(storage, name="a", **options):
    options = {"send": print, "initial": ["a"], "config": CONFIG} | options
    return RaftDriver(Total(), name, storage, **options)


async def outlast(caplog, start):
    """Start an operation without descriptors, and return its result once it has had to wait."""
    with exhausted():
        task = asyncio.ensure_future(start())
        await until(lambda: WARNING in caplog.text)
    return await task


async def fill(submit):
    return [await submit(LARGE) for _ in range(3)][-1]


@real
async def test_a_new_segment_waits(tmp_path, caplog):
    async with server(log(tmp_path)) as running:
        await running.submit(b"1")
        assert await outlast(caplog, lambda: fill(running.submit)) == b"4"
        assert not running.status().problems
    async with server(log(tmp_path)) as running:
        await running.ready()
        assert await running.read(value) == 4
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("storage", [log, streaming])
@real
async def test_a_snapshot_waits(tmp_path, caplog, storage):
    async with server(storage(tmp_path), settings=Settings(snapshot_entries=8)) as running:
        await running.submit(b"1")
        await outlast(caplog, lambda: asyncio.gather(*(running.submit(b"1") for _ in range(9))))
        await until(lambda: running.status().snapshot_index)
        assert await running.backup()
    async with server(storage(tmp_path)) as running:
        await running.ready()
        assert await running.read(value) == 10


@pytest.mark.parametrize("storage", [log, streaming])
@real
async def test_a_start_waits_to_read_its_files(tmp_path, caplog, storage):
    async with server(storage(tmp_path)) as running:
        await running.submit(b"7")

    async def read():
        async with again:
            await again.ready()
            return await again.read(value)

    again = server(storage(tmp_path))
    assert await outlast(caplog, read) == 7


@pytest.mark.parametrize("storages", [(memory, streaming), (memory, log), (streaming, memory)])
@real
async def test_a_snapshot_for_a_new_server_waits(tmp_path, caplog, storages):
    def send(to, data):
        asyncio.get_running_loop().call_soon(servers[to].receive, data)

    a = server(storages[0](tmp_path / "a"), send=send)
    b = server(storages[1](tmp_path / "b"), "b", send=send, initial=())
    servers = {"a": a, "b": b}
    async with a, b:
        await a.submit(b"7")
        await outlast(caplog, lambda: a.add_server("b"))
        assert await b.read(value) == 7


@real
async def test_a_host_of_groups_waits(tmp_path, caplog):
    async with GroupsDriver(lambda _: Total(), "a", log(tmp_path), send=print, config=CONFIG) as a:
        await a.create("g", ["a"])
        await a.submit("g", b"1")
        assert await outlast(caplog, lambda: fill(lambda data: a.submit("g", data))) == b"4"


@pytest.mark.parametrize("has_groups", [False, True])
@real
async def test_a_long_wait_ends_readiness_and_a_stop_ends_the_wait(tmp_path, has_groups):
    options = {"send": print, "config": CONFIG, "settings": Settings(request_timeout=3.0)}
    if has_groups:
        running, group = GroupsDriver(lambda _: Total(), "a", log(tmp_path), **options), ["g"]
    else:
        running, group = server(log(tmp_path), **options), []
    with ExitStack() as shortage:
        async with running:
            if has_groups:
                await running.create("g", ["a"])
            await running.submit(*group, b"1")
            shortage.enter_context(exhausted())
            writing = asyncio.create_task(fill(lambda data: running.submit(*group, data)))
            await until(lambda: WARNING in running.why_not_ready())
    with pytest.raises(RequestError):
        await writing
    log(tmp_path).close()  # The directory is unlocked and intact.


@pytest.mark.parametrize("call", ["pwrite", "fdatasync", "fsync"])
@real
async def test_a_failed_write_or_sync_is_not_repeated(tmp_path, monkeypatch, caplog, call):
    def fail(*_):
        monkeypatch.undo()
        raise OSError(errno.EMFILE, "as a network file system may report")

    async def write():
        async with server(log(tmp_path)) as running:
            await running.submit(b"1")
            monkeypatch.setattr(os, call, fail)
            with suppress(RequestError):
                await fill(running.submit)

    if sys.platform != "linux":
        pytest.skip("other systems sync with other calls")
    with pytest.raises(OSError, match="network file system"):
        await write()
    assert WARNING not in caplog.text


@real
async def test_another_error_of_an_open_stops_the_server(tmp_path):
    async def write():
        async with server(log(tmp_path)) as running:
            await running.submit(b"1")
            (tmp_path / "log").rename(tmp_path / "moved")
            await fill(running.submit)

    with pytest.raises(FileNotFoundError):
        await write()


@real
async def test_the_thread_of_the_event_loop_never_waits(tmp_path):
    files = Directory(tmp_path / "files")
    async with server(log(tmp_path)):
        with pytest.raises(OSError, match="Too many open files"), exhausted():
            files.append("name", b"")
    files.close()
