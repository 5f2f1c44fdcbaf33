"""`shoal.connect` under `shoal.testing`."""

import asyncio
import itertools
from contextlib import asynccontextmanager, suppress

import pytest

import shoal
from kvstore import Compact, SetToken, Token, parse_rules
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate, story
from tests.shoal.coordination.conformance import SCENARIOS

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

URLS = ["etcd://a,b,c", "shoal://a,b,c", "postgresql://a,b,c/app", "http://a,b,c"]


class Rig:
    def __init__(self, url, world):
        self.url, self.world = url, world

    @property
    def servers(self):
        return self.world.stores[self.url.partition(":")[0].replace("http", "https")]

    def connect(self, **options):
        return shoal.connect(self.url, **options)

    async def compact(self, store, revision):
        if self.url.startswith("etcd"):
            self.servers.etcd.compact(revision)
        else:
            await store.execute(Compact(revision))

    async def leader(self, store):
        if self.url.startswith("etcd"):
            return self.servers.leader
        return (await store._backend.status(3.0)).leader

    async def endpoint(self, store):
        await store.put("any", b"")  # after a write, a client of Shoal's servers uses the leader
        if self.url.startswith("etcd"):
            return store._backend._endpoints.link.channel.server
        return await self.leader(store)

    @asynccontextmanager
    async def struck(self, effect, name):
        network = self.world.network
        end = network.now + 12
        if effect == "partition" and self.url.startswith(("shoal", "http")):  # clients reach it
            for other in self.servers.names:
                if other != name:
                    network.cut(name, other)
                    network.cut(other, name)
            self.world.later(12, network.heal)
        else:
            self.servers.strike(effect, name, 12)
        yield
        assert network.now < end, "the clients did not fail over"
        await asyncio.sleep(end + 1 - network.now)

    @asynccontextmanager
    async def leader_killed(self, store):
        async with self.struck("kill", await self.leader(store)):
            yield

    @asynccontextmanager
    async def endpoint_paused(self, store):
        async with self.struck("pause", await self.endpoint(store)):
            yield

    @asynccontextmanager
    async def endpoint_partitioned(self, store):
        async with self.struck("partition", await self.endpoint(store)):
            yield


class PostgresqlRig(Rig):
    """Its outages are too short for a failover, which would end holds and watches."""

    async def compact(self, _store, revision):
        self.servers.schemas["app", "shoal"].compacted = revision

    async def leader(self, _store):
        return self.servers.primary

    endpoint = leader

    @asynccontextmanager
    async def struck(self, effect, name):
        self.servers.strike(effect, name, 2)
        yield


class ToolkitRig(Rig):
    async def leader(self, store):
        await store.get("any")
        return next(filter(None, (each.leader for each in self.servers.drivers.values())))

    async def endpoint(self, store):
        await store.get("any")
        hosts = (self.world.hosts[name] for name in self.servers.names)
        return next(it.name for it in hosts if f"//{it.address}:" in store._backend._client.current)


class TokenRig(ToolkitRig):
    """Its clients may write the scenario's prefix, and two keys that the suite uses beside it."""

    async def restrict(self, prefix):
        rules = f'key_prefix "{prefix}" {{ policy = "write" }} key "any" {{ policy = "read" }}'
        rules += f' key "{prefix[:-1]}0" {{ policy = "write" }}'
        team = Token("team", "shoal_team", rules=parse_rules(rules))
        async with shoal.connect(self.url) as store:
            assert await store.execute(SetToken(Token("admin", "shoal_admin", management=True)))
        async with shoal.connect(self.url, token="shoal_admin") as store:
            assert await store.execute(SetToken(team))
        async with self.connect() as store:
            with pytest.raises(shoal.StoreRefused):
                await store.get("other")

    def connect(self, **options):
        return shoal.connect(self.url, token="shoal_team", **options)

    async def compact(self, _store, revision):
        async with shoal.connect(self.url, token="shoal_admin") as store:
            assert await store.execute(Compact(revision))


RIGS = {"postgresql": PostgresqlRig, "http": ToolkitRig}


async def idle():
    await asyncio.Event().wait()


@pytest.mark.parametrize("url", URLS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_conformance(url, scenario):
    async def run(cluster):
        async with asyncio.timeout(600):
            rig = RIGS.get(url.partition(":")[0], Rig)
            await scenario(rig(url, cluster._world), "test/")

    simulate(idle, seconds=0, then=run)


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(each, marks=[pytest.mark.simulation] if number % 10 else [])
        for number, each in enumerate(SCENARIOS)
    ],
)
def test_conformance_with_a_token_for_one_prefix(scenario):
    async def run(cluster):
        async with asyncio.timeout(600):
            await (rig := TokenRig("http://a,b,c", cluster._world)).restrict("test/")
            await scenario(rig, "test/")

    simulate(idle, seconds=0, then=run)


async def worker(name, url):
    async with shoal.connect(url) as store:
        for number in itertools.count():
            async with store.lock("job") as hold:
                key = f"done/{name}-{hold.fencing}-{number}"
                when = [shoal.txn.holding(hold)]
                if await store.transact(shoal.txn.put(key, b""), when=when):
                    print("stores", key)
                    print("token", hold.fencing)
            await asyncio.sleep(2)


