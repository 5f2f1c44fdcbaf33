"""Clusters on `TcpTransport`: large commands, slow links, faults and a day's operations."""

import asyncio
import socket
import time
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import pairwise

import pytest

import shoal.testing
from raft import Config
from raft.codec import encode
from raft.messages import ReadIndex
from raft.statemachine import MemoryStorage, Settings
from shoal.disk import LogDirectory
from shoal.drivers import GossipDiscovery, GroupsDriver, RaftDriver, RequestError, TcpTransport
from tests.support.call_transports import Blob, checksum, noise
from tests.support.raft_drivers import NAMES, Disk, Total, value, virtual
from tests.support.tcp_transports import (
    HOST,
    KEY,
    OTHER_KEY,
    PLAINTEXT,
    A,
    B,
    C,
    Cluster,
    Proxies,
    keyed,
    running,
    until,
    warnings,
)

pytestmark = pytest.mark.slow


def size(blob):
    return len(blob.data)


@virtual
async def test_a_command_of_17_mib_passes_if_the_config_allows_it(cluster):
    async with Cluster() as servers:
        _, follower, other = await servers.form(config=Config(payload_size_max=32 << 20))
        command = noise(17 << 20)

        assert await follower.submit(command) == checksum(command)
        assert await other.read(size) == len(command)


@pytest.mark.parametrize(
    ("rate", "delay", "length"),
    [(250e3, 0.005, 512 << 10), (125e3, 0.05, 512 << 10), (32e3, 0.02, 1 << 17)],
)
@virtual
async def test_a_large_command_on_a_slow_link_causes_no_election(cluster, rate, delay, length):
    async with Cluster(rate=rate, delay=delay) as servers:
        leader, follower, _ = await servers.form()
        term, command, start = leader.status().term, noise(length), time.monotonic()

        assert await leader.submit(command) == checksum(command)
        assert time.monotonic() - start < 1.35 * 2 * length / rate  # Both copies share the uplink.
        assert await follower.submit(command) == checksum(command)
        assert {each.status().term for each in servers.servers.values()} == {term}


@virtual
async def test_a_long_link_is_filled_within_a_few_round_trips(cluster):
    async with Cluster(lambda: PLAINTEXT, delay=0.05) as servers:
        leader, *_ = await servers.form()
        start = time.monotonic()
        await leader.submit(noise(4 << 20))

        assert time.monotonic() - start < 1.5


@virtual
async def test_a_peer_that_was_frozen_during_40_mib_of_writes_catches_up(cluster):
    async with Cluster(lambda: PLAINTEXT, delay=0.0001) as servers:
        leader, follower, _ = await servers.form(settings=Settings(snapshot_bytes=1 << 30))
        servers.frozen.add(follower.name)
        for _ in range(40):
            await leader.submit(noise(1 << 20))
            await asyncio.sleep(0.2)
        servers.frozen.clear()
        index = leader.status().applied_index

        assert await until(lambda: follower.status().applied_index >= index) < 0.5


@virtual
async def test_a_leader_that_stops_hands_over_without_an_election_timeout(cluster):
    async with Cluster(delay=0.01) as servers:
        leader, follower, _ = await servers.form()
        start = time.monotonic()
        await servers.stop(leader.name)
        await follower.submit(b"x")

        assert time.monotonic() - start < 0.5


@virtual
async def test_a_server_is_added_and_removed_by_updating_the_addresses(cluster):
    async with Cluster() as servers:
        leader, follower, _ = await servers.form()
        await leader.submit(noise(100_000))
        servers.addresses["d"] = (HOST, 7004)
        added = await servers.start("d", initial=())
        await leader.add_server("d")
        await added.ready()
        assert await added.read(size) == 100_000

        await leader.remove_server(follower.name)
        del servers.addresses[follower.name]
        await asyncio.sleep(1.1)

        assert repr(follower.name) not in repr(servers.transports[leader.name])
        assert await added.submit(b"x") == checksum(b"x")


@virtual
async def test_gossip_discovery_supplies_the_addresses_and_rotates_the_shared_key(cluster, caplog):
    async def start(name, number):
        def on_members(members):
            addresses.update({it.name: (it.address[0], int(it.tags["port"])) for it in members})

        addresses, security = {}, keyed()
        transport = TcpTransport(addresses, listen=(HOST, 7000 + number), **security)
        gossip = GossipDiscovery(
            (HOST, 7940 + number),
            [(HOST, 7940)],
            tags={"port": str(7000 + number)},
            on_members=on_members,
            **security,
        )
        server = RaftDriver(
            Total(), name, Disk(), send=transport.send, expect=3, announce=gossip.announce
        )
        for context in transport.run(server), gossip.run(server), server:
            await stack.enter_async_context(context)
        pool.append((gossip, security["keyring"]))
        return server

    pool = []
    async with AsyncExitStack() as stack, asyncio.timeout(60):
        servers = [await start(name, number) for number, name in enumerate("abcd")]
        for server in servers:
            await server.ready()
            await server.submit(b"1")

        assert await servers[0].read(value) == 4

        gossip, term = pool[0][0], servers[0].status().term
        gossip.call(gossip.agent.rotate_keys, OTHER_KEY)
        await until(lambda: all(keyring.keys == (OTHER_KEY,) for _, keyring in pool))
        for server in servers * 5:
            await asyncio.wait_for(server.submit(b"1"), 1)
            await asyncio.sleep(0.2)

        assert servers[0].status().term == term
        assert "TLS" not in caplog.text


async def restart_under_load(servers, steps):
    """Restart each server with each of `steps`, and check that the others keep serving."""
    await servers.form()
    for servers.security in steps:
        for name in NAMES:
            await servers.stop(name)
            await asyncio.wait_for((await servers.start(name)).ready(), 3)
            for server in servers.servers.values():
                await asyncio.wait_for(server.submit(b"x"), 1)
    assert await servers.servers["a"].read(size) == 9 * len(steps)


