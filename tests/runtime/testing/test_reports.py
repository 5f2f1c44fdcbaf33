"""A report shows the lines, store calls and faults that explain a failure."""

import asyncio
import re
import sys
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import pytest

import shoal
import shoal.sync
from shoal.testing.runner.decorator import Failed
from shoal.testing.runner.report import format_failure
from shoal.testing.sim.fault_plan import CALM, CATCH_UP, SECOND, Fault, plan
from shoal.testing.sim.trace import Kind
from tests.runtime.testing.support import simulate, story

pytestmark = pytest.mark.slow


def report(program, *faults, **options):
    with pytest.raises(Failed) as failed:
        simulate(program, *faults, **options)
    return format_failure(failed.value.cluster)


def test_a_report_shows_where_both_holders_began():
    async def program(name):
        await asyncio.sleep(2 if name == "n1" else 6)
        print("takes the printer")
        while True:
            await asyncio.sleep(0.5)
            print("is alive")

    text = report(program, hosts=2, then=lambda each: each.check_one_holder("takes", "frees"))
    assert ">    2.000 s  n1 prints takes the printer" in text
    assert ">    6.000 s  n2 prints takes the printer" in text


async def count_async(name):
    async with shoal.Node(name, directory=name, expect=1) as node:
        while True:
            await node.put("orders", b"1", ttl=5.0)
            await asyncio.sleep(1.0)


def count_blocking(name):
    with shoal.sync.Node(name, directory=name, expect=1) as node:
        while True:
            node.put("orders", b"1", ttl=5.0)
            asyncio.run(asyncio.sleep(1.0))


@pytest.mark.parametrize("program", [count_async, count_blocking])
def test_a_fault_names_the_call_and_its_source_line(program):
    lines = story(simulate(program, Fault(3, "late process", "n1", 1), seconds=35))
    line = program.__code__.co_firstlineno + 3
    call = f"put('orders', b'1', ttl=5.0) at test_reports.py:{line}"
    assert f"n1 is hit by a fault before it gets the result of {call}" in lines


def test_the_trace_ends_with_the_test():
    calls = simulate(count_async, seconds=2)._world.trace.of(Kind.CALL)
    assert calls[-1].text.startswith("calls put(")


def test_a_report_shows_store_calls_with_their_results_and_error_logs():
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            print("ERROR the cache is stale", file=sys.stderr)
            for number in [*range(20), 19]:
                await node.put(f"job/{number}", b"done")
                await node.get("missing")
                print("does job", number)

    text = report(program, seconds=5, then=lambda each: each.check_once(r"job (\d+)"))
    assert re.search(r"calls put\('job/19', b'done'\) at \S+ -> b'done', revision \d+", text)
    assert re.search(r"calls get\('missing'\) at \S+ -> None", text)
    assert "n1 reports ERROR the cache is stale" in text
    assert "job/5" not in text


def test_a_report_shows_the_call_that_a_crash_interrupted():
    def check(_):
        raise AssertionError

    slow = Fault(2, "slow disk", "n1", 5)
    calls = simulate(count_async, slow, seconds=6)._world.trace.of(Kind.CALL)
    kill = Fault(next(call.at for call in calls if call.at > 3) + 0.2, "process", "n1", 1)

    text = report(count_async, slow, kill, seconds=10, then=check)
    assert re.search(r"calls put\('orders'.* -> no result", text)


def test_a_report_advises_on_a_lost_disk_if_the_program_has_no_node():
    def check(_):
        raise AssertionError

    assert 'without=["disk"]' in report(lambda: None, Fault(10, "disk", "n1", 1), then=check)


def test_a_watch_falls_behind_and_is_lost():
    async def write(node):
        for number in range(100):
            await node.put("setting", b"%d" % number)
            await asyncio.sleep(1.0)

    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            program.writer = asyncio.create_task(write(node))
            try:
                async for event in node.watch("setting"):
                    last = int(event.entry.value)
            except shoal.WatchLost:
                print("missed", int((await node.get("setting")).value) - last > 2)

    assert simulate(program, Fault(5, "watch", "n1", 5), seconds=12).printed == ["missed True"]


def test_second_faults_strike_during_a_recovery_but_not_near_a_lost_disk():
    plans = [plan(Random(seed), ("n1", "n2", "n3"), 120.0) for seed in range(100)]
    kinds = set()
    for faults in plans:
        for fault in (each for each in faults if each.kind in set(SECOND) - {"all"}):
            kinds.add(fault.kind)
            assert fault.at + fault.seconds <= 120.001 - CALM[1]
            assert any(0 < fault.at - each.at - abs(each.seconds) < 5.1 for each in faults)
            assert all(abs(fault.at - each.at) > CATCH_UP for each in faults if each.kind == "disk")
    assert kinds == set(SECOND) - {"all"}


