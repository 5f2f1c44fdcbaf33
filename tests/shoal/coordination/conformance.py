"""Conformance scenarios for every backend. Each gets a `Rig` and a separate key prefix."""

import asyncio
import random
from contextlib import AsyncExitStack, suppress
from unittest.mock import patch

import pytest

import shoal
from kvstore import CasMismatch, Count, NotFound, Put, Range, Txn
from kvstore.testing import CompareAndSet, Read, Recorder, Registers, Write, check
from shoal import txn
from shoal.coordination.holds.contenders import contenders
from tests.support.waiting import until

SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)
    return function


@scenario
async def keys_and_revisions(rig, p):
    async with rig.connect() as store:
        assert await store.get(f"{p}é") is None
        first = await store.put(f"{p}é", b"\0\xff", if_revision=0)
        second = await store.put(f"{p}é", b"")
        assert first.create_revision == first.mod_revision == second.create_revision
        assert second.mod_revision > first.mod_revision
        assert (first.version, second.version) == (1, 2)
        assert await store.get(f"{p}é") == second
        with pytest.raises(shoal.Conflict) as conflict:
            await store.put(f"{p}é", b"x", if_revision=first.mod_revision)
        assert conflict.value.refusal == CasMismatch(f"{p}é", first.mod_revision, second)
        with pytest.raises(shoal.Conflict):
            await store.delete(f"{p}é", if_revision=first.mod_revision)
        assert await store.delete(f"{p}é", if_revision=second.mod_revision)
        assert not await store.delete(f"{p}é", if_revision=second.mod_revision)
        assert not await store.delete(f"{p}é")
        keep = Put(f"{p}é", cas=second.mod_revision, keep_value=True)
        assert await store._backend.run(store._backend.write(keep)) == NotFound(f"{p}é")


@scenario
async def misuse_raises_the_same_exceptions(rig, p):
    async with rig.connect() as store:
        with pytest.raises(TypeError):
            await store.put(p, "text")
        with pytest.raises(TypeError):
            await store.get(b"bytes")
        with pytest.raises(shoal.StoreRefused):
            await store.put("", b"x")
        with pytest.raises(shoal.StoreRefused):
            await store.put(p, bytes(20 << 20))
        with pytest.raises(shoal.StoreRefused):
            await store.transact(*(txn.put(f"{p}{n}", b"") for n in range(200)))
        assert not await store.read(Put(p, b"not a read"))
        assert await store.list(p) == []
    with pytest.raises(shoal.NotRunning):
        await store.get(p)


@scenario
async def listings_are_paged(rig, p):
    names = [f"{p}{n % 3}/{n:04}" for n in range(1200)]
    async with rig.connect() as store:
        for at in range(0, len(names), 100):
            await store.transact(*(txn.put(name, b"v" * 600) for name in names[at : at + 100]))
        await store.put(f"{p[:-1]}0", b"after the prefix")
        assert [entry.key for entry in await store.list(p)] == sorted(names)
        assert await store.keys(p) == sorted(names)
        assert await store.keys(p, separator="/") == [f"{p}0/", f"{p}1/", f"{p}2/"]
        newest, _ = await store.select(Range(p, descending=True, limit=300))
        assert [entry.key for entry in newest] == sorted(names)[:-301:-1]
        assert (await store.read(Count(p))).count == 1200
        assert await store.delete_all(p) == 1200
        assert await store.delete(f"{p[:-1]}0")


@scenario
async def a_listing_outlasts_a_compaction(rig, p):
    names = [f"{p}{n:04}" for n in range(1100)]

    async def list_during_a_compaction(listing):
        async def request(*arguments, **options):
            result = await send(*arguments, **options)
            if not added:
                added.append(await other.put(f"{p}new{len(names)}", b""))
                await rig.compact(other, added[0].mod_revision)
            return result

        # The backends of PostgreSQL and etcd can read a page without `read`.
        added, method = [], "_call" if hasattr(store._backend, "_call") else "read"
        send = getattr(store._backend, method)
        with patch.object(store._backend, method, request):
            found = await listing(p)
        names.append(added[0].key)
        return found

    async with rig.connect() as store, rig.connect() as other:
        for at in range(0, len(names), 100):
            await store.transact(*(txn.put(name, b"v" * 600) for name in names[at : at + 100]))
        entries = await list_during_a_compaction(store.list)
        assert [entry.key for entry in entries] in (names, names[:-1])
        assert await list_during_a_compaction(store.keys) in (names, names[:-1])
        await store.delete_all(p)


