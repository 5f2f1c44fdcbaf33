"""Deploys of replicated classes never change what was acknowledged."""

import asyncio
import signal
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from uuid import uuid4

import pytest

import shoal
from shoal.runtime.node.objects import catch_up
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.fault_plan import Fault
from tests.support.objects.editions import Edited, Old

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

HOSTS = ("n1", "n2", "n3")


@dataclass
class Renamed(Old):
    sell = None

    @shoal.writes
    def order(self, order: str) -> int:
        self.sales[order] = self.sales.get(order, 0) + 2
        return 2


@dataclass
class Declared(Old):
    version = 2
    refunds: int = 0

    @shoal.writes
    def sell(self, order: str) -> int:
        price = 2 if shoal.command_version() >= 2 else 1
        self.sales[order] = self.sales.get(order, 0) + price
        return price


@dataclass
class Latest(Edited):
    version = min_version = 2


@dataclass
class Numbered(Edited):
    version = 2


async def serve(name, others, cls, *, is_clean=True, pause=1.0):
    """Run a server that sells until SIGTERM."""
    if is_clean:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    options = {"join": others, "expect": min(3, len(others) + 1), "replicated": {"shop": cls}}
    with suppress(asyncio.CancelledError):
        async with shoal.Node(name, directory="data", **options) as node:
            shop = node.replicated("shop", cls)
            while True:
                try:
                    order = uuid4().hex[:8]
                    print(f"sold {order} for {await shop.call(cls.sell or cls.order, order)}")
                except shoal.ShoalError as error:
                    print(f"failed: {error!r}")
                await asyncio.sleep(pause)


def release(cls, **options):
    return partial(serve, cls=cls, **options)


@asynccontextmanager
async def client(cluster, cls=Old):
    async with shoal.Node(f"client{uuid4().hex[:4]}", join=cluster.hosts) as node:
        yield node.replicated("shop", cls)


def leader(cluster):
    servers = {name: it.core.machine.store.raft for name, it in cluster._world.members.items()}
    return next(name for name, raft in servers.items() if raft.leader == raft.id)


def sold(cluster):
    return {
        order: int(price) for order, price in cluster.found(r"sold (\w+) for (\d)", groups=True)
    }


def copies(cluster):
    replicas = [member.core.machine.store.replica for member in cluster._world.members.values()]
    return [replica.instances["shop"]._value.sales for replica in replicas]


async def check_history(cluster, price):
    """Every server holds each acknowledged sale at its price, and sells at `price`."""
    count = len(cluster.printed)
    await asyncio.sleep(12)  # includes a comparison of the digests
    assert {line[-1] for line in cluster.printed[count:]} == {str(price)}
    acknowledged = sold(cluster)
    await asyncio.sleep(1)
    for sales in copies(cluster):
        assert acknowledged.items() <= sales.items()


def simulate(test, *faults, hosts=HOSTS, seed=1):
    try:
        return play(test, seed, hosts, planned=faults)
    except Failed as failed:
        print(*failed.cluster.story[-60:], sep="\n")
        raise failed.__cause__ from None


@pytest.mark.parametrize(("cls", "is_clean"), [(Edited, True), (Edited, False), (Renamed, True)])
def test_a_rolling_deploy_and_its_revert_keep_every_sale(cls, is_clean):
    async def test(cluster):
        await cluster.run(release(Old, is_clean=is_clean), virtual_minutes=0.1)
        await cluster.deploy(release(cls, is_clean=is_clean), virtual_minutes=0.8)
        await check_history(cluster, 2)
        await cluster.deploy(release(Old), virtual_minutes=0.8)
        await check_history(cluster, 1)
        assert cluster.found(r"NotDeployed.* server n\d (has other code for|lacks) the method")

    simulate(test)


@pytest.mark.simulation
@pytest.mark.parametrize("cls", [Edited, Declared])
def test_a_deploy_under_faults_keeps_every_sale(cls, seed):
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(release(cls), virtual_minutes=1.5)
        await check_history(cluster, 2)

    assert play(test, seed, HOSTS).faults


