"""The status, the metrics and the log show what an operator must correct."""

import asyncio
import re

import pytest

import kvstore as kv
from raft import Config, SnapshotDamaged
from raft.statemachine import Extended, Settings
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_driver import store
from tests.support.raft_drivers import NAMES, Servers, Total, Versioned, alone, value, virtual


class Digested(Total):
    state_digest = Total.snapshot


@pytest.mark.slow
@virtual
async def test_replicas_that_all_differ_are_a_problem_until_they_agree(cluster):
    async with Servers(Digested, settings=Settings(digest_interval=1)) as servers:
        await servers.form()
        for values, disputed in ((1, 2, 3), 1), ((1, 1, 1), 0):
            for name, total in zip(NAMES, values, strict=True):
                servers.applications[name].value = total
            await asyncio.sleep(8)

            for server in servers.drivers.values():
                assert str(server.status().problems).count("no state has a majority") == disputed
                assert f"shoal_raft_disputed {disputed}\n" in server.metrics()
        servers.applications["a"].value = 2
        await asyncio.sleep(8)
        assert [it for it in NAMES if "shoal_raft_diverged 1" in servers[it].metrics()] == ["a"]


@pytest.mark.slow
@virtual
async def test_a_server_shows_the_stores_level_and_says_once_that_it_could_rise(cluster, caplog):
    caplog.set_level("INFO")
    async with Servers(lambda: kv.Replica(feature_level=4)) as servers:
        await servers.form()
        for make, level, notices in (kv.Replica, 4, 1), (lambda: kv.Replica(feature_level=5), 5, 0):
            caplog.clear()
            servers.make = make
            for name in NAMES:
                await servers.stop(name)
                await (await servers.start(name)).ready()
            await asyncio.sleep(10)

            assert servers["a"].status().feature_level == level
            assert f"shoal_raft_feature_level {level}\n" in servers["a"].metrics()
            assert caplog.text.count("a: the store's feature level 5 is available") == notices
    assert "a: the store's feature level 5 is active" in caplog.messages


@virtual
async def test_another_application_has_no_level(cluster):
    async with alone() as server:
        await server.ready()

        assert server.status().feature_level is None
        assert "feature_level" not in server.metrics()


@pytest.mark.slow
@virtual
async def test_a_hold_is_a_problem_once_every_server_is_upgraded(cluster, caplog):
    async with Servers() as servers:
        leader, *_ = await servers.form()
        await servers[leader].hold_versions(True)
        servers.make = Versioned
        for name in NAMES:
            assert servers["a"].status().problems == ()
            await servers.stop(name)
            await (await servers.start(name)).ready()
            await asyncio.sleep(3)
            assert servers[name].status().versions_held
            assert "shoal_raft_versions_held 1\n" in servers[name].metrics()
        [problem] = servers["a"].status().problems
        assert "shoal_raft_problems 0\n" in servers["a"].metrics()  # It has its own alert.
        await servers[servers["a"].leader].hold_versions(False)
        await asyncio.sleep(3)
        status = servers["a"].status()

    assert problem.startswith("version 2 is held back")
    assert f"a: {problem}" in caplog.messages
    assert (status.version, status.versions_held, status.problems) == (2, False, ())


@pytest.mark.slow
@virtual
async def test_the_leader_reports_a_follower_that_rejects_its_snapshot(cluster):
    config = Config(trailing_entries=0, snapshot_size_max=1)
    async with Servers(config=config, settings=Settings(snapshot_entries=5)) as servers:
        leader, follower, _ = await servers.form()
        servers.cut = {follower}
        await asyncio.sleep(3)
        for _ in range(20):
            await servers[leader].submit(b"1")
        servers.cut = set()
        await asyncio.sleep(10)

        assert f"{follower!r} cannot catch up" in "".join(servers[leader].status().problems)


@virtual
async def test_each_server_counts_the_reads_of_its_own_callers(cluster):
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        server = servers[follower]
        await server.submit(b"1")
        await asyncio.gather(server.query(b"1"), server.read(value), server.read(value, stale=True))

        assert "\nshoal_raft_reads_total 3\n" in server.metrics()
        assert "\nshoal_raft_reads_total 0\n" in servers[leader].metrics()


def test_a_damaged_snapshot_is_logged(caplog):
    ServerLog("a").event(SnapshotDamaged(7), 0.0)

    assert caplog.messages == ["a: the snapshot at index 7 is damaged: check the disk"]


@virtual
async def test_a_large_history_is_a_problem_until_it_has_a_limit(cluster, monkeypatch):
    monkeypatch.setattr("shoal.drivers.raft_driver.store._HISTORY_MAX", 10_000)
    steps = [
        (kv.Put("a", b"small"), 0),
        (kv.Put("a", bytes(20_000)), 1),
        (kv.Configure(kv.Config(feature_level=4, history_bytes=1 << 20)), 0),
    ]
    first, second = kv.Replica(feature_level=4), kv.Replica(feature_level=4)
    for application in first, Extended(second, Digested()):
        async with alone(application) as server:
            for command, problems in steps:
                await server.submit(kv.encode_command(command))
                await asyncio.sleep(3)

                assert str(server.status().problems).count("`history_bytes`") == problems