@scenario
async def transactions_are_atomic(rig, p):
    a, b, c = f"{p}a", f"{p}b", f"{p}c"
    async with rig.connect() as store:
        entry = await store.put(a, b"1")
        when = [txn.exists(a), txn.missing(b), txn.value_is(a, b"1")]
        done = await store.transact(txn.put(b, b"2"), txn.get_all(p), txn.get(b), when=when)
        assert [each.key for each in done.results[1].entries] == [a, b]
        assert done.results[0].entry == done.results[2].entry
        other = await store.transact(txn.delete(a), when=when, otherwise=[txn.get(b)])
        assert not other
        assert other.results[0].entry.value == b"2"
        with pytest.raises(shoal.Conflict):
            await store.transact(txn.put(c, b"3"), txn.delete(b, if_revision=entry.mod_revision))
        assert await store.keys(p) == [a, b]
        done = await store.transact(
            txn.delete(c, if_revision=5), txn.delete(a, if_revision=entry.mod_revision)
        )
        assert [each.count for each in done.results] == [0, 1]


@scenario
async def stop_at_first_reports_only_the_first_failed_operation(rig, p):
    puts = (Put(f"{p}a", b""), Put(f"{p}b", b"", cas=1), Put(f"{p}c", b"", cas=1))
    async with rig.connect() as store:
        for stop_at_first, positions in ((False, [1, 2]), (True, [1])):
            failure = await store.execute(Txn(then=puts, stop_at_first=stop_at_first))
            assert [error.path[1] for error in failure.errors] == positions
        assert await store.list(p) == []


@scenario
async def a_key_expires_unless_it_is_written_again(rig, p):
    async with rig.connect() as store:
        await store.put(f"{p}stays", b"", ttl=1.0)
        await store.put(f"{p}stays", b"forever")
        entry = await store.put(f"{p}goes", b"", ttl=1.0)
        event = await anext(store.watch(f"{p}goes", after=entry.mod_revision))
        assert (event.kind, event.entry) == ("delete", None)
        assert await store.keys(p) == [f"{p}stays"]


@scenario
async def watches_deliver_every_change_and_resume(rig, p):
    async with rig.connect() as store:
        await store.put(f"{p}a", b"0")
        watch = store.watch_all(p)
        assert (await anext(watch)).entry.value == b"0"
        start = watch.revision
        await store.transact(txn.put(f"{p}b", b"1"), txn.delete(f"{p}a"))
        await store.put(f"{p}b", b"2")
        events = [await anext(watch) for _ in range(3)]
        assert {(it.kind, it.key) for it in events[:2]} == {("put", f"{p}b"), ("delete", f"{p}a")}
        assert events[0].revision == events[1].revision < events[2].revision
        again = store.watch_all(p, after=start)
        assert [await anext(again) for _ in range(3)] == events
        with pytest.raises(shoal.WatchLost):
            await anext(store.watch(p, after=watch.revision + 10**6))


@scenario
async def a_compaction_ends_only_watches_that_are_behind(rig, p):
    async with rig.connect() as store:
        first = await store.put(f"{p}a", b"1")
        live = store.watch_all(p)
        await anext(live)
        await store.delete(f"{p}a")
        await anext(live)
        last = await store.put(f"{p}b", b"2")
        await anext(live)
        await rig.compact(store, last.mod_revision)
        with pytest.raises(shoal.WatchLost):
            await anext(store.watch_all(p, after=first.mod_revision))
        await store.put(f"{p}b", b"3")
        assert (await anext(live)).entry.value == b"3"


@scenario
async def locks_exclude_and_fence(rig, p):
    tokens, inside = [], []

    async def work(store):
        for _ in range(4):
            async with store.lock(f"{p}lock", ttl=20) as hold:
                inside.append(hold)
                assert await store.transact(txn.put(f"{p}x", b""), when=[txn.holding(hold)])
                assert inside == [hold]
                tokens.append(inside.pop().fencing)

    async with rig.connect() as one, rig.connect() as two:
        await asyncio.gather(work(one), work(one), work(two))
        async with one.lock(f"{p}lock", ttl=20, shared=True), two.lock(f"{p}lock", shared=True):
            assert not await two.lock(f"{p}lock").acquire(timeout=0)
            with pytest.raises(shoal.LockTimeout):
                async with two.lock(f"{p}lock", timeout=0.1):
                    pass
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 12


