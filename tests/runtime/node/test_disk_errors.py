"""What servers do when a write fails, a log is used after `close`, or a small file is damaged."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
from contextlib import closing, suppress

import pytest
from attrs import evolve

import shoal
from raft import Entries, HardState, Persist
from shoal.disk import Directory, LogDirectory
from shoal.runtime.servers.common.restarts import serve
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.identity import node_id
from shoal.runtime.servers.consul.agent.persistence import PersistedState
from shoal.runtime.servers.etcd import serving as etcd_serving
from shoal.runtime.servers.etcd import settings as etcd_settings
from shoal.runtime.servers.zookeeper import serving as zookeeper_serving
from shoal.runtime.servers.zookeeper import settings as zookeeper_settings
from tests.support.nodes import node, play

pytestmark = pytest.mark.real_time


def fail_writes(monkeypatch, code):
    def append(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(Directory, "append", append)


def etcd(path):
    urls = ("listen-client-urls", "advertise-client-urls")
    urls += ("listen-peer-urls", "initial-advertise-peer-urls")
    given = {"data-dir": str(path), **dict.fromkeys(urls, "http://127.0.0.1:0")}
    return etcd_serving.Server(etcd_settings.make_settings(given, profile="local"))


def zookeeper(path):
    given = {"dataDir": str(path), "clientPortAddress": "127.0.0.1", "clientPort": "0"}
    return zookeeper_serving.Server(zookeeper_settings.make_settings(given), profile="local")


#: What a client sends first: the preface of HTTP/2, and a request for a session of 40 seconds.
HANDSHAKES = {
    etcd: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4" + bytes(5),
    zookeeper: struct.pack(">iiqiqi16s", 44, 0, 0, 40_000, 0, 16, b""),
}


async def break_disk(server, monkeypatch, code):
    await server.ready()
    fail_writes(monkeypatch, code)
    with suppress(shoal.ShoalError):
        await server.node.core.put("key", b"")


@pytest.mark.slow
@pytest.mark.parametrize("make", [etcd, zookeeper])
def test_a_server_exits_after_an_io_error(tmp_path, monkeypatch, make):
    async def story():
        started = asyncio.Queue()
        serving = asyncio.create_task(serve(lambda: make(tmp_path), started.put_nowait))
        await break_disk(await started.get(), monkeypatch, errno.EIO)
        with pytest.raises(shoal.NotRunning, match="Input/output error"):
            await serving

    asyncio.run(asyncio.wait_for(story(), 30))


@pytest.mark.slow
@pytest.mark.parametrize("make", [etcd, zookeeper])
def test_a_full_disk_disconnects_clients_and_is_waited_for_unless_it_breaks(
    tmp_path, monkeypatch, make
):
    """A connection that stayed open would keep watches that never fire again."""
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.02)

    async def story():
        started = asyncio.Queue()
        serving = asyncio.create_task(serve(lambda: make(tmp_path), started.put_nowait))
        server = await started.get()
        await server.ready()
        reader, writer = await asyncio.open_connection(*server.place)
        writer.write(HANDSHAKES[make])
        assert await reader.read(1)
        with monkeypatch.context() as full:
            await break_disk(server, full, errno.ENOSPC)
            with suppress(ConnectionError), closing(writer):
                await reader.read()
            await asyncio.sleep(0.1)
            assert started.empty()

        await break_disk(await started.get(), monkeypatch, errno.ENOSPC)
        fail_writes(monkeypatch, errno.EROFS)
        with pytest.raises(shoal.CannotStart, match="Read-only"):
            await serving

    asyncio.run(asyncio.wait_for(story(), 30))


@pytest.mark.slow
@pytest.mark.parametrize("make", [etcd, zookeeper])
def test_a_failed_server_object_can_be_started_again(tmp_path, monkeypatch, make):
    async def story():
        server = make(tmp_path)
        for code in (errno.EIO, errno.EROFS):
            async with server:
                serving = asyncio.create_task(server.serve_forever())
                await asyncio.sleep(0)
                assert not serving.done()
                with monkeypatch.context() as broken:
                    await break_disk(server, broken, code)
                    with pytest.raises(shoal.NotRunning, match=os.strerror(code)):
                        await serving

    asyncio.run(asyncio.wait_for(story(), 30))


@pytest.mark.slow
def test_a_node_stops_waiting_for_room_if_its_disk_breaks(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.02)

    async def story():
        core, reasons = node("n1", tmp_path)._core, asyncio.Queue()
        core.application.on_failed = reasons.put_nowait
        await core.start()
        core._disk_failed(OSError(errno.ENOSPC, "full"))
        fail_writes(monkeypatch, errno.EROFS)
        assert "full" in str(await reasons.get())
        assert "Read-only" in str(await reasons.get())
        await core.close()

    play(story)


@pytest.mark.parametrize("iterations", range(4))
def test_closing_immediately_after_a_full_disk_does_not_raise_cancelled(tmp_path, iterations):
    async def story():
        core = node("n1", tmp_path)._core
        await core.start()
        core._disk_failed(OSError(errno.ENOSPC, "full"))
        for _ in range(iterations):
            await asyncio.sleep(0)
        await core.close()

    play(story)
    LogDirectory(tmp_path / "n1" / "store").close()  # the lock was released


@pytest.mark.slow
def test_a_server_that_was_closed_while_its_disk_was_full_stays_closed(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.02)

    async def story():
        core = node("n1", tmp_path)._core
        await core.start()
        fail_writes(monkeypatch, errno.ENOSPC)
        with suppress(shoal.ShoalError):
            await core.put("key", b"")
        await asyncio.sleep(0.2)  # several restarts fail
        await core.close()

    play(story)  # fails if the restarting task is left


def test_a_closed_log_does_not_write_into_the_directory_of_its_next_owner(tmp_path):
    def vote(log, term):
        log.write([Persist(1, HardState(term, "n1"), Entries(1, (), ()))])

    old = LogDirectory(tmp_path)
    vote(old, 1)
    old.close()
    new = LogDirectory(tmp_path)
    vote(new, 5)

    with pytest.raises(ValueError, match="closed"):
        vote(old, 2)
    for operation in (old.files.sync, old.files.delete, old.files.read):
        with pytest.raises(ValueError, match="closed"):
            operation("00000002.wal")
    with pytest.raises(ValueError, match="closed"):
        old.files.append("00000002.wal", b"x")

    old.close()
    new.close()
    again = LogDirectory(tmp_path)
    again.close()
    assert again.stored.hard_state.term == 5


@pytest.mark.parametrize("content", [b"", bytes(36), b"0a1b2c3d-", b"\xff\xfe\xfd"])
def test_a_damaged_node_id_is_reported_and_kept(tmp_path, content):
    (tmp_path / "node-id").write_bytes(content)

    with pytest.raises(ConfigurationError, match=r"node-id does not contain .* backup"):
        node_id(tmp_path)

    assert (tmp_path / "node-id").read_bytes() == content


def test_a_saved_file_of_an_agent_that_lacks_a_field_is_reported(tmp_path, caplog):
    state = PersistedState(tmp_path)
    state.save_token("default", "secret")
    (file,) = (tmp_path / "tokens").iterdir()
    file.write_text(file.read_text().replace("Secret", "Secrat"))

    assert state.tokens() == {}
    assert f"ignoring {file}: the file is corrupt" in caplog.text


def test_a_node_id_may_be_saved_by_an_editor(tmp_path):
    made = node_id(tmp_path)
    (tmp_path / "node-id").write_text(f"{made.upper()}\r\n", encoding="utf-8-sig")

    assert node_id(tmp_path) == made


def test_a_disk_that_fails_at_start_is_reported_with_the_file_and_the_remedy(tmp_path, monkeypatch):
    def pwrite(*_):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "pwrite", pwrite)

    with pytest.raises(shoal.CannotStart, match=r"00000001\.wal.*Replace the disk"):
        play(node("n1", tmp_path).start)


async def logged(caplog, text):
    while text not in caplog.text:  # noqa: ASYNC110 - a log has no event to await
        await asyncio.sleep(0.005)


@pytest.mark.slow
def test_a_restart_after_a_full_disk_waits_for_a_port_that_is_in_use(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.02)

    async def story():
        core = node("n1", tmp_path)._core
        await core.start()
        with socket.create_server(("127.0.0.1", 0)) as other:
            core.settings = evolve(core.settings, store_port=other.getsockname()[1])
            core._disk_failed(OSError(errno.ENOSPC, "full"))
            await logged(caplog, "already in use")
            assert "the server cannot restart yet" in caplog.text
        await logged(caplog, "the server has restarted")
        await core.put("key", b"")
        await core.close()

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("make", [etcd, zookeeper])
def test_a_frontend_restart_waits_for_a_port_that_is_in_use(tmp_path, monkeypatch, caplog, make):
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.02)
    attempts = []

    def in_use(*_, **__):
        attempts.append(None)
        raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))

    async def story():
        started = asyncio.Queue()
        serving = asyncio.create_task(serve(lambda: make(tmp_path), started.put_nowait))
        server = await started.get()
        with monkeypatch.context() as taken:
            taken.setattr("shoal.runtime.node.platform.tcp_listener", in_use)
            with monkeypatch.context() as full:
                await break_disk(server, full, errno.ENOSPC)
            while len(attempts) < 3:
                assert not serving.done()
                await asyncio.sleep(0.005)
        await started.get()
        serving.cancel()
        await asyncio.wait([serving])

    asyncio.run(asyncio.wait_for(story(), 30))
    assert caplog.text.count("the server cannot restart yet") == 1
