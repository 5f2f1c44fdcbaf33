"""Commands, reads, overload, and the life cycle of a group."""

import asyncio
import gc
import json
import pickle
from collections import Counter
from copy import deepcopy

import pytest
from attrs import asdict

import kvstore as kv
from raft import LeaderChanged
from raft.groups import GroupOutput, ReplicaCreated
from raft.statemachine import FailureCode, Settings
from raft.wal import GroupStorage
from shoal.drivers import RequestError
from tests.support.groups_drivers import ABC, Hosts, alone
from tests.support.raft_drivers import Disk, Versioned, failure, longest_stall, put, value, virtual

BUSY, ABSENT = (FailureCode.BUSY, False), (FailureCode.REMOVED, False)


@virtual
async def test_each_host_serves_each_of_its_groups(cluster):
    events = []
    async with Hosts(groups="gh", on_event=events.append) as hosts:
        results = await asyncio.gather(*(hosts[name].submit("g", b"2") for name in ABC * 3))
        await hosts["b"].submit("h", b"1")
        status = json.loads(json.dumps(asdict(hosts["c"].status())))

        assert sorted(map(int, results)) == list(range(2, 20, 2))
        assert await hosts["c"].query("g", b"2") == 9
        assert await hosts.values("h") == [1, 1, 1]
        assert (status["is_ready"], status["problems"], status["pending"]) == (True, [], 0)
        assert status["groups"]["g"]["hosts"] == list(ABC)
        assert status["groups"]["h"]["leader"] == hosts["b"].leader("h") == "a"
        assert ReplicaCreated("g", "a#g1r1") in events
        assert GroupOutput("g", LeaderChanged("a#g1r1", 2)) in events


@virtual
async def test_a_bad_request_fails_alone(cluster, caplog):
    async with alone() as host:
        await host.create("g", ["a"])
        for request in (
            host.submit("x", b"1"),
            host.query("x", b"1"),
            host.backup("x", local=True),
            host.move("x", "a", "b"),
            host.drop("g", generation=2),
        ):
            assert await failure(request) == ABSENT
        for request in host.submit("g", "1"), host.query("g", "1"), host.read("g", asyncio.sleep):
            with pytest.raises(TypeError):
                await request
        with pytest.raises(RequestError, match="ZeroDivisionError") as caught:
            await host.query("g", b"0")

        assert pickle.loads(pickle.dumps(caught.value)).code is FailureCode.QUERY_RAISED
        assert "the query of 'g' raised" in caplog.text
        assert await failure(host.submit("g", bytes(9 << 20))) == (FailureCode.TOO_LARGE, False)
        assert (host.leader("x"), await host.submit("g", b"1")) == (None, b"1")


@virtual
async def test_the_groups_share_one_limit(cluster, caplog):
    async with Hosts(groups="gh", pending_max=4) as hosts:
        host = hosts["a"]
        admitted = asyncio.gather(*(host.submit(group, b"1") for group in "ghgh"))
        await asyncio.sleep(0.0001)

        assert await failure(host.submit("g", b"1")) == await failure(host.query("h", b"1")) == BUSY
        await admitted
        assert (await host.submit("g", b"1"), host.status().refusals) == (b"3", 2)
        assert caplog.text.count("pending_max=4") == 1


@virtual
async def test_a_groups_own_limit_also_refuses_with_busy(cluster):
    async with Hosts(settings=Settings(requests_max=1)) as hosts:
        for request in hosts["b"].submit, hosts["b"].query:
            first = asyncio.create_task(request("g", b"1"))
            await asyncio.sleep(0.0001)
            assert await failure(request("g", b"1")) == BUSY
            await first


@virtual
async def test_a_group_without_a_quorum_leaves_room_for_the_others(cluster):
    async with Hosts(pending_max=4) as hosts:
        host, hosts.cut = hosts["a"], {"a"}
        await host.create("h", ["a"])
        await asyncio.sleep(8)
        stuck = asyncio.gather(*(failure(host.submit("g", b"1")) for _ in range(9)))
        await asyncio.sleep(0.1)

        assert await host.submit("h", b"1") == b"1"
        assert (await stuck).count(BUSY) == 7


@virtual
async def test_a_cancelled_command_that_was_not_sent_is_dropped(cluster, caplog):
    async with Hosts() as hosts:
        hosts.cut = {"b"}
        await asyncio.sleep(8)
        for request in hosts["b"].submit, hosts["b"].query:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(request("g", b"1"), 0.1)
        await asyncio.sleep(0.01)
        assert hosts["b"].status().pending == 0
        hosts.cut = set()
        await asyncio.sleep(5)
        gc.collect(0)

        assert await hosts.values() == [0, 0, 0]
        assert "never retrieved" not in caplog.text


@virtual
async def test_a_slow_disk_does_not_block_the_loop_and_a_slow_command_is_logged(cluster, caplog):
    async with Hosts() as hosts:
        for disk in hosts.disks.values():
            disk.delay = 0.3
        write = asyncio.create_task(hosts["a"].submit("g", b"1"))
        assert await longest_stall(0.2) < 0.01
        assert not write.done()
        hosts.applications["c", "g"].delay = 0.6
        await asyncio.sleep(5)

        assert "c: the groups blocked the loop for 0.60 s" in caplog.text


