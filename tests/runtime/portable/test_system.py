"""Files, sockets, signals and the simulator behave alike on each platform's real system calls."""

import asyncio
import selectors
import signal
import socket
import sys
import time
from contextlib import ExitStack, closing

import pytest

import shoal.sync
import shoal.testing
from serfevents.records import Clock
from serfevents.snapshots.snapshot import SIZE_MIN
from shoal.base import platforms
from shoal.base.process.run import run
from shoal.base.process.subprocesses import kill
from shoal.disk.directory_lock import DirectoryInUse, DirectoryLock
from shoal.disk.log_directory import SYNCS_BEFORE_ROOM, Directory
from shoal.drivers.shared import bind
from shoal.runtime.node import recovery
from shoal.runtime.node.server.store_directory import replacing
from shoal.runtime.platforms import allow_many_files
from shoal.runtime.serf import files
from shoal.runtime.serf.journal import Journal
from shoal.runtime.serf.snapshots import SnapshotFile
from tests.runtime.portable.helpers import TIMEOUT
from tests.support.system_calls import check_default_selector, check_power_cuts

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

BYTES = bytes(range(256)) + b"\r\n\x1a"


def test_a_directory_keeps_every_byte(tmp_path):
    count = SYNCS_BEFORE_ROOM + 2
    for _ in range(2):
        with closing(Directory(tmp_path)) as directory:
            for _ in range(count):
                directory.append("file", BYTES)
                directory.sync("file")
            directory.append("other", b"x")
            directory.sync("file")
            directory.delete("other")
            directory.sync_directory()

    assert (tmp_path / "file").read_bytes() == BYTES * count * 2


def test_a_directory_has_one_user_at_a_time(tmp_path):
    first = DirectoryLock(tmp_path)
    with pytest.raises(DirectoryInUse, match="by this process"):
        DirectoryLock(tmp_path)
    first.release()
    DirectoryLock(tmp_path).release()


def test_a_locked_directory_can_be_replaced(tmp_path):
    path = tmp_path / "store"
    with closing(Directory(path)) as old, replacing(old, path, "n1", "cluster"):
        pass

    assert sorted(each.name for each in tmp_path.iterdir()) == ["store", "store.damaged-1"]


def test_a_stopped_server_can_be_recovered(tmp_path):
    with shoal.sync.Node("n1", directory=tmp_path, bind="127.0.0.1:0") as node:
        node.put("key", BYTES)

    recovery.recover(tmp_path, accept_data_loss=True)

    with shoal.sync.Node("n1", directory=tmp_path, bind="127.0.0.1:0") as node:
        assert node.get("key").value == BYTES


def test_a_file_is_replaced(tmp_path):
    files.replace(tmp_path / "file", b"old")
    files.replace(tmp_path / "file", BYTES)

    assert (tmp_path / "file").read_bytes() == BYTES


def test_a_packet_to_a_closed_port_does_not_fail_the_next_read():
    with ExitStack() as stack:
        udp, _, gone, _ = map(stack.enter_context, (*bind("127.0.0.1"), *bind("127.0.0.1")))
        closed = gone.getsockname()
        gone.close()
        udp.settimeout(TIMEOUT)
        udp.sendto(b"lost", closed)
        udp.sendto(b"next", udp.getsockname())

        assert udp.recv(10) == b"next"


def test_the_engines_selector_takes_more_than_512_sockets():
    allow_many_files()
    with ExitStack() as stack:
        selector = stack.enter_context(platforms.selector_class()())
        for _ in range(600):
            udp = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            udp.bind(("127.0.0.1", 0))
            selector.register(udp, selectors.EVENT_READ)
        assert selector.select(0) == []
        for key in selector.get_map().values():
            key.fileobj.sendto(b"x", key.fileobj.getsockname())

        deadline = time.monotonic() + TIMEOUT
        while len(selector.select(1)) < 600:
            assert time.monotonic() < deadline


@pytest.mark.parametrize("number", platforms.signals("SIGTERM", "SIGBREAK"))
def test_a_signal_cancels_a_command(number):
    async def work():
        signal.raise_signal(number)
        await asyncio.sleep(TIMEOUT)

    with ExitStack() as stack:
        for each in platforms.signals("SIGTERM", "SIGBREAK"):
            stack.callback(signal.signal, each, signal.getsignal(each))
        assert run(work()) == 128 + signal.SIGTERM


def test_a_child_process_is_killed():
    async def main():
        program = f"import time; time.sleep({TIMEOUT})"
        child = await asyncio.create_subprocess_exec(
            sys.executable, "-c", program, start_new_session=True
        )
        await kill(child)
        return child.returncode

    assert asyncio.run(main()) != 0


@pytest.mark.skipif(sys.platform != "win32", reason="only Windows has `IocpProactor`")
def test_a_listener_survives_a_client_that_leaves_before_it_is_accepted(monkeypatch):
    accept = asyncio.IocpProactor.accept

    def fail_once(*_):
        monkeypatch.setattr(asyncio.IocpProactor, "accept", accept)
        raise OSError(0, "The specified network name is no longer available", None, 64)

    async def main():
        async with await asyncio.start_server(lambda _, w: w.close(), "127.0.0.1", 0) as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            with closing(writer):
                return await reader.read()

    monkeypatch.setattr(asyncio.IocpProactor, "accept", fail_once)

    assert platforms.run_server(main()) == b""


def test_a_serf_snapshot_is_compacted(tmp_path):
    async def main():
        file = SnapshotFile(tmp_path / "snapshot", journal=Journal(), rejoin_after_leave=False)
        for time_ in range(1, SIZE_MIN // 8):
            file.append(Clock(time_))
        file.close()

    asyncio.run(main())

    assert 0 < (tmp_path / "snapshot").stat().st_size < 100


# --- the simulator


def test_the_default_selector_is_simulated():
    check_default_selector()


def test_synced_files_survive_simulated_power_cuts():
    check_power_cuts()