def test_many_plans_lose_a_response_but_not_near_a_lost_disk_or_the_end():
    plans = [plan(Random(seed), ("n1", "n2", "n3"), 90.0) for seed in range(200)]
    lost = [(each, faults) for faults in plans for each in faults if each.kind == "response"]
    assert len(lost) > 50
    for fault, faults in lost:
        assert CALM[0] <= fault.at <= 90.001 - CALM[1] - fault.seconds
        assert all(abs(fault.at - each.at) > CATCH_UP for each in faults if each.kind == "disk")


def test_calls_name_their_queue_and_omit_default_fields():
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            await node.transact(shoal.txn.put("key", b"1"))
            await node.queue("mail").put(b"")
            async with node.queue("mail").take():
                pass

    calls = [event.text for event in simulate(program, seconds=5)._world.trace.of(Kind.CALL)]
    assert any(
        call.startswith("calls transact(Put(key='key', value=b'1', ttl=None))") for call in calls
    )
    assert any(call.startswith("exits the `with` block of queue('mail').take()") for call in calls)


async def use_recipes_async(name):
    async with shoal.Node(name, directory=name, expect=1) as node:
        async with node.lock("a"), node.semaphore("b", 2), node.election("c").lead():
            await node.put("key", b"")
        async with node.register("d", b""), node.view("e/"):
            await anext(node.watch("key", after=0))
            await anext(node.election("c").observe())
        await node.list("key")
        await node.delete("key")


def use_recipes_blocking(name):
    with shoal.sync.Node(name, directory=name, expect=1) as node:
        with node.lock("a"), node.semaphore("b", 2), node.election("c").lead():
            node.put("key", b"")
        with node.register("d", b""), node.view("e/"):
            next(node.watch("key", after=0))
            next(node.election("c").observe())
        node.list("key")
        node.delete("key")


@pytest.mark.parametrize("program", [use_recipes_async, use_recipes_blocking])
def test_with_blocks_and_iterators_have_the_names_that_the_program_uses(program):
    events = simulate(program, seconds=9)._world.trace.of(Kind.CALL)
    if program is use_recipes_async:
        results = [event.text.partition(" -> ")[2] for event in events[-3:-1]]
        assert results == ["1 entry", "succeeded"]
    assert {event.text.partition(" at ")[0] for event in events} >= {
        "enters the `with` block of Node('n1')",
        "enters the `with` block of lock('a')",
        "exits the `with` block of lock('a')",
        "enters the `with` block of semaphore('b')",
        "enters the `with` block of election('c').lead()",
        "enters the `with` block of register('d')",
        "enters the `with` block of view('e/')",
        "requests the next item of watch('key')",
        "requests the next item of election(...).observe()",
    }


@pytest.mark.parametrize(
    ("kind", "where"),
    [("early pause", "it enters"), ("late pause", "it gets the result of entering")],
)
def test_a_fault_names_the_with_block(kind, where):
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            await asyncio.sleep(5)
            async with node.lock("jobs"):
                pass

    lines = story(simulate(program, Fault(4, kind, "n1", 2), seconds=40))
    source = f"test_reports.py:{program.__code__.co_firstlineno + 3}"
    assert (
        f"n1 is hit by a fault before {where} the `with` block of lock('jobs') at {source}" in lines
    )


@dataclass
class Tally:
    total: int = 0

    @shoal.writes
    def add(self, amount: int) -> None:
        self.total += amount


def test_calls_that_run_in_another_task_have_their_name_and_line():
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1, replicated={"tally": Tally}) as node:
            tally = node.replicated("tally", Tally)
            await tally.call(Tally.add, amount=1)
            await asyncio.gather(tally.call(Tally.add, 2), node.put("key", b""))

    calls = [event.text for event in simulate(program, seconds=9)._world.trace.of(Kind.CALL)]
    first = program.__code__.co_firstlineno
    for call, line in ("call(Tally.add, amount=1)", 3), ("call(Tally.add, 2)", 4), ("b'')", 4):
        assert any(f"{call} at test_reports.py:{first + line}" in each for each in calls), calls
    assert not any("send_write" in each for each in calls)


@pytest.mark.parametrize("skip", [0, 1, 2])
def test_a_late_fault_can_strike_each_call_of_a_sequence(skip):
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            await asyncio.sleep(5)
            for number in range(3):
                await node.put(f"step/{number}", b"")

    lines = story(simulate(program, Fault(4, "late process", "n1", 1, skip), seconds=40))
    (hit,) = [line for line in lines if "is hit" in line]
    assert f"put('step/{skip}'" in hit


def fail(_):
    raise AssertionError


async def watch_one_change(store):
    async def put_later():
        await asyncio.sleep(2)
        await store.put("a/1", b"x")

    task = asyncio.create_task(put_later())
    await anext(store.watch_all("a/"))
    await task
    raise ValueError


async def watch_on_node(name):
    async with shoal.Node(name, directory=name, expect=1) as node:
        await watch_one_change(node)


