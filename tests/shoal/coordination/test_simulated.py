"""The safety and the progress of each recipe under simulated faults.

Each check also runs against two deliberately broken versions of its recipe, and must then fail.
Set `RECIPE_SEEDS=200` for a longer search.
"""

import asyncio
import os
import random
import time
from collections import Counter
from contextlib import suppress

import pytest

import shoal
import shoal.testing
from kvstore import Get, Put
from shoal.coordination import api, barrier, registration, view
from shoal.coordination.holds import claim
from shoal.coordination.queues import queue
from shoal.runtime.member import ring
from shoal.runtime.node.client.store import ShoalBackend
from shoal.testing.runner.decorator import play
from tests.support.driver_recipes import coordinator_on_host

pytestmark = pytest.mark.real_time

HOSTS = ("n1", "n2", "n3")
SEEDS = int(os.environ.get("RECIPE_SEEDS", "1"))

#: Faults end 30 s before the end of a run.
MINUTES = 1.0

TTL = 3.0


def server(name, kind=shoal.Node):
    return kind(name, directory=name, join=HOSTS, expect=3)


async def pause(longest):
    await asyncio.sleep(random.uniform(0.3, longest))


async def work(hold, *things):
    print(f"token {hold.fencing}")
    for thing in things:
        print(f"holds {thing}")
    try:
        await pause(1.5)
    finally:
        for thing in things:
            print(f"drops {thing}")


def recent(cluster, text):
    """Return the hosts that printed a text in the last 12 seconds, which are free of faults."""
    return {host for at, host, event in cluster.story if at > cluster.now - 12 and text in event}


def check_all_progress(cluster, text):
    assert recent(cluster, text) == set(HOSTS), f"no progress: {text}"


def check_tokens_increase(cluster):
    tokens = [int(token) for token in cluster.found(r"token (\d+)") if token != "0"]
    assert tokens == sorted(set(tokens)), "unsafe: a fencing token went back"


def safely(check, *args, **options):
    try:
        check(*args, **options)
    except AssertionError as error:
        raise AssertionError(f"unsafe: {error}") from error


async def lock(cluster):
    async def main(name):
        async with server(name) as node:
            shared_object = node.lock("job", ttl=TTL)

            async def contend():
                while True:
                    with suppress(shoal.LockLost):
                        async with shared_object as hold:
                            await work(hold, "job")

            await asyncio.gather(contend(), contend())

    await cluster.run(main, virtual_minutes=MINUTES)
    safely(cluster.check_one_holder, r"holds (\w+)", r"drops (\w+)")
    check_tokens_increase(cluster)
    check_all_progress(cluster, "holds")


async def blocking_lock(cluster):
    def main(name):
        with server(name, shoal.sync.Node) as node:
            job = node.lock("job", ttl=TTL)
            while True:
                with suppress(shoal.LockLost), job:
                    print("holds job")
                    for _ in range(5):
                        if job.is_held:
                            time.sleep(0.2)
                    print("drops job")

    await cluster.run(main, virtual_minutes=MINUTES)
    safely(cluster.check_one_holder, r"holds (\w+)", r"drops (\w+)", step=0.2)
    check_all_progress(cluster, "holds")


async def shared_lock(cluster):
    async def main(name):
        async with server(name) as node:
            while True:  # a reader holds its own page, and a writer holds all pages
                for pages in (name[1], name[1], "123"):
                    with suppress(shoal.LockLost):
                        async with node.lock("book", ttl=TTL, shared=pages != "123") as hold:
                            await work(hold, *(f"page{page}" for page in pages))
                            print("wrote" if pages == "123" else "read")

    await cluster.run(main, virtual_minutes=MINUTES)
    safely(cluster.check_one_holder, r"holds (\w+)", r"drops (\w+)")
    check_all_progress(cluster, "wrote")


async def semaphore(cluster):
    async def main(name):
        async with server(name) as node:

            async def contend(slot):
                while True:
                    with suppress(shoal.LockLost):
                        async with node.semaphore("gpu", 2, ttl=TTL) as hold:
                            await work(hold, f"slot{name[1]}{slot}")

            await asyncio.gather(contend("a"), contend("b"))

    await cluster.run(main, virtual_minutes=MINUTES)
    safely(cluster.check_at_most, 2, r"holds (\w+)", r"drops (\w+)")
    check_all_progress(cluster, "holds")