@scenario
async def many_readers_and_writers_take_turns(rig, p):
    inside, overlaps = [], []

    async def work(store, caller):
        for number in range(2):
            is_shared = (caller + number) % 12 > 0
            async with store.lock(f"{p}lock", ttl=20, shared=is_shared) as hold:
                inside.append(is_shared)
                assert await store.transact(txn.put(f"{p}x", b""), when=[txn.holding(hold)])
                assert all(inside) or inside == [False]
                overlaps.append(len(inside))
                inside.remove(is_shared)

    async with rig.connect() as one, rig.connect() as two:
        await asyncio.gather(*(work((one, two)[caller % 2], caller) for caller in range(24)))
        assert await one.lock(f"{p}lock").acquire(timeout=0)
    assert max(overlaps) > 1


@scenario
async def many_parties_pass_a_barrier_together_and_count(rig, p):
    arrivals = []

    async def work(store):
        for number in (1, 2):
            arrivals.append(await store.increment(f"{p}n"))
            await store.barrier(f"{p}barrier", 12, ttl=20).wait()
            assert len(arrivals) >= 12 * number

    async with rig.connect() as one, rig.connect() as two:
        await asyncio.gather(*(work(store) for store in (one, two) * 6))
    assert sorted(arrivals) == [*range(1, 25)]


@scenario
async def a_lost_lock_cancels_its_block(rig, p):
    async def hold(store):
        async with store.lock(f"{p}lock"):
            await store.lock(f"{p}lock").revoke()
            await asyncio.Event().wait()

    async with rig.connect() as store:
        with pytest.raises(shoal.LockLost, match="revoked"):
            await hold(store)


@scenario
async def a_revocation_ends_only_the_oldest_hold(rig, p):
    async with rig.connect() as store, rig.connect() as operator:
        for make, count in (
            (lambda it: it.lock(f"{p}a", ttl=20), 1),
            (lambda it: it.election(f"{p}b", ttl=20).lead(), 1),
            (lambda it: it.semaphore(f"{p}c", 2, ttl=20), 2),
            (lambda it: it.lock(f"{p}d", ttl=20, shared=True), 2),
        ):
            assert await make(operator).revoke() is None
            oldest, *others = locks = [make(store) for _ in range(count)]
            for lock in locks:
                assert await lock.acquire()
            token, successor = oldest.fencing, make(operator)

            revocation = asyncio.ensure_future(make(operator).revoke())

            assert await oldest.wait_lost(20)
            with pytest.raises(shoal.LockLost, match="revoked"):
                await oldest.release()
            assert (await revocation).state in {"holder", "leader"}
            assert await successor.acquire(timeout=20)
            assert successor.fencing > token
            for lock in (*others, successor):
                await lock.release()  # It would raise after a loss.


@scenario
async def a_revocation_spares_a_lock_with_a_longer_name(rig, p):
    async with rig.connect() as store, store.lock(f"{p}a/b", ttl=20):
        assert await store.lock(f"{p}a").revoke() is None


@scenario
async def a_locks_name_is_not_a_key(rig, p):
    async with rig.connect() as store, rig.connect() as other:
        for shared in (False, True):
            async with store.lock(f"{p}cache", ttl=20, shared=shared):
                assert await store.get(f"{p}cache") is None
                await store.put(f"{p}cache", b"data", if_revision=0)
                assert await store.delete(f"{p}cache")
                assert not await other.lock(f"{p}cache").acquire(timeout=0)


