"""The write path: shared log entries, the order of responses, and counted work."""

from __future__ import annotations

import asyncio
import logging
import random
from unittest.mock import Mock

import msgpack
import pytest

from kvstore.dialects.zookeeper.values import Code
from shoal.errors import NotRunning
from shoal.runtime.node.state.replica import CannotRestore
from shoal.runtime.servers.zookeeper.clients import sessions, writes
from shoal.runtime.servers.zookeeper.state import replica as kinds
from shoal.runtime.servers.zookeeper.wire.jute import Reader, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import create, read, set_data
from tests.support.waiting import until
from tests.support.zookeeper.replica import restored, run, upgraded
from tests.support.zookeeper.requests import random_request
from tests.support.zookeeper.serving import serving

EVENT = -1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "size", "expected"),
    [
        (3, 10, [kinds.BATCH]),
        (3, 200_000, [kinds.BATCH, kinds.WRITE]),
        (2, 10, [kinds.WRITE] * 6),
    ],
)
def test_simultaneous_writes_share_a_log_entry_if_all_servers_support_batches(
    tmp_path, monkeypatch, version, size, expected
):
    monkeypatch.setattr("shoal.runtime.node.admission.WINDOW_MIN", 4 << 20)  # admit all at once
    monkeypatch.setattr(sessions, "FORMAT", version)

    async def main():
        async with serving(tmp_path, 6) as (_, clients, proposed):
            for number, client in enumerate(clients):
                client.send(create(f"/{number}", bytes(size)))
            for number, client in enumerate(clients):
                assert await client.receive() == [(1, 0, pack_text(f"/{number}"))]
            assert proposed == expected

    asyncio.run(main())


@pytest.mark.slow
def test_a_write_needs_no_task_and_its_event_and_response_share_a_system_call(tmp_path):
    async def main():
        async with serving(tmp_path, 2) as (_, (writer, watcher), _):
            for client in (writer, watcher):
                client.send(read(Op.GET_DATA, "/", watch=True), read(Op.EXISTS, "/"))
                assert [xid for xid, _, _ in await client.receive()] == [1, 2]
            tasks = asyncio.all_tasks()
            writer.send(set_data("/", b"1"))
            assert asyncio.all_tasks() == tasks
            assert [xid for xid, _, _ in await writer.receive()] == [EVENT, 1]
            assert [xid for xid, _, _ in await watcher.receive()] == [EVENT]

    asyncio.run(main())


@pytest.mark.slow
def test_a_read_waits_for_the_earlier_writes_of_its_connection_and_not_for_later_ones(tmp_path):
    async def main():
        async with serving(tmp_path, 1) as (_, (client,), proposed):
            get = read(Op.GET_DATA, "/")
            client.send(set_data("/", b"1"), set_data("/", b"2"), get, set_data("/", b"3"))
            client.send(get)
            packets = []
            while len(packets) < 5:
                packets += await client.receive()
            assert [xid for xid, _, _ in packets] == [1, 2, 3, 4, 1]
            assert [Reader(packets[at][2]).buffer() for at in (2, 4)] == [b"2", b"3"]
            assert proposed == [kinds.WRITE] * 2

    asyncio.run(main())


@pytest.mark.slow
def test_a_lost_connection_does_not_affect_the_other_writes_of_an_entry(tmp_path):
    async def main():
        async with serving(tmp_path, 3) as (server, (early, late, last), proposed):
            for client, path in (early, "/early"), (late, "/late"), (last, "/last"):
                client.send(create(path))
            early.connection.connection_lost(None)

            def lose_late():
                before.extend(proposed)
                late.connection.connection_lost(None)

            before = []
            server.node.defer(lose_late)  # after the proposal, before the sync
            assert await last.receive() == [(1, 0, pack_text("/last"))]
            assert before == [kinds.BATCH]
            assert (early.sent, late.sent, server.node.copy.store.get("/early")) == ([], [], None)

    asyncio.run(main())