async def election(cluster):
    async def main(name):
        async with server(name) as node:
            vote = node.election("chair", ttl=TTL)

            async def observe():
                last = 0
                async for leader in vote.observe():
                    if leader is not None:
                        assert leader.fencing > last, "unsafe: an earlier leader was announced"
                        last = leader.fencing
                        print(f"sees {leader.value.decode()}")

            async def campaign():
                while True:
                    with suppress(shoal.LockLost):
                        async with vote.lead() as hold:
                            await work(hold, "chair")

            await asyncio.gather(observe(), campaign())

    await cluster.run(main, virtual_minutes=MINUTES)
    safely(cluster.check_one_holder, r"holds (\w+)", r"drops (\w+)")
    check_tokens_increase(cluster)
    for name in HOSTS:
        check_all_progress(cluster, f"sees {name}")


async def counter(cluster):
    async def main(name):
        async with server(name) as node:
            while True:
                with suppress(shoal.OutcomeUnknown, shoal.NoAnswer):
                    for number in await asyncio.gather(*(node.increment("n") for _ in range(2))):
                        print(f"got {number}")
                await pause(1.5)

    await cluster.run(main, virtual_minutes=MINUTES)
    check_all_progress(cluster, "got")
    safely(cluster.check_once, r"got (\d+)")


async def rendezvous(cluster):
    async def main(name):
        async with server(name) as node:
            while True:
                await pause(3.0)
                print("arrives")
                await node.barrier("round", 3, ttl=TTL).wait()
                print("passes")

    await cluster.run(main, virtual_minutes=MINUTES)
    count = Counter()
    for line in cluster.printed:
        count[line] += 1
        assert count["passes"] <= count["arrives"] // 3 * 3, "unsafe: too few had arrived"
    check_all_progress(cluster, "passes")


async def work_queue(cluster):
    async def main(name):
        async with server(name) as node:
            jobs = node.queue("jobs", ttl=TTL)

            async def produce():
                while cluster.now < 60 * MINUTES - 8:
                    job = f"job{random.getrandbits(40)}"
                    await jobs.put(job.encode())
                    print(f"queued {job}")
                    await pause(5.0)

            async def consume():
                while True:
                    with suppress(shoal.LockLost, KeyError):
                        async with jobs.take() as job:
                            await work(job, job.value.decode())
                            if random.random() < 0.2:
                                raise KeyError
                            print(f"finished {job.value.decode()}")

            await asyncio.gather(produce(), consume())

    await cluster.run(main, virtual_minutes=MINUTES)
    assert cluster.found("finished"), "no progress: nothing was finished"
    safely(cluster.check_one_holder, r"holds (\w+)", r"drops (\w+)")
    await asyncio.sleep(10)
    lost = set(cluster.found(r"queued (\w+)")) - set(cluster.found(r"finished (\w+)"))
    assert not lost, f"unsafe: {lost} were never finished"


async def registry(cluster):
    async def main(name):
        async with server(name) as node:
            async with node.register(f"web/{name}/brief", b"", ttl=TTL):
                pass
            async with node.register(f"web/{name}/{random.getrandbits(40)}", b"", ttl=TTL) as own:
                await node.delete(own.key)
                while True:
                    await asyncio.sleep(2)
                    with suppress(shoal.NoAnswer):
                        print("lists", *(key.split("/")[1] for key in await node.keys("web/")), ".")

    await cluster.run(main, virtual_minutes=MINUTES)
    listed = cluster.found(r"lists (.*)\.")[-1].split()
    assert len(listed) == len(set(listed)), "unsafe: a key has outlived its registration"
    check_all_progress(cluster, "lists n1 n2 n3 .")


async def cached_view(cluster):
    async def main(name):
        async with server(name) as node, node.view("pair/", decode=int) as pair:

            async def write():
                while True:
                    await pause(3.0)
                    number = b"%d" % random.getrandbits(30)
                    writes = shoal.txn.put("pair/a", number), shoal.txn.put("pair/b", number)
                    with suppress(shoal.OutcomeUnknown, shoal.NoAnswer):
                        await node.transact(*writes)

            async def read():
                while True:
                    revision, seen = pair.revision, pair.snapshot()
                    assert seen.get("pair/a") == seen.get("pair/b"), "unsafe: half of a change"
                    print("changed", pair.is_current)
                    await pair.changed(after=revision)

            await asyncio.gather(write(), read())

    await cluster.run(main, virtual_minutes=MINUTES)
    check_all_progress(cluster, "changed True")