def test_a_server_may_miss_two_deploys():
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(lambda: None, virtual_minutes=0, hosts=["n3"])
        await asyncio.sleep(4)
        for cls in Renamed, Edited:
            await cluster.deploy(release(cls), virtual_minutes=0.2, hosts=["n1", "n2"])
        await cluster.deploy(release(Edited), virtual_minutes=0.2, hosts=["n3"])
        await check_history(cluster, 2)

    simulate(test)


@pytest.mark.parametrize(("cls", "price"), [(Edited, 2), (Old, 1)])
def test_a_server_may_join_in_the_middle_of_a_deploy_that_is_finished_or_reverted(cls, price):
    async def test(cluster):
        await cluster.run(release(Old, is_clean=False), virtual_minutes=0.1)
        await cluster.deploy(release(Edited), virtual_minutes=0.2, hosts=["n1", "n2"])
        cluster.add_host()
        await asyncio.sleep(8)
        await cluster.deploy(release(cls), virtual_minutes=0.6)
        await check_history(cluster, price)

    simulate(test)


def test_an_object_that_is_removed_keeps_its_state_until_it_returns():
    async def without(name, others):
        async with shoal.Node(name, directory="data", join=others, expect=3):
            await asyncio.Event().wait()

    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(without, virtual_minutes=0.6)
        await cluster.deploy(release(Edited), virtual_minutes=0.6)
        await check_history(cluster, 2)

    simulate(test)


def test_an_edited_command_waits_but_other_commands_run():
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(release(Edited), virtual_minutes=0.1, hosts=["n3"])
        async with client(cluster) as shop:
            await shop.call(Old.ping)
            with pytest.raises(shoal.NotDeployed, match="server n3 has other code"):
                await shop.call(Old.sell, "refused")
            waiting = asyncio.create_task(shop.call(Old.sell, "late"))
            await cluster.deploy(release(Old), virtual_minutes=0.01, hosts=["n3"])
            assert await waiting == 1
            assert "refused" not in await shop.call(Old.all)

    simulate(test)


def test_a_declared_version_has_no_pause_and_can_be_reverted_until_it_is_active():
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(release(Declared), virtual_minutes=0.3, hosts=["n1", "n2"])
        await cluster.deploy(release(Old), virtual_minutes=0.3, hosts=["n1", "n2"])
        await check_history(cluster, 1)
        await cluster.deploy(release(Declared, is_clean=False), virtual_minutes=0.5)
        await check_history(cluster, 2)
        assert not cluster.found("NotDeployed")
        await cluster.deploy(release(Old), virtual_minutes=0.2, hosts=["n1"])
        assert cluster.found("n1 cannot run the object: version 2 is active")

    simulate(test)


@pytest.mark.parametrize("cls", [Declared, Latest])
def test_a_new_object_starts_at_its_declared_version(cls):
    async def test(cluster):
        await cluster.run(release(cls), virtual_minutes=0.1)
        assert set(sold(cluster).values()) == {2}

    simulate(test)


def test_a_class_without_the_active_version_pauses_the_object_until_all_servers_have_it():
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        await cluster.deploy(release(Latest), virtual_minutes=0.8)
        assert cluster.found("n1 cannot run the object: version 1 is active")
        await check_history(cluster, 2)

    simulate(test)


def test_raising_a_version_that_the_class_never_tests_does_not_hide_an_edit():
    async def test(cluster):
        await cluster.run(release(Old, is_clean=False), virtual_minutes=0.1)
        await cluster.deploy(release(Numbered), virtual_minutes=0.8)
        await check_history(cluster, 2)
        assert cluster.found("has other code for the method")

    simulate(test)


def test_a_held_version_can_be_reverted_after_every_server_has_run_it():
    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.1)
        core = cluster._world.members[leader(cluster)].core
        core.server.service.track(core.machine.store.hold_versions(True, cluster.now), bool)
        for cls in Declared, Old:
            await cluster.deploy(release(cls), virtual_minutes=0.4)
        await check_history(cluster, 1)
        assert set(sold(cluster).values()) == {1}

    simulate(test)