def under_faults(program, url, seed, checks, minutes=1.5):
    async def test(cluster):
        await cluster.run(program, virtual_minutes=minutes, arguments=lambda host: (host.name, url))
        await checks(cluster)

    return play(test, seed, ["n1", "n2", "n3"])


async def keeps_its_promises(cluster):
    cluster.check_once(r"token (\d+)")
    await cluster.check_progress("stores", every_host=True)
    await cluster.check_kept(r"stores (\S+)")


@pytest.mark.parametrize("url", URLS)
@pytest.mark.simulation
def test_a_correct_program_passes_and_runs_are_repeatable(url):
    stories = [story(under_faults(worker, url, seed, keeps_its_promises)) for seed in (1, 2, 1)]

    assert stories[0] == stories[2]
    lines = [line for each in stories for line in each]
    assert any(
        line.startswith(("etcd", "store", "postgresql", "server")) and " for " in line
        for line in lines
    )


async def repeats_blindly(name, url):
    async with shoal.connect(url) as store:
        for number in itertools.count():
            while True:
                with suppress(shoal.OutcomeUnknown):
                    await store.queue("jobs").put(f"{name}-{number}".encode())
                    break
            async with store.queue("jobs").take() as job:
                print("does", job.value.decode())
            with suppress(shoal.LockTimeout):
                async with store.queue("jobs").take(timeout=0) as job:
                    print("does", job.value.decode())
            await asyncio.sleep(1)


@pytest.mark.parametrize("url", [URLS[0], *URLS[2:]])
def test_a_lost_response_exposes_a_blind_retry(url):
    def run(*faults, **options):
        simulate(
            repeats_blindly,
            *faults,
            **options,
            arguments=lambda host: (host.name, url),
            then=lambda cluster: cluster.check_once(r"does (\S+)"),
        )

    run()
    with pytest.raises(Failed) as failed:
        run(
            *(Fault(0.7 + 4.3 * number, "answer", "n1", 2.0) for number in range(1, 13)), seconds=60
        )
    assert "more than once" in str(failed.value.__cause__)


async def trusts_a_write_in_doubt(name, url):
    async with shoal.connect(url) as store:
        for number in itertools.count():
            try:
                await store.put(key := f"{name}/{number}", b"")
            except shoal.OutcomeUnknown:
                print("in doubt", key)
            await asyncio.sleep(0.5)


@pytest.mark.parametrize("url", [URLS[0], URLS[2]])
def test_a_write_in_doubt_is_either_applied_or_lost(url):
    async def check(cluster):
        async with shoal.connect(url) as store:
            in_doubt = set(cluster.found(r"in doubt (\S+)"))
            assert set() < in_doubt & set(await store.keys("")) < in_doubt

    faults = (Fault(5.0 * number, "answer", "n1", 2.0) for number in range(1, 11))
    simulate(
        trusts_a_write_in_doubt,
        *faults,
        seconds=60,
        arguments=lambda host: (host.name, url),
        then=check,
    )


def test_postgresql_applies_a_retried_write_once():
    async def idle():
        await asyncio.Event().wait()

    async def run(cluster):
        async with shoal.connect(URLS[2]) as store:
            world = cluster._world
            servers, began = world.stores["postgresql"], world.network.now
            world.on_applied = lambda _: servers.strike("kill", servers.primary, 1)

            assert (await store.put("a", b"", if_revision=0)).version == 1
            assert world.network.now > began + 1

    simulate(idle, seconds=0, then=run)


def blocking_watcher():
    with shoal.sync.connect("etcds://db", user="u", password="p") as store:
        watch = store.watch("x")
        try:
            for number in itertools.count():
                store.put("x", b"%d" % number)
                store.put("y", b"%d" % number)
                next(watch)
        except shoal.WatchLost:
            print("lost")


def test_a_blocking_program_loses_its_watch_to_a_compaction():
    cluster = simulate(blocking_watcher, Fault(0.2, "watch", "n1", 3.0), seconds=5)

    assert cluster.printed == ["lost"]


def test_a_postgresql_failover_ends_holds_and_watches():
    async def idle():
        await asyncio.Event().wait()

    async def run(cluster):
        async with shoal.connect(URLS[2]) as store, shoal.connect(f"{URLS[2]}?schema=b") as other:
            entry, lock = await store.put("a", b""), store.lock("lock", ttl=600)
            await lock.acquire()
            servers = cluster._world.stores["postgresql"]
            servers.strike("kill", servers.primary, 60)

            with pytest.raises(shoal.WatchLost):
                await anext(store.watch("a", after=entry.mod_revision))
            assert await lock.wait_lost(timeout=5)
            async with store.lock("lock", timeout=5) as hold:
                assert hold.fencing > 10**7
            assert (await store.get("a"), await other.get("a")) == (entry, None)

    simulate(idle, seconds=0, then=run)


async def server_or_client(name):
    if name == "n1":
        async with shoal.Node(name, directory="data") as node:
            print((await anext(node.watch("greeting"))).entry.value.decode())
            await asyncio.Event().wait()
    async with shoal.connect("shoal://n1") as store:
        await store.put("greeting", b"hello")


def test_the_name_of_a_host_reaches_the_programs_own_server():
    assert simulate(server_or_client, hosts=2, seconds=10).printed == ["hello"]