@virtual
async def test_replicas_move_and_a_mistyped_host_changes_nothing(cluster, caplog):
    async with Hosts(names="abcd") as hosts:
        host = hosts["b"]
        await host.submit("g", b"5")
        assert await failure(host.add_replica("g", "typo")) == (FailureCode.CHANGE_REFUSED, False)
        for request in host.remove_replica, host.transfer:
            with pytest.raises(ValueError, match="'e' is not among the hosts"):
                await request("g", "e")
        await host.move("g", "a", "d")
        for _ in range(2):
            await host.remove_replica("g", "c")
        await asyncio.sleep(1)

        assert caplog.text.count("a: could not send to 'typo'") == 1
        assert await hosts.values(names="bd") == [5, 5]
        assert await failure(hosts["a"].submit("g", b"1")) == ABSENT
        await host.remove_replica("g", "d")
        await hosts.kill("b")
        await hosts.restart("b")
        assert await hosts["b"].submit("g", b"1") == b"6"


@pytest.mark.slow
@virtual
async def test_a_backup_from_a_restarted_host_has_every_acknowledged_command(cluster):
    async with Hosts() as hosts:
        await hosts.kill("c")
        for _ in range(20):
            await hosts["a"].submit("g", b"1")
        backup = await (await hosts.start("c")).backup("g")
        await hosts["a"].submit("g", b"100")
        await hosts["c"].create("g", ABC, generation=2, state=backup)
        await hosts.kill("c")
        await asyncio.sleep(6)

        assert await hosts.values(names="ab") == [20, 20]
        assert hosts["a"].status().groups["g"].generation == 2
        with pytest.raises(ValueError, match="advance_backup"):
            await hosts["a"].create("g", ABC, generation=3, state=backup)
        assert await hosts["a"].submit("g", b"1") == b"21"


@virtual
async def test_the_only_survivor_restores_a_group(cluster):
    async with Hosts(kv.Replica) as hosts:
        await hosts["a"].submit("g", put("k"))
        for name in ABC:
            await hosts.kill(name)
        host = await hosts.start("a")
        backup = await host.backup("g", local=True)
        assert await failure(host.backup("g")) == (FailureCode.TIMEOUT, False)
        await host.create("g", ["a"], generation=2, state=backup)

        assert await host.read("g", lambda replica: replica.store.get("k"))


@virtual
async def test_a_group_starts_from_a_snapshot_and_is_dropped_everywhere(cluster):
    async with Hosts(Versioned, groups=()) as hosts:
        await hosts["a"].create("g", ABC, state=b"7", version=2)
        await hosts["a"].submit("g", b"1")
        await hosts.restart("a")
        await hosts["a"].create("g", ABC, state=b"7", version=2)
        assert await hosts["a"].read("g", value, stale=True) == 8
        pending = asyncio.create_task(failure(hosts["b"].submit("g", b"1")))
        await asyncio.sleep(0.0001)
        abandoned = hosts["b"].submit("g", b"1")
        abandoned.send(None)  # in the same turn of the loop as the drop
        await hosts["b"].drop("g", generation=1)
        with pytest.raises(asyncio.CancelledError):
            abandoned.throw(asyncio.CancelledError())

        assert (await pending)[0] is FailureCode.REMOVED
        assert [hosts[name].status().groups for name in ABC] == [{}, {}, {}]


@pytest.mark.slow
@virtual
async def test_leaders_are_spread_by_creating_on_every_host_or_by_transfers(cluster):
    async with Hosts() as hosts:
        groups = [f"s{number}" for number in range(12)]
        await asyncio.gather(*(hosts[name].create(each, ABC) for each in groups for name in ABC))
        assert set(map(hosts["a"].leader, groups)) == set(ABC)
        await asyncio.sleep(3)
        await asyncio.gather(*map(hosts["b"].transfer, groups, ABC * 4))
        assert Counter(map(hosts["b"].leader, groups)) == dict.fromkeys(ABC, 4)
        await hosts.kill("c")

        assert await failure(hosts["a"].transfer("g", "c")) == (FailureCode.TIMEOUT, True)


@virtual
async def test_large_logs_are_compacted(cluster):
    disk = Disk()
    async with alone(storage=disk, log_bytes_max=10_000) as host:
        await host.create("g", ["a"])
        for _ in range(20):
            await host.submit("g", b"1".ljust(1000))

        assert GroupStorage(deepcopy(disk)).stored("g").snapshot.index > 5


@virtual
async def test_creations_are_queued_but_stuck_ones_stop_no_other(cluster, monkeypatch):
    monkeypatch.setattr("shoal.drivers.groups_driver.driver._CREATIONS_MAX", 2)
    async with alone(send=lambda *_: None) as host:
        stuck = asyncio.gather(*(failure(host.create(group, ABC)) for group in "tuvwxyz"))
        await asyncio.sleep(1)
        assert len(host.status().groups) == 2
        await asyncio.sleep(2)
        assert len(host.status().groups) == 4

    assert Counter(await stuck) == {(FailureCode.STOPPED, True): 4, (FailureCode.STOPPED, False): 3}