@scenario
async def a_write_in_a_block_has_its_usual_results(rig, p):
    a, b = f"{p}a", f"{p}b"
    async with rig.connect() as store, store.election(f"{p}leader", ttl=20).lead():
        async with store.lock(f"{p}lock", ttl=20):
            entry = await store.put(a, b"1", if_revision=0)
            assert entry == await store.get(a)
            with pytest.raises(shoal.Conflict) as conflict:
                await store.put(a, b"2", if_revision=0)
            assert conflict.value.refusal == CasMismatch(a, 0, entry)
            with pytest.raises(shoal.Conflict) as conflict:
                await store.transact(txn.put(b, b""), txn.delete(a, if_revision=1))
            assert [error.path for error in conflict.value.refusal.errors] == [("then", 1)]
            assert not await store.transact(txn.delete(a), when=[txn.missing(a)])
            other = await store.transact(when=[txn.missing(a)], otherwise=[txn.get(a)])
            assert (bool(other), [each.entry for each in other.results]) == (False, [entry])
            with pytest.raises(shoal.StoreRefused):
                await store.put("", b"")
            assert [await store.delete(a), await store.delete(a)] == [True, False]
        done = await store.transact(*(txn.put(f"{b}/{n}", b"") for n in range(128)))
        assert len(done.results) == await store.delete_all(b) == 128


@scenario
async def a_blocks_late_write_does_not_follow_the_next_holders(rig, p):
    key, delayed = f"{p}x", []
    writes = (
        lambda store: store.put(key, b"first"),
        lambda store: store.delete(key),
        lambda store: store.delete_all(key),
        lambda store: store.transact(txn.put(key, b"first")),
        lambda store: store.transact(when=[txn.missing(key)], otherwise=[txn.delete(key)]),
    )

    async def delay(command):
        """Keep a command, as a slow network does. Its caller gives up, and passes the hold on."""
        delayed.append(command)
        raise shoal.OutcomeUnknown("no response")

    async with rig.connect() as one, rig.connect() as two:
        for make in (
            lambda store: store.lock(f"{p}lock", ttl=20),
            lambda store: store.election(f"{p}leader", ttl=20).lead(),
        ):
            async with make(one):
                for write in writes:
                    with patch.object(one._backend, "write", delay), suppress(shoal.OutcomeUnknown):
                        await write(one)
            async with make(two):
                entry = await two.put(key, b"second")
                assert len(delayed) == len(writes)
                while delayed:
                    await one.execute(delayed.pop())
                    assert await two.get(key) == entry


@scenario
async def elections_and_semaphores(rig, p):
    async with rig.connect() as store:
        election = store.election(f"{p}election", ttl=20)
        leaders = election.observe()
        assert await anext(leaders) is None
        async with election.lead(b"one") as hold:
            assert await anext(leaders) == shoal.Leader(b"one", hold.fencing)
            second = election.lead(b"two")
            waiting = asyncio.ensure_future(second.acquire())
        assert await waiting
        assert (await election.leader()).value == b"two"
        await second.release()
        semaphore = store.semaphore(f"{p}semaphore", 2, ttl=20)
        async with semaphore, semaphore:
            assert not await semaphore.acquire(timeout=0.1)
        assert await semaphore.acquire(timeout=0)
        await semaphore.release()


@scenario
async def queues_barriers_counters_and_views(rig, p):
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20)
        for value in (b"1", b"2"):
            await queue.put(value)
        with suppress(KeyError):
            async with queue.take():
                raise KeyError
        for expected in ((b"1", 2), (b"2", 1)):
            async with queue.take() as job:
                assert (job.value, job.attempt) == expected
        assert await queue.size() == 0
        barrier = store.barrier(f"{p}barrier", 3, ttl=20)
        with pytest.raises(TimeoutError):
            await barrier.wait(0.1)
        await asyncio.gather(*(barrier.wait() for _ in range(3)))
        counts = await asyncio.gather(*(store.increment(f"{p}n") for _ in range(5)))
        assert sorted(counts) == [1, 2, 3, 4, 5]
        async with store.view(f"{p}up/", decode=bytes.decode) as view:
            async with store.register(f"{p}up/a", b"here", ttl=20):
                await until(lambda: view.get(f"{p}up/a") == "here")
            await until(lambda: not view)


async def fail_next(queue, error="the service is down"):
    """Take a job and fail it; return the job."""
    with suppress(ConnectionError):
        async with queue.take() as job:
            raise ConnectionError(error)
    return job


async def finish_next(queue):
    async with queue.take() as job:
        return job


async def has_job(queue):
    with suppress(shoal.LockTimeout):
        async with queue.take(timeout=0):
            return True
    return False