@pytest.mark.parametrize(("unit", "limit", "used"), [("bytes", 1000, 960), ("keys", 10, 10)])
@virtual
async def test_a_full_store_is_a_problem_of_a_ready_server(cluster, unit, limit, used):
    async def submit(*commands):
        for command in commands:
            assert kv.decode_result(await server.submit(kv.encode_command(command)))
        await asyncio.sleep(3)

    for application in kv.Replica(), Extended(kv.Replica(), Digested()):
        async with alone(application) as server:
            await submit(*(kv.Put(str(key), bytes(95)) for key in range(9)))
            assert "quota" not in server.metrics()
            await submit(kv.SetQuota("", **{f"max_{unit}": limit}))
            assert server.status().problems == ()

            await submit(kv.Put("9", bytes(95)))
            [problem] = server.status().problems
            assert f"quota of {limit} {unit}" in problem
            assert server.status().is_ready
            assert [line for line in server.metrics().splitlines() if "_quota_" in line][2::3] == [
                f'shoal_raft_quota_limit{{unit="{unit}"}} {limit}',
                f'shoal_raft_quota_used{{unit="{unit}"}} {used}',
            ]

            await submit(kv.Delete("9"))
            assert server.status().problems == ()


def test_lease_reads_cause_a_warning():
    with pytest.warns(RuntimeWarning, match="remove `lease_reads`") as caught:
        alone(config=Config(lease_reads=True))

    assert "raft_driver/driver" not in caught[0].filename


@virtual
async def test_the_metrics_name_the_fullest_prefixes_which_are_no_problem(cluster, monkeypatch):
    monkeypatch.setattr(store, "_PREFIXES_MAX", 2)
    async with alone(kv.Replica()) as server:
        for command in (
            kv.SetQuota("", max_bytes=1000),
            kv.SetQuota("empty/", 1, 1),
            kv.SetQuota("full/", 100, 10),
            kv.SetQuota("closed/", 0),
            kv.Put("full/k", b"1234"),
        ):
            assert kv.decode_result(await server.submit(kv.encode_command(command)))
        await asyncio.sleep(3)

        assert (server.status().problems, server.status().quota) == ((), {"bytes": (10, 1000)})
        assert sorted(re.findall(r"(?m)^shoal_raft_prefix_quota_(.*)", server.metrics())) == [
            'limit{prefix="closed/",unit="keys"} 0',
            'limit{prefix="full/",unit="bytes"} 10',
            'limit{prefix="full/",unit="keys"} 100',
            'used{prefix="closed/",unit="bytes"} 0',
            'used{prefix="closed/",unit="keys"} 0',
            'used{prefix="full/",unit="bytes"} 10',
            'used{prefix="full/",unit="keys"} 1',
        ]


@pytest.mark.slow
@virtual
async def test_the_status_says_what_blocks_a_level(cluster):
    class Old(kv.Replica):
        feature_level_max = 4

    async def restart(name, make):
        servers.make = make
        await servers.stop(name)
        await (await servers.start(name)).ready()
        await asyncio.sleep(3)

    async with Servers(lambda: Old(feature_level=4)) as servers:
        await servers.form()
        await servers[servers["a"].leader].hold_versions(True)
        await restart("a", lambda: kv.Replica(feature_level=5))
        assert "level 5 waits for 'b', 'c' to run a release" in servers["a"].status().level_notice
        assert servers["a"].status().problems == ()

        for name in "bc":
            await restart(name, kv.Replica)
        assert "level 5 is available" in servers["b"].status().level_notice
        assert "level 5 is held back" in servers["a"].status().level_notice
        assert servers["a"].status().problems == (servers["a"].status().level_notice,)
        assert "shoal_raft_problems 0\n" in servers["a"].metrics()

        await servers[servers["a"].leader].transfer("b")
        await servers["b"].hold_versions(False)
        await asyncio.sleep(3)
        assert "level 5 waits for a leader that asks" in servers["a"].status().level_notice

        await servers["b"].transfer("a")
        await asyncio.sleep(3)
        assert [servers[name].status().level_notice for name in NAMES] == [""] * 3


@pytest.mark.slow
@virtual
async def test_the_leader_names_a_silent_member_until_it_returns_with_a_new_disk(cluster):
    async with Servers(discovered=True) as servers:
        leader, follower, lost = await servers.form()
        await asyncio.sleep(10)
        assert servers[leader].status().silent == {}

        await servers.stop(lost)
        await asyncio.sleep(10)
        assert servers[leader].status().silent == {lost: pytest.approx(10, abs=0.5)}
        assert servers[follower].status().silent == {}

        del servers.disks[lost]
        await servers.start(lost)
        seen = []
        for _ in range(500):
            await asyncio.sleep(0.01)
            status = servers[leader].status()
            if lost in status.learners and lost in status.voters:
                seen.append(status.silent)
        assert seen
        assert not any(seen)
