"""`examples/packages/lock_holder.py` and the follower of `kvstore/README.md`, in the simulator."""

from contextlib import suppress
from itertools import count, pairwise
from random import Random

import pytest

import kvstore as kv
from raft.testing import Cluster
from raft.testing.steps import Crash, Isolate, Pause, Recover, Restart, StartClient, Wait
from raft.testing.strategies import CallFailed, play
from tests.manual import blocks
from tests.support.source import ROOT

pytestmark = pytest.mark.simulation

GUIDE = "../kvstore/README.md"
NAMES, TTL = ("n1", "n2", "n3"), 2.0


def example(name, old="", new=""):
    sources = (ROOT / "examples/packages/lock_holder.py").read_text(), *blocks(GUIDE, "python")
    [source] = [it for it in sources if f"class {name}:" in it]
    if old not in source:
        raise LookupError(old)
    exec(source.replace(old, new), names := {"kv": kv})
    return names[name]


def call(client, command, method="submit"):
    return client.call(method, command, encode=kv.encode_command, decode=kv.decode_result)


def check_holders(seed, make):
    async def hold(client):
        holders[client.name] = holder = make("job", TTL)
        while True:
            sent = client.now
            with suppress(CallFailed):
                holder.handle(await call(client, holder.command), sent)
            await client.sleep(TTL / 8)

    async def delete(client):
        """Delete the key, and have another session take the lock before its holder does."""
        holder = holders[name := samples[-1][0]]
        session = (await call(client, kv.SessionOpen(ttl=kv.seconds(3), lock_delay=0))).session.id
        assert await call(client, kv.Txn(then=(kv.Delete("job"), kv.Lock("job", session))))
        await client.sleep(TTL / 2)
        assert not holder.token(cluster.clock(name)), "the deletion went unnoticed"

    def run(seconds):
        for _ in range(seconds * 10):
            cluster.run(0.1)
            tokens = {name: it.token(cluster.clock(name)) for name, it in holders.items()}
            held = [(name, token) for name, token in tokens.items() if token]
            assert len(held) <= 1, "two holders"
            samples.append(held[0] if held else (None, None))

    def scenario():
        yield from (StartClient(name, hold) for name in NAMES)
        run(3)
        yield StartClient("n1", delete)
        run(5)
        for fault in Random(seed).sample([Isolate, Pause, Crash], 3):
            name = next(name for name, _ in reversed(samples) if name)
            yield fault(name)
            if fault is Crash:
                del holders[name]
            run(9)
            yield Recover(0.0)
            if fault is Crash:
                yield StartClient(name, hold)
            run(1)

    cluster, holders, samples = Cluster(kv.Replica, seed=seed), {}, []
    play(scenario(), cluster, heals=False)
    tokens = [token for _, token in samples if token]
    assert tokens == sorted(tokens)
    assert len(set(tokens)) >= 4, "no progress"


def check_follower(seed, make):
    async def write(client):
        await call(client, kv.Configure(kv.Config(feature_level=4, history_bytes=150)))
        for number in count():
            keys = [f"k/{each}" for each in rng.sample(range(12), 4)]
            changes = kv.Delete(keys[0]), *(kv.Put(key, b"%d" % number) for key in keys[1:])
            found = (await call(client, kv.Txn(then=(*changes, kv.Range("k/"))))).results
            states[found[1].entry.mod_revision] = {it.key: it.value for it in found[-1].entries}
            await client.sleep(0.2)
            if cluster.now > 20:
                return

    async def follow(client):
        """Poll small batches, move between the servers, and sometimes fall behind."""
        follower, is_valid = make("k/"), False
        while cluster.now < 25:
            if not is_valid:
                await call(client, follower.put_id())
                follower.load(await call(client, follower.listing, "query"))
            spec = follower.resume(await call(client, follower.get_id, "query"))
            watches = cluster.application(rng.choice([*cluster.machines])).watches
            watch, is_valid = watches.watch(spec, client.now), True
            for _ in range(rng.randint(1, 40)):
                await client.sleep(0.02)
                if batch := watches.poll(watch, events_max=3):
                    is_valid = follower.handle(batch)
                    copies.append((follower.revision, dict(follower.values)))
                    if batch.final:
                        break
            if 10 < cluster.now < 12:
                await client.sleep(4)

    rng, states, copies = Random(seed), {0: {}}, []
    cluster = Cluster(kv.Replica, seed=seed)
    faults = [Wait(5), Isolate("n2"), Wait(5), Recover(0), Crash("n3"), Restart("n3"), Wait(10)]
    play([StartClient("n1", write), StartClient("n1", follow), *faults], cluster, heals=False)
    for revision, values in copies:
        assert values == states[max(it for it in states if it <= revision)], "a wrong copy"
    assert all(one[0] <= other[0] for one, other in pairwise(copies))
    assert copies[-1][0] >= max(states) > 50, "no progress"


def check_a_new_cluster(seed, make, has_id):
    """Follow one cluster, and then another whose revisions have started over."""

    async def write(client, values):
        for value in values:
            await call(client, kv.Put("k/db", value))

    async def follow(client, is_listed, writes):
        get_id, watches = follower.get_id, cluster.application(client.name).watches
        while not is_listed or not (spec := follower.resume(await call(client, get_id, "query"))):
            await call(client, follower.put_id())
            follower.load(await call(client, follower.listing, "query"))
            is_listed = True
        watch = watches.watch(spec, client.now)
        await write(client, writes)
        while batch := watches.poll(watch):
            assert follower.handle(batch)

    async def first(client):
        await follow(client, False, [b"old %d" % number for number in range(50)])

    async def second(client):
        if has_id:  # from another follower
            assert await call(client, make("k/").put_id())
        await call(client, kv.Put("k/other", b"new"))
        await follow(client, True, [b"newer"])

    follower = make("k/")
    for client, expected in (
        (first, {"k/db": b"old 49"}),
        (second, {"k/db": b"newer", "k/other": b"new"}),
    ):
        cluster = Cluster(kv.Replica, seed=seed)
        play([StartClient("n1", client), Wait(5)], cluster, heals=False)
        assert follower.values == expected, "a wrong copy"


@pytest.mark.parametrize("has_id", [False, True])
def test_the_follower_lists_again_in_a_cluster_that_was_created_again(seed, has_id):
    check_a_new_cluster(seed, example("Follower"), has_id)


def test_a_follower_that_ignores_the_stores_id_is_found():
    careless = example("Follower", " or found.entry.value != self.store_id", "")
    with pytest.raises(AssertionError, match="a wrong copy"):
        check_a_new_cluster(1, careless, has_id=True)


def test_one_holder_at_a_time_has_a_token(seed):
    check_holders(seed, example("Holder"))


def test_the_copy_is_always_a_state_of_the_store(seed):
    check_follower(seed, example("Follower"))


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        (" and now < self.deadline", "", "two holders"),
        ("kv.LockOk) else None", "kv.LockOk) else self.fencing", "unnoticed"),
    ],
)
def test_a_careless_holder_is_found(old, new, problem):
    with pytest.raises(AssertionError, match=problem):
        check_holders(1, example("Holder", old, new))


@pytest.mark.parametrize("condition", ["if batch.final", "if self.pending"])
def test_a_careless_follower_is_found(condition):
    with pytest.raises(AssertionError, match="a wrong copy"):
        check_follower(1, example("Follower", condition, "if False"))