@virtual
async def test_three_rolling_restarts_replace_the_key(cluster, caplog):
    rings = (KEY, OTHER_KEY), (OTHER_KEY, KEY), (OTHER_KEY,)
    async with Cluster() as servers:
        await restart_under_load(servers, [partial(keyed, *ring) for ring in rings])

    assert "TLS" not in caplog.text


@virtual
async def test_three_rolling_restarts_replace_the_ca(cluster, caplog, files):
    async with Cluster(lambda: {"tls": files["good"]}) as servers:
        await restart_under_load(servers, [partial(dict, tls=each) for each in files["rotation"]])

    assert "TLS" not in caplog.text


@virtual
async def test_another_cluster_at_a_reused_address_is_refused(cluster, caplog):
    async with Cluster() as servers:
        leader, follower, _ = await servers.form()
        await leader.submit(b"x")
        await servers.stop(follower.name)
        servers.security, servers.disks = lambda: keyed(OTHER_KEY), {}
        namesake = await servers.start(follower.name)
        await asyncio.sleep(5)

        assert namesake.leader is None
        assert "lost entries" not in caplog.text
        assert any("TLS failed" in each for each in warnings(caplog, leader.name))


@virtual
async def test_a_large_command_of_one_group_causes_no_election_in_any(cluster):
    class Hosts(Cluster):
        def driver(self, name, send):
            settings = Settings(request_timeout=60)
            return GroupsDriver(
                lambda _: Blob(), name, MemoryStorage(), send=send, settings=settings
            )

    def terms():
        return {name: group.term for name, group in b.status().groups.items()}

    async with Hosts(rate=250e3, delay=0.02) as hosts:
        a, b, _ = [await hosts.start(name) for name in NAMES]
        for group in "large", "busy", "idle":
            await a.create(group, NAMES)
            await b.submit(group, b"")
        before, command = terms(), noise(512 << 10)
        large = asyncio.create_task(b.submit("large", command))
        while not large.done():
            await a.submit("busy", b"x")

        assert await large == checksum(command)
        assert terms() == before


async def counter():
    name = socket.gethostname()
    hosts = {each: (each, 7000) for each in ("n1", "n2", "n3")}
    transport = TcpTransport(hosts, **keyed())
    server = RaftDriver(Total(), name, LogDirectory("log"), send=transport.send, initial=[*hosts])
    async with transport.run(server), server:
        while True:
            with suppress(RequestError):
                print("total", int(await server.submit(b"1")))
            await asyncio.sleep(1)


@shoal.testing.faults(servers=3, seeds=1, without=["disk"])
async def test_a_service_runs_under_the_simulators_faults(cluster):
    await cluster.run(counter, virtual_minutes=1)
    totals = cluster.found(r"total (\d+)")

    assert len(totals) == len(set(totals)) > 30


@virtual
async def test_a_busy_link_recovers_after_its_round_trip_has_grown(cluster):
    async with Proxies(rate=1e6, delay=0.01) as link:
        addresses = {"a": A, "b": await link.relay("a", "b", B)}
        async with running("a", addresses) as a, running("b") as b:
            for _ in range(300):
                a.send("b", bytes(100_000))
            await asyncio.sleep(3)
            link.delay = 0.15
            await asyncio.sleep(12)
            b.received.clear()
            await asyncio.sleep(4)

            assert 100_000 * len(b.received) > 0.75 * 4 * link.rate


@asynccontextmanager
async def full_uplink(rate, delay, head_start=0):
    """Yield a sender whose two connections fill its uplink, and the receivers by name."""
    addresses = {"a": A, "b": B, "c": C}
    async with Proxies(rate=rate, delay=delay) as uplink:
        relayed = {to: await uplink.relay("a", to, addresses[to]) for to in "bc"}
        async with (
            running("a", addresses | relayed) as a,
            running("b", addresses) as b,
            running("c", addresses) as c,
        ):
            for to in "bc":
                for _ in range(60):
                    a.send(to, bytes(100_000))
                await asyncio.sleep(head_start)
            yield a, {"b": b, "c": c}
            assert all(link._queue for link in a._links.values())


@pytest.mark.parametrize(("rate", "delay"), [(125e3, 0.005), (250e3, 0.05)])
@virtual
async def test_heartbeats_wait_little_if_two_connections_fill_one_uplink(cluster, rate, delay):
    async def heartbeats(to):
        for number in range(50):
            a.send(to, heartbeat := encode(ReadIndex("a", to, 1, number)))
            waits.append(await until(lambda sent=heartbeat: sent in receivers[to].received))

    waits = []
    async with full_uplink(rate, delay) as (a, receivers):
        await asyncio.gather(*map(heartbeats, receivers))

    assert max(waits) < 0.8 * Config().election_timeout


@pytest.mark.parametrize("rate", [32e3, 125e3])
@virtual
async def test_a_second_connection_on_a_full_uplink_silences_no_follower(cluster, rate):
    """It takes the first one's queue for a part of its round trip, so the queue grows."""
    heard = {"b": [], "c": []}
    async with full_uplink(rate, 0.02, head_start=2) as (a, receivers):
        for to, times in heard.items():
            receivers[to].server.receive = lambda _, times=times: times.append(time.monotonic())
            times.append(time.monotonic())
        for number in range(400):
            for to in heard:
                a.send(to, encode(ReadIndex("a", to, 1, number)))
            await asyncio.sleep(0.1)
        end = time.monotonic()

    for times in heard.values():
        assert max(b - a for a, b in pairwise([*times, end])) < Config().election_timeout
