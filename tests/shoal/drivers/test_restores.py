"""A `RaftDriver` that restores a backup twice, or is given one beside an old log."""

import asyncio
import json
import re
import time

import pytest

import kvstore as kv
import shoal
from raft import HardState, Persist, Snapshot
from raft.entries import NO_ENTRIES
from raft.membership.configuration import Configuration
from raft.statemachine import advance_backup
from shoal.disk import LogDirectory
from tests.support.raft_drivers import Disk, Servers, alone, put, value, virtual

pytestmark = pytest.mark.slow
DISCOVERED = {"initial": (), "expect": 1, "announce": len}


async def store_backup():
    async with alone(kv.Replica()) as server:
        await server.submit(put("k"))
        return await server.backup()


async def restore_and_lock(backup, **options):
    """Return the first fencing token of a restored cluster, and a backup of that cluster."""
    async with alone(kv.Replica(), backup=lambda: backup, **options) as server:
        async with shoal.DriverCoordinator(server) as store, store.lock("job") as held:
            token = held.fencing
        return token, await server.backup()


@virtual
async def test_each_restore_under_discovery_issues_higher_tokens(cluster):
    backup = await store_backup()
    tokens = [(await restore_and_lock(backup, **DISCOVERED))[0] for _ in range(3)]

    assert tokens == sorted(set(tokens))
    assert tokens[-1] / 1e6 == pytest.approx(time.time(), abs=10)


@virtual
async def test_a_backup_of_the_restored_cluster_advances_a_restore_without_discovery(cluster):
    backup = await store_backup()
    token, past = await restore_and_lock(backup, **DISCOVERED)

    assert (await restore_and_lock(advance_backup(backup, past=past)))[0] > token


@virtual
async def test_large_indexes_stay_exact(cluster):
    backup = await store_backup()
    async with Servers(kv.Replica, discovered=True, backup=lambda: backup) as servers:
        await servers.form()
        await servers.stop("c")
        del servers.disks["c"]
        await (server := await servers.start("c", backup=None)).ready()
        async with shoal.DriverCoordinator(server) as store, store.lock("job") as held:
            index, metrics = server.status().applied_index, server.metrics()

    assert held.fencing > 10**15
    assert json.loads(str(held.fencing), parse_int=float) == held.fencing
    assert re.search(rf"applied_index\S* {index}$", metrics, re.MULTILINE)


@pytest.mark.parametrize("options", [{}, DISCOVERED], ids=["initial", "discovery"])
@pytest.mark.real_time
def test_a_backup_beside_an_old_log_is_refused_and_changes_nothing(tmp_path, options):
    def files():
        return {path: path.read_bytes() for path in tmp_path.iterdir()}

    async def main():
        async with alone(storage=LogDirectory(tmp_path), **options) as server:
            await server.submit(b"7")
            backup = await server.backup()
            await server.submit(b"1")
        storage = LogDirectory(tmp_path)
        before = files()
        with pytest.raises(ValueError, match=r"cannot restore `backup`.* move their logs away"):
            await alone(storage=storage, backup=lambda: backup, **options).__aenter__()
        assert files().items() >= {it for it in before.items() if it[0].name != "watermark"}
        async with alone(storage=LogDirectory(tmp_path), **options) as server:
            assert await server.read(value) == 8

    asyncio.run(main())


@pytest.mark.parametrize("discovered", [False, True])
@virtual
async def test_a_restored_cluster_restarts_with_the_same_arguments(cluster, discovered):
    async with alone() as server:
        await server.submit(b"7")
        backups = [await server.backup()]

    async with Servers(discovered=discovered, backup=lambda: backups[0]) as servers:
        await servers.form()
        await servers["a"].submit(b"1")
        backups.clear()
        for name in "abc":
            await servers.stop(name)
        await servers.form()

        assert await servers["a"].read(value) == 8


@virtual
async def test_a_long_log_does_not_pass_for_a_restored_one(cluster):
    snapshot = Snapshot(2**40, 2, Configuration(voters=["a"]), 1, b"")
    (disk := Disk()).write([Persist(1, HardState(2), NO_ENTRIES, snapshot)])

    with pytest.raises(ValueError, match="never restored"):
        await alone(storage=disk, backup=bytes).__aenter__()