def test_a_lagging_server_and_a_new_one_take_a_peers_snapshot(monkeypatch):
    monkeypatch.setattr(catch_up, "CHUNK_BYTES", 100)

    async def test(cluster):
        await cluster.run(release(Old), virtual_minutes=0.4)
        await cluster.deploy(release(Renamed), virtual_minutes=0.16)
        cluster.add_host()
        await asyncio.sleep(15)
        await check_history(cluster, 2)

    simulate(test, Fault(12.0, "power", "n3", 25.0))


@pytest.mark.parametrize("hosts", [HOSTS[:1], HOSTS])
def test_servers_that_stop_cleanly_with_calls_in_flight_need_no_extra_step(hosts, caplog):
    async def test(cluster):
        await cluster.run(release(Old, pause=0.05), virtual_minutes=0.05)
        order = sorted(hosts, key=leader(cluster).__eq__)
        # The leader stops last and starts first, with a call that it could not commit.
        await cluster.deploy(lambda: None, virtual_minutes=0, hosts=order[:-1])
        await asyncio.sleep(0.3)
        await cluster.deploy(lambda: None, virtual_minutes=0, hosts=order[-1:])
        await cluster.deploy(release(Edited), virtual_minutes=0.4, hosts=order[::-1])
        await check_history(cluster, 2)

    simulate(test, hosts=hosts)
    assert ("discarded calls of 'shop'" in caplog.text) == (len(hosts) > 1)


@pytest.mark.parametrize("hosts", [HOSTS[:1], HOSTS])
@pytest.mark.parametrize("remedy", ["old code", "accept"])
def test_after_a_crash_of_all_servers_edited_code_does_not_replay(hosts, remedy):
    async def crashing(name, others):
        await serve(name, others, Old)

    async def test(cluster):
        await cluster.run(crashing, virtual_minutes=0.1)
        await cluster.run(release(Edited), virtual_minutes=0.2)
        await cluster.deploy(release(Edited), virtual_minutes=0.2)  # a clean stop changes nothing
        before = sold(cluster)
        assert set(before.values()) == {1}
        async with client(cluster) as shop:
            with pytest.raises(shoal.NotDeployed, match="before its source changed"):
                await shop.call(Old.all)
            if remedy == "accept":
                await asyncio.gather(shop.accept_replay(), shop.accept_replay())
                assert (await shop.call(Old.all))[[*before][-1]] == 2
                await shop.accept_replay()
        if remedy == "accept":
            await cluster.check_progress("sold .* for 2", every_host=True)
        else:
            await cluster.deploy(release(Old), virtual_minutes=0.2, hosts=["n1"])
            await cluster.deploy(release(Edited), virtual_minutes=0.2, hosts=["n1"])
            await check_history(cluster, 2)

    simulate(test, hosts=hosts)


def test_a_removed_command_cannot_be_replayed():
    async def test(cluster):
        await cluster.run(release(Old, is_clean=False), virtual_minutes=0.1)
        await cluster.deploy(release(Renamed), virtual_minutes=0.1)
        async with client(cluster) as shop:
            with pytest.raises(shoal.NotDeployed, match="`sell`, which the class lacks"):
                await shop.accept_replay()

    simulate(test, hosts=HOSTS[:1])


def test_a_server_that_was_down_during_an_accepted_replay_takes_the_new_history():
    async def only_n3_stops_cleanly(name, others):
        await serve(name, others, Old, is_clean=name == "n3")

    async def test(cluster):
        await cluster.run(only_n3_stops_cleanly, virtual_minutes=0.1)
        await cluster.deploy(lambda: None, virtual_minutes=0, hosts=["n3"])
        await cluster.deploy(release(Edited), virtual_minutes=0, hosts=["n1", "n2"])
        await asyncio.sleep(30)
        async with client(cluster) as shop:
            await shop.accept_replay()
            await cluster.deploy(release(Edited), virtual_minutes=0.5, hosts=["n3"])
            await cluster.check_progress("sold .* for 2", every_host=True)
        changed = [
            {it for it, price in sold(cluster).items() if sales.get(it, 0) > price}
            for sales in copies(cluster)
        ]
        assert changed[0] == changed[1] == changed[2] != set()

    simulate(test)
