"""Each kind of fault is injected and affects the programs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from itertools import count, pairwise
from random import Random
from unittest.mock import patch

import pytest

import shoal
from shoal.coordination.holds.claim import Claim
from shoal.testing import Cluster
from shoal.testing.runner.decorator import play
from shoal.testing.sim.fault_plan import CALM, KINDS, Fault, plan

NAMES = ("n1", "n2", "n3")

BEFORE, AFTER = "before it calls", "before it gets the result of"

#: When the fault begins, and how long it lasts.
AT, LASTS = 10.0, 5.0


async def write(name: str, address: str, *others: str) -> None:
    """Writes continuously, and prints each write's duration and its clock's time."""
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        while True:
            began = time.monotonic()
            await node.put(name, b"")
            took = time.monotonic() - began
            print(name, round(took, 3), round(time.time() - time.monotonic()) % 100)
            await asyncio.sleep(0.1)


def silence(cluster: Cluster, host: str) -> float:
    """Return the longest time in which a host's program printed nothing."""
    times = [at for at, name, what in cluster.story if name == host and "prints" in what]
    return max(after - before for before, after in pairwise(times))


def slowest(cluster: Cluster) -> float:
    """Return how long the slowest write took since the fault began."""
    return max(
        float(what.split()[2])
        for at, _, what in cluster.story
        if at > AT and what.startswith("prints")
    )


def told(cluster: Cluster, host: str, what: str) -> int:
    return sum(event == what for _, name, event in cluster.story if name == host)


def lives(cluster: Cluster) -> list[int]:
    return [told(cluster, name, "starts") for name in NAMES]


def hit(cluster: Cluster, where: str) -> bool:
    return any(what.startswith(f"is hit by a fault {where} put('n") for *_, what in cluster.story)


def one_silent(cluster: Cluster) -> bool:
    return sum(silence(cluster, name) > LASTS for name in NAMES) == 1


def disks(cluster: Cluster) -> int:
    """Return how many disks the first host has had."""
    return cluster._world.hosts["n1"]._disks


#: What is seen of each kind when it happens to n1; without a fault none of it is.
SEEN: dict[str, Callable[[Cluster], bool]] = {
    "process": lambda cluster: lives(cluster) == [2, 1, 1] and disks(cluster) == 1,
    "all": lambda cluster: lives(cluster) == [2, 2, 2],
    "disk": lambda cluster: lives(cluster) == [2, 1, 1] and disks(cluster) == 2,
    "pause": lambda cluster: silence(cluster, "n1") > LASTS > silence(cluster, "n2"),
    "sleep": lambda cluster: silence(cluster, "n1") > LASTS > silence(cluster, "n2"),
    "late process": lambda cluster: hit(cluster, AFTER) and sum(lives(cluster)) == 4,
    "late pause": lambda cluster: hit(cluster, AFTER) and one_silent(cluster),
    "early pause": lambda cluster: hit(cluster, BEFORE) and one_silent(cluster),
    "block": lambda cluster: silence(cluster, "n1") > LASTS > silence(cluster, "n2"),
    "cut": lambda cluster: silence(cluster, "n1") > LASTS - 1 > silence(cluster, "n2"),
    "cut out": lambda cluster: silence(cluster, "n1") > LASTS - 1 > silence(cluster, "n2"),
    "loss": lambda cluster: slowest(cluster) > 0.1,
    "slow disk": lambda cluster: slowest(cluster) > 0.1,
    "slow link": lambda cluster: slowest(cluster) > 0.02,
    "clock": lambda cluster: len({line.split()[2] for line in cluster.printed}) == 2,
    "answer": lambda cluster: slowest(cluster) > 1.0,
    "response": lambda cluster: any("OutcomeUnknown" in what for *_, what in cluster.story),
    "power": lambda cluster: lives(cluster) == [2, 1, 1],
    "late power": lambda cluster: hit(cluster, AFTER) and sum(lives(cluster)) == 4,
    "twice": lambda cluster: lives(cluster) == [3, 1, 1],
    "terminate": lambda cluster: lives(cluster) == [2, 1, 1],
}

#: These need a program with files, sockets, watches or an `https://` URL, and are tested with one.
ELSEWHERE = {"sync power", "reset", "watch", "request", "lag"}


def run(*faults: Fault) -> Cluster:
    async def test(cluster: Cluster) -> None:
        await cluster.run(write, virtual_minutes=0.75)

    return play(test, 1, NAMES, planned=faults)


@pytest.fixture(scope="module")
def calm() -> Cluster:
    return run()


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind not in ELSEWHERE])
def test_each_fault_is_felt(kind: str, calm: Cluster) -> None:
    assert SEEN[kind](run(Fault(AT, kind, "n1", LASTS)))
    assert not SEEN[kind](calm)


@pytest.mark.slow
def test_tcp_delivers_a_response_after_a_short_partition() -> None:
    cluster = run(Fault(AT, "answer", "n1", 0.2))

    assert 0.2 <= slowest(cluster) < 1.0
    assert lives(cluster) == [1, 1, 1]


@pytest.mark.slow
def test_a_partitioned_node_gets_outcome_unknown_despite_a_long_timeout() -> None:
    async def ask(name: str, address: str, *others: str) -> None:
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            while True:
                try:
                    await node.put(name, b"")
                except shoal.OutcomeUnknown:
                    print(name, "does not know")
                await asyncio.sleep(0.1)

    async def test(cluster: Cluster) -> None:
        await cluster.run(ask, virtual_minutes=0.75)

    printed = play(test, 1, NAMES, planned=[Fault(AT, "cut", "n1", LASTS)]).printed
    assert set(printed) == {"n1 does not know"}


