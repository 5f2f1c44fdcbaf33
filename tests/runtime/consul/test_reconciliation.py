"""The leader keeps the catalog equal to the gossip pool, with work only for what has changed."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from memberlist.wire.codec import encode_alive, encode_dead
from shoal.consul.testing import server
from shoal.runtime.servers.consul.agent import gossip, leading, options
from shoal.runtime.servers.consul.agent.gossip import CatalogKeeper
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.state_client import NO_LEADER
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import catalog, health, members, sessions
from tests.runtime.consul.replica import State
from tests.support.consul.datacenters import ask
from tests.support.consul.registration import register
from tests.support.large_pool import CONFIG, SIZE, Reads, failure, large_pool
from tests.support.waiting import wait_until

pytestmark = pytest.mark.real_time

PATIENCE = 2 * CONFIG.heal_interval
SESSION = "00000000-0000-0000-0000-000000000001"


def tags(name):
    return {"dc": "dc1", "id": f"id-{name}", "role": "consul" if name == "m0" else "node"}


class Leader:
    """A `CatalogKeeper` whose writes are recorded, each as a function and a member's name."""

    def __init__(self, pool, node):
        self.pool, self.node, self.writes = pool, node, []
        self.state = State()
        self.state.replica = node.replica_here
        self.keeper = CatalogKeeper(node, self, str, "dc1")

    async def write(self, token, function, node, *more):
        await self.before_write()
        self.state.write(function, node, *more)
        self.writes.append((function, node if isinstance(node, str) else node["Node"]))

    async def before_write(self):
        pass

    async def look(self):
        before = len(self.writes)
        await self.keeper.look()
        return self.writes[before:]

    async def compare(self, after=0, *, afresh=False):
        """Return the writes of a comparison, during which the clock is `after` seconds ahead."""
        loop = asyncio.get_running_loop()
        with pytest.MonkeyPatch.context() as patch:
            now = loop.time() + after
            patch.setattr(loop, "time", lambda: now)
            await self.keeper.compare(afresh=afresh)
        return await self.look()

    async def tell(self, packet):
        await self.pool.tell(self.node.core.call, self.node.machine, packet)

    async def fail(self, name):
        await self.tell(failure(1, name))

    async def announce(self, name, incarnation=1, **more):
        await self.tell(encode_alive(self.pool.record(name, incarnation, tags(name) | more)))

    def add_agent(self, name, id_):
        """Register an agent that gossip does not list, with a service and a session."""
        node = {"ID": id_, "Node": name, "Address": "10.0.0.1", "Datacenter": "dc1"}
        self.state.write(members.alive, node | {"TaggedAddresses": None, "Meta": None}, None)
        register(self.state, name, SkipNodeUpdate=True, Service={"Service": "web"})
        session = {"ID": SESSION, "Node": name, "Name": "", "TTL": "", "LockDelay": 0}
        checks = {"Behavior": "", "NodeChecks": ["serfHealth"], "ServiceChecks": None}
        self.state.write(sessions.create, session | checks)

    def holds(self):
        """Return the numbers of instances of `web`, and of sessions."""
        instances = self.state.read(catalog.service, "web", [], {}, "").value
        return len(instances), len(self.state.read(sessions.sessions, "").value)

    def health(self, name):
        return [check["Status"] for check in self.state.read(health.node, name).value]


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run a test with a `Leader`, by default once it has registered the pool."""
    monkeypatch.setattr(ConsulNode, "leads", True)

    @asynccontextmanager
    async def leading_pool():
        node = ConsulNode("a", bind="127.0.0.1:0", profile=CONFIG, directory=tmp_path, expect=3)
        async with large_pool(tags) as pool, node:
            await node.core.join(["{}:{}".format(*pool.seed)])
            yield Leader(pool, node)

    async def main(test, registered):
        async with leading_pool() as leader:
            if registered:
                assert len(await leader.compare(afresh=True)) == SIZE
            await test(leader)

    return lambda test, registered=True: asyncio.run(main(test, registered))


def test_the_leader_reads_only_the_members_that_have_changed(run, monkeypatch):
    async def test(leader):
        reads = Reads(monkeypatch)
        for name in leader.pool.names:
            await leader.fail(name)
            assert await leader.look() == [(members.failed, name)]
        assert reads.count < 5 * SIZE

    run(test)


def test_unchanged_members_are_not_written_again(run):
    async def test(leader):
        await leader.fail("m1")
        await leader.tell(encode_dead(1, "m2", "m2"))
        assert set(await leader.look()) == {(members.failed, "m1"), (members.gone, "m2")}

        assert await leader.compare(afresh=True) == await leader.compare(2 * PATIENCE) == []

    run(test)


def test_a_comparison_repairs_what_others_have_changed(run):
    async def test(leader):
        leader.state.write(catalog.deregister, "m0", "consul", "")
        leader.state.write(catalog.deregister, "m1", "", "")
        leader.state.write(members.failed, "m2")
        register(leader.state, "m3")  # at another address

        assert set(await leader.compare()) == {(members.alive, f"m{n}") for n in range(4)}

    run(test)


def test_members_that_fail_together_are_written_together(run):
    async def test(leader):
        for name in leader.pool.names:
            await leader.fail(name)
        leader.before_write = asyncio.Barrier(SIZE).wait

        assert len(await asyncio.wait_for(leader.look(), 30)) == SIZE

    run(test)


def test_a_failure_does_not_wait_while_the_pool_is_written(run, monkeypatch):
    async def test(leader):
        last = [peer.name for peer in leader.node.core.known if peer.tags.get("dc")][-1]
        leader.add_agent(last, f"id-{last}")
        leader.before_write = lambda: leader.fail(last)
        leader.node.take_changed_members()

        assert (members.failed, last) in (await leader.compare(afresh=True))[:11]
        await leader.look()
        assert len(leader.writes) == SIZE

    monkeypatch.setattr(gossip, "_BATCH", 10)
    run(test, registered=False)


async def refuse():
    raise ConsulError(500, NO_LEADER)


def test_a_change_that_finds_no_leader_is_written_later(run):
    async def test(leader):
        await leader.fail("m7")
        leader.before_write = refuse
        await leader.look()
        del leader.before_write
        assert await leader.look() == [(members.failed, "m7")]

    run(test)


def test_a_write_with_an_unknown_outcome_is_overwritten(run):
    async def test(leader):
        await leader.fail("m7")
        leader.before_write = refuse
        await leader.look()
        del leader.before_write
        await leader.announce("m7", 2)
        assert await leader.look() == [(members.alive, "m7")]

    run(test)


def test_a_former_leader_writes_nothing(run):
    async def test(leader):
        await leader.fail("m7")
        leader.node.leads = False
        assert await leader.look() == []

    run(test)


def test_a_member_with_a_live_members_id_is_registered_once_that_has_failed(run):
    async def test(leader):
        for name in "first", "twin":
            await leader.announce(name, id="shared")
        leader.before_write = lambda: asyncio.sleep(0)
        assert await leader.look() == [(members.alive, "first")]
        await leader.fail("first")
        assert await leader.look() == [(members.failed, "first"), (members.alive, "twin")]

    run(test)


def test_a_missing_agent_is_deregistered_after_two_rounds_of_healing(run):
    async def test(leader):
        leader.add_agent("c1", "id-c1")
        register(leader.state, "external", Check={"Name": "up", "Status": "passing"})

        assert await leader.compare() == await leader.compare(PATIENCE - 10) == []
        assert leader.holds() == (1, 1)
        assert await leader.compare(PATIENCE) == [(members.gone, "c1")]
        assert (leader.holds(), leader.health("external")) == ((0, 0), ["passing"])

    run(test)


def test_a_new_leader_or_a_restore_begins_the_wait_again(run):
    async def test(leader):
        leader.add_agent("c1", "id-c1")
        await leader.compare()

        assert await leader.compare(PATIENCE, afresh=True) == []
        assert await leader.compare(2 * PATIENCE) == [(members.gone, "c1")]

    run(test)


def test_an_agent_that_returns_at_the_last_moment_keeps_its_session(run):
    async def test(leader):
        leader.add_agent("c1", "id-c1")
        await leader.compare(-PATIENCE)
        await leader.keeper.compare(afresh=False)
        await leader.announce("c1")

        assert await leader.look() == [(members.alive, "c1")]
        assert leader.holds() == (1, 1)

    run(test)


def test_an_agent_with_a_new_id_takes_over_its_entry_and_keeps_its_session(run):
    async def test(leader):
        leader.add_agent("c1", "of-the-old-host")
        await leader.announce("c1")

        assert await leader.compare() == []
        assert await leader.compare(PATIENCE) == [(members.alive, "c1")] * 2
        assert leader.state.read(catalog.node, "c1").value[0]["ID"] == "id-c1"
        assert leader.holds() == (1, 1)

    run(test)


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_pruned_member_is_deregistered_at_once(run, is_recorded):
    async def test(leader):
        await leader.fail("m7")
        if is_recorded:
            await leader.look()
        leader.node.force_leave("m7", prune=True)
        await asyncio.sleep(0)

        assert await leader.look() == [(members.gone, "m7")]

    run(test)


def test_a_member_that_was_pruned_during_an_election_is_deregistered(run):
    async def test(leader):
        await leader.fail("m7")
        await leader.look()
        leader.node.leads = False
        leader.node.force_leave("m7", prune=True)
        await asyncio.sleep(0)
        leader.node.leads = True

        await leader.compare(afresh=True)
        assert await leader.compare(PATIENCE) == [(members.gone, "m7")]

    run(test)


def test_a_departed_member_takes_no_other_node_of_its_name_along(run):
    async def test(leader):
        await leader.tell(encode_dead(1, "m1", "m1"))
        await leader.fail("m2")
        await leader.look()
        register(leader.state, "m1")  # an external node
        await leader.announce("M2")

        assert await leader.compare() == [(members.alive, "M2")]
        for name in "m1", "m2":
            leader.node.force_leave(name, prune=True)
        await asyncio.sleep(0)
        assert await leader.look() == await leader.compare(PATIENCE) == []

    run(test)


@pytest.mark.slow
def test_an_agent_that_stops_while_the_server_is_down_loses_its_service_and_lock(monkeypatch):
    config = options.gossip_config
    monkeypatch.setattr(options, "gossip_config", lambda it: config(it).changed(heal_interval=0.5))
    monkeypatch.setattr(leading, "REPEAT", 0.5)
    with server(node_name="s1") as consul:
        seed = "{}:{}".format(*consul.agent.node.core.address)
        with server(node_name="c1", server=False, bootstrap_expect=0, join=(seed,)) as client:
            ask(client, "PUT", "/v1/agent/service/register", {"Name": "web"})
            wait_until(lambda: ask(consul, "GET", "/v1/health/node/c1"))
            wait_until(lambda: ask(consul, "GET", "/v1/health/service/web?passing"))
            session = ask(client, "PUT", "/v1/session/create", {})["ID"]
            assert ask(client, "PUT", f"/v1/kv/primary?acquire={session}") is True
            consul.stop()
        consul.start()

        wait_until(lambda: ask(consul, "GET", "/v1/health/service/web") == [])
        assert "Session" not in ask(consul, "GET", "/v1/kv/primary")[0]
