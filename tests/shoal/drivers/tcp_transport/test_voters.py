"""A `RaftDriver` that knows a leader stays connected to the voters, and only to them."""

import asyncio

import pytest

from raft import Config, Configuration
from raft.statemachine import MemoryStorage
from shoal.drivers import GroupsDriver
from tests.support.call_transports import Blob
from tests.support.raft_drivers import NAMES, virtual
from tests.support.tcp_transports import HOST, Cluster, until, warnings

pytestmark = pytest.mark.slow
CLOSED = (HOST, 7999)


def connected(servers, name):
    return repr(servers.transports[name]).partition("connected to ")[2].removesuffix(">")


async def form(servers, **options):
    """Start a cluster that "a" leads, in which "b" and "c" have had no reason to connect."""
    await servers.start("a", config=Config(election_timeout=0.5, priority=1), **options)
    for name in "bc":
        await servers.start(name, config=Config(election_timeout=2), **options)
    await until(lambda: all(each.leader == "a" for each in servers.servers.values()))
    await asyncio.sleep(3)


@pytest.mark.parametrize(
    ("address", "cause"),
    [(CLOSED, "Connection refused"), (None, "not in `addresses`"), ("c:1", "must be (host, port)")],
)
@virtual
async def test_a_follower_reports_a_voter_that_it_cannot_reach(cluster, caplog, address, cause):
    async with Cluster(delay=0.001) as servers:
        await form(servers)
        addresses = servers.transports["b"]._addresses
        caplog.clear()
        working, addresses["c"] = addresses["c"], address
        await asyncio.sleep(100)

        first, second = warnings(caplog, "b")
        assert all(it.startswith("cannot send to 'c'") and cause in it for it in (first, second))
        assert len(caplog.get_records("call")) == 2
        assert servers.servers["b"].status().is_ready

        addresses["c"] = working
        await until(lambda: connected(servers, "b") == "['a', 'c']", 2.1)


@virtual
async def test_followers_reconnect_after_a_restart(cluster):
    async with Cluster() as servers:
        await form(servers)
        await servers.stop("c")
        await until(lambda: connected(servers, "b") == "['a']", 1)
        await servers.start("c", config=Config(election_timeout=2))

        await until(lambda: connected(servers, "b") == "['a', 'c']", 2.1)


@virtual
async def test_a_learner_a_removed_server_and_a_spare_address_get_no_connection(cluster, caplog):
    async with Cluster() as servers:
        servers.addresses |= {"learner": (HOST, 7004), "spare": CLOSED}
        initial = Configuration(voters=NAMES, learners=["learner"])
        await servers.start("learner", initial=initial)
        await form(servers, initial=initial)
        assert connected(servers, "b") == "['a', 'c']"

        await servers.servers["a"].remove_server("c")
        await asyncio.sleep(1)
        await servers.stop("c")
        caplog.clear()
        await asyncio.sleep(70)

        assert connected(servers, "b") == "['a']"
        assert warnings(caplog, "b") == []


@virtual
async def test_a_groups_driver_opens_no_unused_connection(cluster):
    class Hosts(Cluster):
        def driver(self, name, send):
            return GroupsDriver(lambda _: Blob(), name, MemoryStorage(), send=send)

    async with Hosts() as hosts:
        a, *_ = [await hosts.start(name) for name in NAMES]
        await a.create("group", ["a", "b"])
        await a.submit("group", b"")
        await asyncio.sleep(5)

        assert [connected(hosts, name) for name in NAMES] == ["['b']", "['a']", "[]"]