@pytest.mark.slow
def test_a_failed_entry_closes_all_of_its_connections_without_a_response(tmp_path):
    async def main():
        async with serving(tmp_path, 2) as (server, clients, _):
            server.node.begin_write = Mock(side_effect=NotRunning("stopped"))
            for client in clients:
                client.send(set_data("/"), read(Op.EXISTS, "/"))
            await until(lambda: all(client.is_closed for client in clients))
            assert [client.sent for client in clients] == [[], []]

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["timeout", "disconnect"])
def test_a_write_with_an_unknown_outcome_is_in_the_audit_log(tmp_path, caplog, cause):
    caplog.set_level(logging.INFO, "shoal.zookeeper.audit")

    async def main():
        async with serving(tmp_path, 1, {"audit.enable": "true"}) as (server, (client,), _):
            proposal = asyncio.Future()
            server.node.begin_write = begin_write = Mock(return_value=proposal)
            client.send(create("/a"))
            await until(lambda: begin_write.called)
            if cause == "timeout":
                proposal.set_exception(TimeoutError())
            else:
                client.connection.connection_lost(None)
            await asyncio.sleep(0)
            assert client.sent == []

    asyncio.run(main())

    (line,) = [each.message for each in caplog.records if each.name == "shoal.zookeeper.audit"]
    assert line.endswith("operation=create\tznode=/a\tresult=unknown")


def test_a_write_completes_only_when_the_local_replica_has_applied_it():
    async def main():
        node, on_done, proposal = Mock(), Mock(), asyncio.Future()
        node.tree.format, node.copy.store.applied_index = 3, 6
        node.begin_write.return_value, node.defer.return_value = proposal, False
        pending = writes.Writes(node, Mock())
        write = writes.Write(writes.Grant(1, 1, 1), (), [set_data("/")], 10, on_done)
        pending.submit(write)
        proposal.set_result(msgpack.packb((7, [(0, 7, b"stat")])))
        for _ in range(3):
            await asyncio.sleep(0)
            pending.complete_applied()
        on_done.assert_not_called()
        node.copy.store.applied_index = 7
        pending.complete_applied()
        pending.complete_applied()
        on_done.assert_called_once_with(write, ((0, 7, b"stat"),))

    asyncio.run(main())


@pytest.mark.parametrize("number", range(4))
def test_a_batch_has_the_same_effect_as_one_entry_for_each_write(number):
    rng = random.Random(number)
    (batched, session, old), (single, _, _) = upgraded(), upgraded()
    for replica in batched, single:
        new, _ = run(replica, kinds.ATTACH, session, b"password", "server.2")
        at, (other, _) = run(replica, kinds.OPEN, 10_000, b"")
    writers = [(session, old), (session, new), (other, at), (other + 1, at)]
    codes = set()
    for wall in range(12):
        rows = [
            (writer, (), [random_request(rng) for _ in range(rng.randint(1, 2))], connected_at)
            for writer, connected_at in rng.sample(writers, len(writers))
        ]
        expected = [run(single, kinds.WRITE, wall, *row[:3], 0, row[3])[1] for row in rows]
        assert run(batched, kinds.BATCH, wall, 0, rows)[1] == expected
        codes |= {code for results in expected for code, _, _ in results}
    assert batched.snapshot() == single.snapshot()
    assert codes >= {Code.OK, Code.SESSION_MOVED, Code.SESSION_EXPIRED}


def test_a_malformed_write_does_not_affect_the_other_writes_of_a_batch():
    replica, session, at = upgraded()
    rows = [(session, (), [None], at), (session, (), [create("/a")], at)]
    zxid, (error, results) = run(replica, kinds.BATCH, 0, 0, rows)
    assert "TypeError" in error
    assert results == [[0, zxid, pack_text("/a")]]


def test_the_upgrade_to_version_3_requests_a_snapshot_that_version_2_cannot_read():
    replica, _, _ = upgraded()

    def header():
        return msgpack.unpackb(next(replica.snapshot_pieces())[8:], strict_map_key=False)

    assert len(header()) == 5
    run(replica, kinds.CONFIGURE, b"", 3)
    assert len(header()) == 6
    run(replica, kinds.CONFIGURE, b"")
    assert restored(replica).format == 3


def test_a_snapshot_of_a_later_version_is_rejected():
    replica, _, _ = upgraded()
    replica.format = kinds.FORMAT + 1
    with pytest.raises(CannotRestore, match="state version 4"):
        restored(replica)