async def hash_ring(cluster):
    owners = {}

    async def main(name):
        async with shoal.Member(name, join=HOSTS) as member:
            keys = member.ring()
            while True:
                names = tuple(peer.name for peer in keys.members)
                found = tuple(keys.owner(f"key{number}").name for number in range(30))
                assert owners.setdefault(names, found) == found, "unsafe: processes disagree"
                print("owners", *sorted(set(found)), ".")
                await asyncio.sleep(1)

    await cluster.run(main, virtual_minutes=MINUTES)
    check_all_progress(cluster, "owners n1 n2 n3 .")


# --- deliberate mistakes


async def never(*_, **__):
    await asyncio.Event().wait()


async def nothing(*_, **__):
    return None


async def read_then_write(store, key, by):
    entry = (await store.read(Get(key))).entry
    number = (0 if entry is None else int(entry.value)) + by
    await store.write(Put(key, b"%d" % number))
    return number


def finish_always(self, cleanup=queue.JobClaim.cleanup):
    self.has_succeeded = True
    return cleanup(self)


def first_key_only(self, changes, revision, publish=view.Follower._publish):
    publish(self, dict(list(changes.items())[:1]), revision)


def salted(text, count):
    return tuple(random.getrandbits(64) for _ in range(count))


def own_member_only(self, peers):
    return {peer.name: peer for peer in self._members()[:1]}


NO_LINE = claim.Claim, "_blocker", lambda *_: None
NO_WAKING = claim.Claim, "_advance", never

#: For each check: the patches that make its recipe unsafe, and those that stop its progress.
MISTAKES = {
    lock: ([NO_LINE], [NO_WAKING]),
    blocking_lock: ([NO_LINE], [NO_WAKING]),
    shared_lock: ([NO_LINE], [NO_WAKING]),
    semaphore: ([NO_LINE], [NO_WAKING]),
    election: ([NO_LINE], [NO_WAKING]),
    counter: ([(api, "increment", read_then_write)], [(api, "increment", never)]),
    rendezvous: (
        [(barrier._Party, "_admits", lambda *_: True)],
        [(barrier._Party, "_open", nothing)],
    ),
    work_queue: ([(queue.JobClaim, "cleanup", finish_always)], [(queue.JobClaim, "_claim", never)]),
    registry: (
        [(registration._Keeper, "_leave", lambda _: None)],
        [(registration._Keeper, "_check", never)],
    ),
    cached_view: (
        [(view.Follower, "_publish", first_key_only)],
        [(view.Follower, "_follow", never)],
    ),
    hash_ring: ([(ring, "_points", salted)], [(ring.Ring, "_select", own_member_only)]),
}


@pytest.mark.slow
@pytest.mark.parametrize("check", MISTAKES)
def test_a_recipe_is_safe_and_makes_progress(check):
    shoal.testing.faults(seeds=SEEDS)(check)()


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("check", [it for it in MISTAKES if it not in (blocking_lock, hash_ring)])
def test_a_recipe_is_safe_and_makes_progress_on_a_driver(check, monkeypatch):
    monkeypatch.setitem(globals(), "server", lambda name: coordinator_on_host(name, HOSTS))
    shoal.testing.faults(seeds=SEEDS)(check)()


@pytest.mark.slow
def test_locks_need_only_the_portable_part_of_the_store_interface(monkeypatch):
    monkeypatch.setattr(ShoalBackend, "is_kvstore", False)
    shoal.testing.faults(seeds=SEEDS)(shared_lock)()


@pytest.mark.slow
@pytest.mark.parametrize("complaint", ["unsafe", "no progress"])
@pytest.mark.parametrize("check", MISTAKES)
def test_a_broken_recipe_fails_its_check(check, complaint, monkeypatch):
    for patch in MISTAKES[check][complaint != "unsafe"]:
        monkeypatch.setattr(*patch)
    monkeypatch.setitem(globals(), "MINUTES", 0.35)  # these mistakes show without faults

    with pytest.raises(Exception) as failure:  # noqa: PT011 - the runner wraps the assertion
        play(check, 1, HOSTS, kept=())

    assert complaint in str(failure.value.__cause__)