async def watch_on_etcd():
    async with shoal.connect("etcd://db1,db2,db3") as store:
        await watch_one_change(store)


@pytest.mark.parametrize("program", [watch_on_node, watch_on_etcd])
def test_a_watch_event_appears_once_and_after_its_write(program):
    before, _, after = report(program).partition("calls put('a/1', b'x')")
    assert "watch_all" not in before
    assert after.count("watch_all") == 1
    assert re.search(
        r"2\.\d+ s  n1 has waited 2\.\d+ s for the next item of watch_all\('a/'\) at \S+ "
        r"-> put 'a/1' = b'x', revision \d+",
        after,
    )


def test_the_result_of_a_slow_call_appears_when_it_arrives():
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            await asyncio.sleep(3)
            asyncio.get_running_loop().call_later(0.2, print, "is waiting")
            await node.put("key", b"1")
            print("has written")
            raise ValueError

    assert re.search(
        r"3\.\d+ s  n1 calls put\('key', b'1'\) at \S+\n.* prints is waiting\n"
        r" +4\.\d+ s  n1 has waited 1\.\d+ s for put\('key', b'1'\) at \S+ -> b'1', revision \d+\n"
        r".* prints has written\n",
        report(program, Fault(2, "slow disk", "n1", 5)),
    )


async def follow(store):
    async def write():
        for number in range(100):
            await store.put("setting", b"%d" % number)
            print("writes", number)
            await asyncio.sleep(0.5)

    follow.writer = asyncio.create_task(write())
    while True:
        with suppress(shoal.WatchLost):
            async for _ in store.watch("setting"):
                pass


async def follow_on_node(name):
    async with shoal.Node(name, directory=name, expect=1) as node:
        await follow(node)


async def follow_on_etcd():
    async with shoal.connect("etcd://db1,db2,db3") as store:
        await follow(store)


def follow_blocking(name):
    with shoal.sync.Node(name, directory=name, expect=1) as node:
        for number in range(100):
            node.put("setting", b"%d" % number)
            with suppress(shoal.WatchLost), node.watch("setting") as watch:
                next(watch)
                node.put("setting", b"")
                next(watch)
            print("writes", number)
            asyncio.run(asyncio.sleep(0.5))


@pytest.mark.parametrize("program", [follow_on_node, follow_on_etcd, follow_blocking])
def test_an_error_after_a_fault_appears_although_the_marked_lines_are_earlier(program):
    def mark_early_lines(cluster):
        trace = cluster._world.trace
        trace.marked += trace.of(Kind.STDOUT)[:2]
        fail(cluster)

    text = report(program, Fault(5, "watch", "n1", 5), seconds=25, then=mark_early_lines)
    assert len(re.findall(r"next item of watch\('setting'\) at \S+ -> WatchLost", text)) == 1


def test_a_repeated_error_appears_once_for_each_fault():
    async def program(name):
        async with shoal.Node(name, directory=name, expect=1) as node:
            while True:
                with suppress(shoal.Conflict):
                    await node.put("key", b"", if_revision=0)
                await asyncio.sleep(0.5)

    faults = Fault(5, "clock", "n1", 1), Fault(25, "clock", "n1", 1)
    assert report(program, *faults, then=fail).count("-> Conflict") == 2


@dataclass
class Sequence:
    last: int = 41

    @shoal.writes
    def next(self) -> int:
        self.last += 1
        return self.last

    @shoal.reads
    def check(self) -> None:
        raise KeyError(self.last)


async def get_results_async(name):
    async with shoal.Node(name, directory=name, expect=1, replicated={"s": Sequence}) as node:
        await node.increment("n", 7)
        await node.replicated("s", Sequence).call(Sequence.next)
        with suppress(KeyError):
            await node.replicated("s", Sequence).stale.call(Sequence.check)
        await node.queue("jobs").put(b"job")
        await node.lock("a").acquire()


def get_results_blocking(name):
    with shoal.sync.Node(name, directory=name, expect=1, replicated={"s": Sequence}) as node:
        node.increment("n", 7)
        node.replicated("s", Sequence).call(Sequence.next)
        with suppress(KeyError):
            node.replicated("s", Sequence).stale.call(Sequence.check)
        node.queue("jobs").put(b"job")
        node.lock("a").acquire()


@pytest.mark.parametrize("program", [get_results_async, get_results_blocking])
def test_calls_show_their_object_and_their_result(program):
    events = simulate(program, seconds=9)._world.trace.of(Kind.CALL)
    text = "\n".join(re.sub(r" at \S+", "", event.text) for event in events)
    assert re.search(r"calls increment\('n', 7\) -> (7|b'7')", text)
    assert "calls replicated('s').call(Sequence.next) -> 42" in text
    assert "calls replicated('s').stale.call(Sequence.check) -> KeyError" in text
    assert "calls queue('jobs').put(b'job')" in text
    assert "calls lock('a').acquire(" in text