@scenario
async def a_failed_job_does_not_block_later_jobs(rig, p):
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20, retry=shoal.RetryPolicy(delay=3000))
        await queue.put(b"bad")
        await queue.put(b"later", delay=3000)
        await queue.put(b"good")
        assert (await fail_next(queue)).value == b"bad"
        assert (await finish_next(queue)).value == b"good"
        assert not await has_job(queue)
        assert await queue.size() == 2


@scenario
async def a_job_is_retried_and_then_dead_lettered(rig, p):
    now, value = asyncio.get_running_loop().time, bytes(512 << 10)
    async with rig.connect() as store:
        retry = shoal.RetryPolicy(delay=0.2, max_attempts=3)
        queue = store.queue(f"{p}queue", ttl=20, retry=retry)
        started = now()
        await queue.put(value, delay=0.1)
        jobs = [await fail_next(queue, f"error {number}") for number in (1, 2, 3)]
        assert now() - started >= 0.1 + 0.2 + 0.4 - 0.01
        id_ = jobs[0].id
        assert [(job.id, job.attempt) for job in jobs] == [(id_, 1), (id_, 2), (id_, 3)]
        (dead,) = await queue.dead_jobs()
        assert dead == shoal.DeadJob(id_, value, 3, "ConnectionError: error 3", dead.failed_at)
        assert (await queue.size(), await has_job(queue)) == (0, False)

        assert [await queue.requeue_dead(id_), await queue.requeue_dead(id_)] == [True, False]
        job = await finish_next(queue)
        assert (job.id, job.attempt, job.value) == (id_, 1, value)
        assert await store.keys(p) == []


@scenario
async def dead_jobs_are_listed_in_pages_and_deleted(rig, p):
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20, retry=shoal.RetryPolicy(max_attempts=1))
        for value in (b"1", b"2", b"3"):
            await queue.put(value)
            await fail_next(queue, value.decode() * 5000)
        first = await queue.dead_jobs(limit=2)
        rest = await queue.dead_jobs(after=first[-1].id)
        assert [[job.value for job in page] for page in (first, rest)] == [[b"1", b"2"], [b"3"]]
        assert rest[0].error == ("ConnectionError: " + "3" * 1000)[:1000]
        assert all([await queue.delete_dead(job.id) for job in (*first, *rest)])
        assert not await queue.delete_dead(rest[0].id)
        assert await store.keys(p) == []


@scenario
async def a_repeated_put_adds_one_job(rig, p):
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20)
        await queue.put(b"before")
        await asyncio.gather(*(queue.put(b"a", deduplication_key="é/a") for _ in range(3)))
        await queue.put(b"after")
        assert [(await finish_next(queue)).value for _ in range(3)] == [b"before", b"a", b"after"]
        await queue.put(b"a", deduplication_key="é/a")
        assert await queue.size() == 0

        brief = store.queue(f"{p}brief", deduplication_window=1)
        while await brief.size() < 2:
            await brief.put(b"", deduplication_key="é/a")
            await asyncio.sleep(0.2)


@scenario
async def single_attempts_share_a_backlog(rig, p):
    async def take(store):
        return await stack.enter_async_context(store.queue(f"{p}queue", ttl=20).take(timeout=0))

    async with rig.connect() as one, rig.connect() as two:
        queue = one.queue(f"{p}queue", ttl=20)
        ids = await queue.put_many(b"%d" % number for number in range(30))
        async with AsyncExitStack() as stack:
            jobs = await asyncio.gather(*map(take, [one, two] * 15))
            assert sorted(job.id for job in jobs) == ids
            assert not await has_job(queue)
        assert await one.keys(p) == []


@scenario
async def idle_workers_get_new_jobs_although_one_has_stopped(rig, p):
    async with rig.connect() as store:
        async with rig.connect() as stopped:  # a closed client releases nothing
            idle = asyncio.create_task(finish_next(stopped.queue(f"{p}queue", ttl=600)))
            await asyncio.sleep(0.5)
        with pytest.raises(shoal.NotRunning):
            await idle
        queue = store.queue(f"{p}queue", ttl=600)
        workers = asyncio.gather(*(finish_next(queue) for _ in range(6)))
        await asyncio.sleep(0.5)
        ids = [*await queue.put_many([b""] * 4), *await queue.put_many([b""] * 2, delay=0.5)]
        async with asyncio.timeout(8):  # an idle worker reads the queue again after 10 seconds
            assert sorted(job.id for job in await workers) == sorted(ids)


