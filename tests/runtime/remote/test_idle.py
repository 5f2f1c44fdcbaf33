"""An idle client costs the servers little, and still follows changes of the cluster."""

import asyncio

import pytest

import shoal
from shoal.testing.sim.remote import SimulatedServers
from tests.support.simulated_store import URL, with_servers

pytestmark = pytest.mark.slow


@pytest.fixture
def fetches(monkeypatch):
    """Return the times at which a client has fetched the member list."""
    times, fetch = [], SimulatedServers._fetch

    def timed(self, address):
        times.append(asyncio.get_running_loop().time())
        return fetch(self, address)

    monkeypatch.setattr(SimulatedServers, "_fetch", timed)
    return times


@pytest.mark.parametrize("change", ["leader", "connection"])
def test_the_member_list_is_fetched_after_a_failure_but_not_an_election(fetches, change):
    async def story(cluster, nodes):
        async with shoal.connect(URL) as client:
            await asyncio.sleep(12)
            fetches.clear()
            await asyncio.sleep(20)
            assert not fetches

            if change == "leader":
                store = next(iter(nodes.values())).machine.store
                store.step_down(store.machine.now)
            else:
                cluster._world.kill(cluster._world.hosts[client._backend._polled.partition(".")[0]])
            await asyncio.sleep(8)
            assert bool(fetches) == (change == "connection")

    with_servers(story)


def test_an_idle_client_stops_polling_a_dead_leader():
    async def story(cluster, _nodes):
        async with shoal.connect(URL) as client:
            await client.put("key", b"")
            leader = client._backend._connection.tracker.leader.partition(".")[0]
            cluster._world.kill(cluster._world.hosts[leader])
            await asyncio.sleep(30)
            assert client._backend._polled.partition(".")[0] not in ("", leader)

    with_servers(story)