def test_slow_links_overlap_and_restore_the_limit_of_the_test() -> None:
    rates = []

    async def test(cluster: Cluster) -> None:
        cluster.throttle("n1", 50_000)
        for at in range(1, 8, 2):
            cluster._world.later(at, lambda: rates.append(link.rate))
        link, _ = cluster._world.network.links["n1"]
        await cluster.run(lambda: None, virtual_minutes=0.2)

    play(test, 1, NAMES, planned=[Fault(at, "slow link", "n1", 2.5) for at in (2, 4)])

    assert rates == [50_000, 16_000, 16_000, 50_000]


@pytest.mark.slow
def test_a_clock_is_corrected_before_the_end() -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(write, virtual_minutes=1)

    cluster = play(test, 1, NAMES, planned=[Fault(AT, "clock", "n1", LASTS)])
    assert {line.split()[2] for line in cluster.printed[-10:]} == {cluster.printed[0].split()[2]}


def test_the_first_start_is_hit_in_every_other_run() -> None:
    """Most that is done once is done then, in less than a second."""
    first = [plan(Random(seed), NAMES, 120.0)[0].at for seed in range(200)]

    assert 70 < sum(at < CALM[0] for at in first) < 130
    assert sum(at < 1.0 for at in first) > 20


@pytest.mark.slow
def test_a_pause_is_longer_than_a_lock_lasts() -> None:
    async def lead(name: str, address: str, *others: str) -> None:
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            while True:
                try:
                    async with node.lock("lead", ttl=2.0):
                        print(name, "leads")
                        await asyncio.Event().wait()
                except shoal.LockLost:
                    print(name, "lost it")

    async def test(cluster: Cluster) -> None:
        await cluster.run(lead, virtual_minutes=0.75)

    (first,) = play(test, 1, NAMES, planned=[]).printed
    holder = first.split()[0]
    printed = play(test, 1, NAMES, planned=[Fault(AT, "pause", holder, LASTS)]).printed
    assert printed[0] == f"{holder} leads"
    assert printed[1].endswith(" leads")
    assert printed[2] == f"{holder} lost it"


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "ended"), [("pause", AT + LASTS), ("sleep", 12.0 + LASTS)])
def test_work_resumes_where_it_was_after_a_sleep(kind: str, ended: float) -> None:
    async def work() -> None:
        await asyncio.sleep(12.0)
        print("done")

    async def test(cluster: Cluster) -> None:
        await cluster.run(work, virtual_minutes=0.75)

    story = play(test, 1, ("n1",), planned=[Fault(AT, kind, "n1", LASTS)]).story
    assert [at for at, _, what in story if what == "prints done"] == [pytest.approx(ended)]


@pytest.mark.slow
def test_a_process_killed_during_an_event_does_not_block_other_processes() -> None:
    async def listen(name: str, address: str, *others: str) -> None:
        async with shoal.Member(name, bind=address, join=others) as member:

            async def change() -> None:
                for version in count():
                    await asyncio.sleep(1.0)
                    await member.set_tags({"version": str(version)})

            async def hear() -> None:
                async for _ in member.events():
                    print(name)

            await asyncio.gather(change(), hear())

    async def test(cluster: Cluster) -> None:
        await cluster.run(listen, virtual_minutes=0.75)

    cluster = play(test, 1, NAMES, planned=[Fault(AT, "late process", "n1", 1.0)])
    assert sum(lives(cluster)) == 4
    assert {name for at, name, what in cluster.story if at > 40.0} == set(NAMES)


@pytest.mark.slow
def test_a_lock_that_is_granted_late_is_renewed_in_time() -> None:
    async def program(name: str, address: str) -> None:
        async with shoal.Node(name, directory=name, bind=address, expect=1) as node:
            lock = node.lock("job", ttl=4.0)
            take = Claim.acquire

            async def take_slowly(*arguments):
                taken = await take(*arguments)
                await asyncio.sleep(3.5)  # as when the leader dies before it answers
                return taken

            with patch.object(Claim, "acquire", take_slowly):
                async with lock:
                    await asyncio.sleep(10.0)
                    print("held:", lock.is_held)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.5)
        assert "held: True" in cluster.printed

    play(test, 1, ("n1",), planned=[])


@pytest.mark.slow
def test_tasks_that_are_ready_together_run_in_another_order_with_each_seed() -> None:
    async def program() -> None:
        async def say(number: int) -> None:
            print(number)

        await asyncio.gather(*map(say, range(5)))

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)

    orders = {tuple(play(test, seed, ("n1",)).printed) for seed in range(5)}
    assert len(orders) > 3


@pytest.mark.slow
def test_a_pause_defers_the_end_of_a_disk_write() -> None:
    commits = []

    async def write_alone(name: str, address: str) -> None:
        async with shoal.Node(name, directory=name, bind=address, expect=1) as node:
            while True:  # a disk write is in flight whenever time passes
                await node.put("key", b"")

    async def test(cluster: Cluster) -> None:
        running = asyncio.create_task(cluster.run(write_alone, virtual_minutes=0.1))
        for at in (3.0001, 4.9, 5.5):
            await asyncio.sleep(at - cluster.now)
            commits.append(cluster._world.network.machines["n1"].store.raft.commit_index)
        await running

    play(test, 1, ["n1"], planned=[Fault(3.0, "pause", "n1", 2.0)])

    assert 1 < commits[0] == commits[1] < commits[2]