@scenario
async def a_queue_ignores_the_jobs_of_nested_queues(rig, p):
    names = "jobs", f"jobs/{0:020}", "claims", f"jobs.delayed/{1:016}/0", "jobs.dead", "jobs.errors"
    async with rig.connect() as store:
        outer = store.queue(f"{p}q", ttl=20, retry=shoal.RetryPolicy(max_attempts=1))
        nested = [store.queue(f"{p}q/{name}", ttl=20) for name in names]
        for queue in nested:
            ids = await queue.put_many([b"nested"] * 20)
            await queue.put(b"nested", delay=3000, deduplication_key="a")
            for method in (outer.cancel, outer.delete_dead, outer.requeue_dead):
                assert not await method(f"jobs/{ids[0]}")
        await outer.put_many([b"dead", b"ready"])
        await outer.put(b"due", delay=0.001)
        await fail_next(outer)

        assert await outer.size() == 2
        assert [(await finish_next(outer)).value for _ in range(2)] == [b"ready", b"due"]
        assert not await has_job(outer)
        assert [job.value for job in await outer.dead_jobs()] == [b"dead"]
        assert [await queue.size() for queue in (outer, *nested)] == [0] + [21] * len(nested)


@scenario
async def a_queue_does_not_count_a_nested_queue_that_is_named_like_a_job(rig, p):
    async with rig.connect() as store:
        outer = store.queue(f"{p}q")
        ids = await outer.put_many([b""] * 40)
        await outer.put_many([b""] * 40, delay=3000)
        for name in (f"jobs/{ids[30]}", "jobs.delayed/0009"):
            nested = store.queue(f"{p}q/{name}")
            for _ in range(2):
                await nested.put(b"")
            assert (await outer.size(), await nested.size()) == (80, 2)


@scenario
async def the_largest_job_is_retried_and_dead_lettered(rig, p):
    async with rig.connect() as store:
        retry = shoal.RetryPolicy(delay=0.001, max_attempts=2)
        queue = store.queue(f"{p}queue", ttl=20, retry=retry)
        size = 0
        for step in (1 << power for power in range(20, 6, -1)):
            with suppress(shoal.Refused):
                assert await queue.cancel(await queue.put(bytes(size + step)))
                size += step
        with pytest.raises(shoal.Refused):
            await queue.put_many([b""] * 150 + [bytes(size + 1024)])
        await queue.put(bytes(size))
        for _ in range(2):
            await fail_next(queue, "🐟" * 1000)
        assert [len(job.value) for job in await queue.dead_jobs()] == [size]
        assert await queue.size() == 0


@scenario
async def jobs_are_added_in_batches_and_have_ids(rig, p):
    values = [b"%d" % number for number in range(130)]
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20)
        first = await queue.put(b"first", deduplication_key="a")
        assert await queue.put(b"again", deduplication_key="a") == first
        late = await queue.put(b"late", delay=-5)
        keys = ["a", "b", None, "b"]
        ids = await queue.put_many([b"a", b"b", b"c", b"d"], deduplication_keys=keys)
        assert (ids[0], ids[3]) == (first, ids[1])
        jobs = [await finish_next(queue) for _ in range(4)]
        assert [job.value for job in jobs] == [b"first", b"late", b"b", b"c"]
        assert [job.id for job in jobs] == [first, late, *ids[1:3]]

        ids = await queue.put_many(values, deduplication_keys=map(bytes.decode, values))
        assert await queue.put_many(values, deduplication_keys=map(bytes.decode, values)) == ids
        assert ids == sorted(set(ids))
        assert (await queue.size(), await queue.put_many([])) == (130, [])


@scenario
async def only_waiting_jobs_are_cancelled(rig, p):
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20, retry=shoal.RetryPolicy(delay=3000))
        retried, taken, ready = await queue.put_many([b""] * 3)
        delayed = await queue.put(b"", delay=3000)
        await fail_next(queue)
        async with queue.take():
            assert not await queue.cancel(taken)
        for id_ in (delayed, ready, retried):
            assert [await queue.cancel(id_), await queue.cancel(id_)] == [True, False]
        assert await store.keys(p) == []


