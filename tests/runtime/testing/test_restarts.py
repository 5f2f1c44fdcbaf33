"""A simulated server that restarts recovers its state from its disk."""

import asyncio

import pytest

import shoal
from shoal.runtime.node.state.replica import Replica
from shoal.testing.sim import host
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.slow

RESTARTS = [Fault(5.0 * number, "process", "n2", 1.0) for number in range(1, 9)]


@pytest.fixture
def applied(monkeypatch):
    """The index of each entry that any server applies."""
    indexes, apply = [], Replica.apply

    def counted(replica, index, payload):
        indexes.append(index)
        return apply(replica, index, payload)

    monkeypatch.setattr(Replica, "apply", counted)
    return indexes


async def write(name, address, *others):
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        if name == "n1":
            for number in range(400):
                await node.put(f"key/{number % 7}", b"%d" % number)
                await asyncio.sleep(0.1)
        await asyncio.Future()


def test_a_restarted_server_replays_its_log(applied):
    simulate(write, *RESTARTS, hosts=3, seconds=60, then=lambda cluster: cluster.check_copies())

    assert max(applied) > 400
    assert len(applied) > 3 * len(set(applied))


def test_a_stale_read_can_go_back_in_time_after_a_restart():
    async def main(name, address, *others):
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            if name == "n2":
                entry = await node.get("key", stale=True)
                print("found", int(entry.value) if entry else 0)
            while name == "n1":
                await asyncio.sleep(3)
                await node.increment("key")
                await asyncio.sleep(2)
            await asyncio.Future()

    lags = set()
    for seed in range(3):
        found = simulate(main, *RESTARTS, hosts=3, seconds=45, seed=seed).found(r"found (\d+)")
        lags |= {written - int(value) for written, value in enumerate(found)}

    assert max(lags) == 1


def test_two_nodes_cannot_share_a_directory():
    async def main(name, address, *_):
        async with shoal.Node("a", directory=name, bind=address):
            with pytest.raises(shoal.CannotStart, match="another node is using it"):
                async with shoal.Node("b", directory=name, bind="127.0.0.1:7000"):
                    pass
        print("done")

    assert simulate(main, seconds=5).printed == ["done"]


def test_a_node_finishes_its_disk_writes_before_it_closes():
    async def main(name, address, *others):
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            while name == "n1":
                await node.put("key", b"")
            await asyncio.sleep(5 if name == "n2" else 50)
            (directory,) = host.current().directories.values()
            print("stored", directory.disk.last_index)
        print("stored", directory.disk.last_index)
        await asyncio.sleep(5)
        print("stored", directory.disk.last_index)

    cluster = simulate(main, Fault(4.5, "slow disk", "n2", 5.0), hosts=3, seconds=12)

    before, closed, later = map(int, cluster.found(r"stored (\d+)"))
    assert before < closed == later