@scenario
async def a_handler_postpones_or_dead_letters_its_job(rig, p):
    now = asyncio.get_running_loop().time
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20)
        id_, *_ = await queue.put_many([b"a", b"b", b"c"])
        async with queue.take() as job:
            job.postpone(0.5)
            postponed = now()
        with pytest.raises(RuntimeError, match="already released"):
            job.postpone()
        await fail_next(queue)
        for _ in range(3):
            async with queue.take() as job:
                if job.id == id_:
                    assert (job.attempt, now() - postponed >= 0.49) == (1, True)
                    job.dead_letter("no such user")
        (dead,) = await queue.dead_jobs()
        assert dead == shoal.DeadJob(id_, b"a", 1, "no such user", dead.failed_at)
        for outcome, count in (("finished", 2), ("failed", 2), ("dead", 1)):
            assert f'_total{{queue="{p}queue",outcome="{outcome}"}} {count}\n' in store.metrics()


@scenario
async def a_worker_runs_jobs_concurrently_and_hands_them_back(rig, p):
    async def handler(job):
        running.append(job.value)
        if len(running) == 3:
            stop.set()
        await (stop if job.value == b"short" else asyncio.Event()).wait()

    stop, running = asyncio.Event(), []
    async with rig.connect() as store:
        queue = store.queue(f"{p}queue", ttl=20, retry=shoal.RetryPolicy(max_attempts=1))
        await queue.put_many([b"short", b"long", b"short"])
        await queue.work(handler, concurrency=5, grace=0.2, stop=stop)
        job = await finish_next(queue)
        assert (job.value, job.attempt) == (b"long", 1)
        await until(lambda: is_empty(store, p))


async def is_empty(store, prefix):
    return not await store.keys(prefix)


@scenario
async def every_hold_has_a_safety_margin(rig, p):
    now, ttl = asyncio.get_running_loop().time, 4

    def recipes(store):
        """Return what the first and the second client acquire."""
        alike = (
            store.lock(f"{p}lock", ttl=ttl),
            store.election(f"{p}election", ttl=ttl).lead(),
            store.semaphore(f"{p}semaphore", 1, ttl=ttl),
            store.queue(f"{p}queue", ttl=ttl).take(),
        )
        shared, writer = (store.lock(f"{p}shared", ttl=ttl, shared=it) for it in (True, False))
        return (*alike, shared), (*alike, writer)

    async def succeed(recipe):
        async with recipe:
            return now() - started

    async with rig.connect() as second:
        await second.queue(f"{p}queue").put(b"")
        async with rig.connect() as first:  # The blocks never exit, so the holds must expire.
            started = now()
            await asyncio.gather(*(each.__aenter__() for each in recipes(first)[0]))
        gaps = await asyncio.gather(*map(succeed, recipes(second)[1]))
    assert min(gaps) >= 1.25 * ttl - 0.05, gaps


@scenario
async def a_registration_never_leads(rig, p):
    async with rig.connect() as store:
        for number, name in enumerate(("n1", "1", "ab" * 16, "n1.shared", "zone/n1")):
            web = f"{p}web{number}"
            election, reader = store.election(web, ttl=20), store.lock(web, ttl=20, shared=True)
            async with store.register(f"{web}/{name}", b"", ttl=20):
                try:
                    assert await election.leader() is None
                except shoal.Refused:  # the backend keeps wait queues among the application's keys
                    for attempt in (election.lead().acquire(), reader.acquire(timeout=0)):
                        with pytest.raises(shoal.Refused, match=f"{web}/{name}"):
                            await attempt
                    with pytest.raises(shoal.Refused):
                        await anext(election.observe())
                else:
                    async with election.lead(b"me"):
                        assert (await election.leader()).value == b"me"


@scenario
async def a_registration_never_blocks_a_running_election(rig, p):
    async with rig.connect() as leader, rig.connect() as other:
        election, keys = leader.election(f"{p}web", ttl=20), []
        async with election.lead():
            for key in (f"{p}web/n1", f"{p}web/zone/n1", f"{p}web.election/{'ab' * 16}"):
                with suppress(shoal.Refused):
                    async with other.register(key, b"", ttl=20):
                        keys.append(key)
                if key in keys:
                    assert not key.startswith(leader._backend.line_prefix("election", f"{p}web"))
            assert keys
            async with other.register(f"{p}n1", b"", ttl=20):  # beside the election
                assert not await other.election(f"{p}web", ttl=20).lead().acquire(timeout=0)


@scenario
async def operators_see_holders_and_queues(rig, p):
    async def states(name, count):
        while len(found := await contenders(store._backend, name)) < count:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        return [each.state.replace("leader", "holder") for each in found]

    async with rig.connect() as store:
        assert isinstance(store, shoal.Coordinator)
        for name, make, holders in (
            (f"{p}a", lambda name: store.lock(name, ttl=20), 1),
            (f"{p}b", lambda name: store.election(name, ttl=20).lead(), 1),
            (f"{p}c", lambda name: store.semaphore(name, 2, ttl=20), 2),
        ):
            async with AsyncExitStack() as stack:
                for _ in range(holders):
                    await stack.enter_async_context(make(name))
                waiter = make(name)
                waiting = asyncio.ensure_future(waiter.acquire())
                assert await states(name, holders + 1) == ["holder"] * holders + ["waiting"]
            await waiting
            await waiter.release()
        assert 'shoal_hold_duration_seconds_count{kind="semaphore"} 3\n' in store.metrics()

        queue = store.queue(f"{p}queue")
        for delay in (0, 0, 3000):
            await queue.put(b"", delay=delay)
        line = f'shoal_queue_jobs{{{{queue="{p}queue",state="{{}}"}}}} {{}}\n'.format
        await until(lambda: line("delayed", 1) in store.metrics())
        assert line("ready", 2) in store.metrics()
        assert f'age_seconds{{queue="{p}queue"}} 0.0\n' not in store.metrics()


async def _operate(store, key, recorder, rng, value):
    """Run one random operation; one whose outcome is unknown stays open in the history."""
    client = value  # a client with an open operation cannot start another one
    with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
        call = recorder.called(client, Read(key=key))
        entry = await store.get(key)
        seen = entry and int(entry.value)
        recorder.returned(call, seen)
        if entry is None or rng.random() < 0.5:
            call = recorder.called(client, Write(value, key=key))
            await store.put(key, b"%d" % value)
            recorder.returned(call, None)
        else:
            call = recorder.called(client, CompareAndSet(seen, value, key=key))
            when = [txn.value_is(key, entry.value)]
            recorder.returned(
                call, bool(await store.transact(txn.put(key, b"%d" % value), when=when))
            )
        return True
    return False


@scenario
async def histories_are_linearizable_under_faults(rig, p):
    key, recorder, rng = f"{p}x", Recorder(), random.Random(1)
    values, done, seen = iter(range(10**9)), [0, 0, 0], []

    async def work(number, store):
        while not stop.is_set():
            done[number] += await _operate(store, key, recorder, rng, next(values))
            await asyncio.sleep(0.05)

    async def follow(watch):
        async for event in watch:
            seen.append(event.entry)  # noqa: PERF401 - read while it grows

    async def progress():
        """Wait until each client has made new writes, and the watch has delivered those writes."""
        goals = [each + 3 for each in done]
        await until(lambda: all(map(int.__ge__, done, goals)))
        version = (await reader.get(key)).version
        await until(lambda: len(seen) >= version)

    stop = asyncio.Event()
    async with AsyncExitStack() as stack:
        stores = [await stack.enter_async_context(rig.connect(timeout=4)) for _ in done]
        watcher, reader = [await stack.enter_async_context(rig.connect()) for _ in range(2)]
        watch = watcher.watch(key, after=(await watcher.put(p, b"")).mod_revision)
        async with asyncio.TaskGroup() as group:
            group.create_task(follow(watch))
            workers = [group.create_task(work(*each)) for each in enumerate(stores)]
            await progress()
            async with rig.leader_killed(watcher):
                await progress()
            await progress()
            async with rig.endpoint_paused(watcher):
                await progress()
            async with watcher.lock(f"{p}lock", ttl=15), rig.endpoint_partitioned(watcher):
                await progress()
            stop.set()
            await asyncio.wait(workers)
            last = await watcher.get(key)
            await until(lambda: last in seen)
            watch.close()
    report = check(Registers(), recorder.operations)
    assert report, str(report)
    assert [entry.version for entry in seen] == list(range(1, len(seen) + 1))
    assert len({entry.value for entry in seen}) == len(seen), "a write was applied twice"
