"""Each cluster check accepts correct behaviour and describes any violation."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

import shoal
from kvstore.testing import Read, Write
from shoal.testing import Cluster
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.fault_plan import Fault
from shoal.testing.sim.world import World
from tests.runtime.testing.support import record

Story = list[tuple[float, str, str]]


def told(story: Story) -> Cluster:
    """Return a cluster with an event log."""
    world = World(1, ("n1", "n2", "test"))
    world.loop.close()
    cluster = Cluster(world, lambda _: (), __name__)
    for at, host, what in story:
        record(cluster, at, host, what)
    cluster._world.network.now = 100.0
    return cluster


def does(*lines: str) -> Cluster:
    return told([(0.0, "n1", f"prints {line}") for line in lines])


def test_each_job_is_done_once() -> None:
    does("does job 1", "does job 2", "rests").check_once(r"job (\d)")
    does("does job 2", "does job 1").check_once(r"job (\d)", of=[1, 2])

    with pytest.raises(AssertionError, match=r"more than once: 1$"):
        does("does job 1", "does job 2", "does job 1").check_once(r"job (\d)")
    with pytest.raises(AssertionError, match=r"never printed: 3$"):
        does("does job 1", "does job 2").check_once(r"job (\d)", of=[1, 2, 3])
    with pytest.raises(AssertionError, match="no printed line matches 'jobb'"):
        does("does job 1").check_once("jobb")


def test_the_first_group_of_a_pattern_counts_and_others_can_be_had() -> None:
    cluster = does("ships 1 to Ann", "rests", "ships 2", "ships 1 to Bob")
    pattern = r"ships (\d)(?: to (\w+))?"

    assert cluster.found(r"ships \d") == ["ships 1", "ships 2", "ships 1"]
    assert cluster.found(pattern) == ["1", "2", "1"]
    assert cluster.found(pattern, groups=True) == [("1", "Ann"), ("2", ""), ("1", "Bob")]
    with pytest.raises(AssertionError, match="more than once: 1"):
        cluster.check_once(pattern)


LEADS, ENDS = "prints leads", "prints leads no more"


@pytest.mark.parametrize(
    "story",
    [
        [(1.0, "n1", LEADS), (2.0, "n1", ENDS), (3.0, "n2", LEADS)],
        [(1.0, "n1", LEADS), (2.0, "n1", "is killed"), (3.0, "n2", LEADS)],
        [(1.0, "n1", LEADS), (2.0, "n1", "ends with LockLost: gone"), (3.0, "n2", LEADS)],
        [  # it is paused for longer than the lock lasts, and then notices
            *((1.0, "n1", LEADS), (2.0, "n1", "is paused"), (3.0, "n2", LEADS)),
            *((9.0, "n1", "resumes"), (9.05, "n1", ENDS)),
        ],
        [(1.0, "n1", "prints leads a"), (2.0, "n2", "prints leads b")],
    ],
)
def test_one_process_at_a_time_holds_a_lock(story: Story) -> None:
    told(story).check_one_holder(r"leads( \w$)?", "leads no more")


@pytest.mark.parametrize(
    "story",
    [
        [(1.0, "n1", LEADS), (3.0, "n2", LEADS)],
        [
            *((1.0, "n1", LEADS), (2.0, "n1", "is paused"), (3.0, "n2", LEADS)),
            (9.0, "n1", "resumes"),
        ],
    ],
)
def test_two_holders_are_found(story: Story) -> None:
    with pytest.raises(AssertionError, match="n1 and n2 both hold 'leads', from "):
        told(story).check_one_holder("leads", "leads no more")


def test_a_step_in_progress_may_overlap_with_the_next_holder() -> None:
    story = [
        *((1.0, "n1", LEADS), (2.0, "n1", "is paused"), (3.0, "n2", LEADS)),
        *((9.0, "n1", "resumes"), (9.3, "n1", ENDS)),
    ]
    told(story).check_one_holder("leads", "leads no more", step=0.3)
    with pytest.raises(AssertionError, match="both hold"):
        told(story).check_one_holder("leads", "leads no more", step=0.1)


def test_not_more_than_a_limit_is_done_at_a_time() -> None:
    story = [
        *((1.0, "n1", "prints begins a"), (2.0, "n1", "prints begins b")),
        *((3.0, "n2", "prints begins c"), (4.0, "n1", "prints ends a")),
        *((5.0, "n3", "prints begins d"), (6.0, "n2", "is killed"), (7.0, "n2", "prints begins e")),
    ]
    told(story).check_at_most(3, r"begins (\w)", r"ends (\w)")
    told(story[:4]).check_at_most(2, r"begins (\w)", r"ends (\w)", step=1.0)
    with pytest.raises(AssertionError, match=r"3 at a time, at 3\.100 s: n1: a, n1: b, n2: c"):
        told(story).check_at_most(2, r"begins (\w)", r"ends (\w)")


@pytest.mark.slow
@pytest.mark.parametrize("is_blocking", [False, True])
@pytest.mark.parametrize("is_right", [False, True])
def test_threads_and_tasks_of_a_process_do_not_hold_the_same(
    is_blocking: bool, is_right: bool
) -> None:
    async def flash(number: int) -> None:
        device = number if is_right else 1
        print(f"begins {device}")
        print(f"begins {device} again")
        await asyncio.sleep(1.0)
        print(f"ends {device}")

    async def main() -> None:
        await asyncio.gather(flash(1), flash(2))

    def blocking_main() -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda number: asyncio.run(flash(number)), (1, 2)))

    async def test(cluster: Cluster) -> None:
        await cluster.run(blocking_main if is_blocking else main, virtual_minutes=0.1)
        cluster.check_one_holder(r"begins (\d)", r"ends (\d)")

    if is_right:
        play(test, 1, ("n1",))
    else:
        with pytest.raises(Failed) as failed:
            play(test, 1, ("n1",))
        assert "two threads or tasks of n1 both hold '1', from 0.000 s" in str(
            failed.value.__cause__
        )


@pytest.mark.slow
def test_a_thread_may_hand_over_while_its_process_is_paused() -> None:
    async def old() -> None:
        print("begins 1")
        await asyncio.sleep(2.0)  # the lock is lost here, and noticed at once
        print("ends 1")

    async def new() -> None:
        await asyncio.sleep(1.99)
        print("begins 1")
        await asyncio.sleep(1.0)
        print("ends 1")

    async def main() -> None:
        await asyncio.gather(old(), new())

    async def test(cluster: Cluster) -> None:
        await cluster.run(main, virtual_minutes=0.2)
        assert "resumes" in [what for *_, what in cluster.story]
        cluster.check_one_holder(r"begins (\d)", r"ends (\d)")

    play(test, 1, ("n1",), planned=[Fault(1.995, "pause", "n1", 5.0)])


@pytest.mark.slow
@pytest.mark.parametrize(("outer", "inner"), [("pause", "block"), ("block", "pause")])
def test_a_holder_resumes_only_when_overlapping_faults_have_ended(outer: str, inner: str) -> None:
    async def main(name: str) -> None:
        await asyncio.sleep(0.0 if name == "n1" else 3.0)
        print("begins 1")
        await asyncio.sleep(3.0)
        print("ends 1")

    async def test(cluster: Cluster) -> None:
        await cluster.run(main, virtual_minutes=0.2)
        assert [at for at, _, what in cluster.story if what == "resumes"] == [9.0]
        cluster.check_one_holder(r"begins (\d)", r"ends (\d)")

    faults = [Fault(1.0, outer, "n1", 8.0), Fault(2.0, inner, "n1", 2.0)]
    play(test, 1, ("n1", "n2"), planned=faults)


@pytest.mark.parametrize("begins", [r"\w+ leads", r"(\w+) leads"])
def test_a_pattern_that_matches_the_holders_name_is_rejected(begins: str) -> None:
    with pytest.raises(ValueError, match="matches the name of the holder"):
        told([(1.0, "n1", "prints n1 leads"), (3.0, "n2", "prints n2 leads")]).check_one_holder(
            begins, "ends"
        )


async def accept(name: str, address: str, *others: str) -> None:
    """Stores orders; n2 deletes one that it has accepted."""
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        for number in range(3):
            await node.put(f"{name}.{number}", b"")
            print(f"accepts {name}.{number}")
        if name == "n2":
            await node.delete("n2.1")
        await asyncio.sleep(1000)


def run(check: Callable[[Cluster], object]) -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(accept, virtual_minutes=0.2)
        assert len(cluster.found("accepts")) == 9
        result = check(cluster)
        if asyncio.iscoroutine(result):
            await result

    play(test, 1, ("n1", "n2", "n3"))


@pytest.mark.slow
def test_nothing_acknowledged_is_lost() -> None:
    run(lambda cluster: cluster.check_kept(r"accepts (n1\S+)"))
    run(lambda cluster: cluster.check_kept(r"accepts (\S+)", among=cluster.found(r"\S+$")))

    with pytest.raises(Failed) as failed:
        run(lambda cluster: cluster.check_kept(r"accepts (\S+)"))
    assert str(failed.value.__cause__).startswith("these acknowledged values were lost: n2.1")


@pytest.mark.slow
def test_check_kept_ignores_values_printed_after_the_run() -> None:
    """The program runs on while the test reads, and also while it looks at what it has read."""

    async def program() -> None:
        for number in count():
            print("accepts", number)
            await asyncio.sleep(1.0)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        seen = cluster.found(r"\d+")
        await asyncio.sleep(10.0)
        await cluster.check_kept(r"accepts (\d+)", among=seen)
        with pytest.raises(AssertionError, match="lost: 0"):
            await cluster.check_kept(r"accepts (\d+)", among=seen[1:])

    play(test, 1, ("n1",))


@pytest.mark.slow
def test_check_kept_waits_for_values_accepted_late_in_the_run() -> None:
    done = []

    async def program() -> None:
        for number in count():
            print("accepts", number)
            await asyncio.sleep(2.0)
            print("ships", number)
            done.append(number)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.05)
        shipped = cluster.found(r"ships (\d+)")
        assert shipped == ["0"]
        with pytest.raises(AssertionError, match="lost: 1"):
            await cluster.check_kept(r"accepts (\d+)", among=shipped, timeout=0.0)
        for among in (done, shipped, cluster.found(r"ships (\d+)( late)?")):
            await cluster.check_kept(r"accepts (\d+)", among=among)
        assert done == [0, 1]

    play(test, 1, ("n1",))


@pytest.mark.slow
@pytest.mark.parametrize("is_stale", [False, True])
def test_calls_are_linearizable(is_stale: bool) -> None:
    """A register that is read from a copy which comes late."""
    values = [0]

    async def write(value: int) -> None:
        values.append(value)

    async def read() -> int:
        return values[-2 if is_stale else -1]

    async def test(cluster: Cluster) -> None:
        async def program() -> None:
            await cluster.call(Write(1), write(1))
            await cluster.call(Write(2), write(2))
            await asyncio.sleep(2.0)
            await cluster.call(Read(), read())

        await cluster.run(program, virtual_minutes=0.1)
        cluster.check_linearizable()

    if is_stale:
        with pytest.raises(Failed) as failed:
            play(test, 1, ("n1",))
        assert re.search(r"n1.1, read -> 1, .* cannot be linearized", str(failed.value.__cause__))
        marked = failed.value.cluster._world.trace.marked
        assert [(event.at, event.host, event.text) for event in marked] == [
            (2.0, "n1", "calls Read(key=None) (step 4)"),
            (2.0, "n1", "gets 1 from Read(key=None) (step 5)"),
        ]
    else:
        play(test, 1, ("n1",))


@pytest.mark.slow
def test_a_blocked_process_prints_after_it_resumes_if_it_is_still_alive() -> None:
    async def program(name: str) -> None:
        time.sleep(3.0)  # noqa: ASYNC251 - a mistake that programs have
        print(name)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=1 / 6)
        assert [(at, host) for at, host, what in cluster.story if what.startswith("prints")] == [
            (3.0, "n1"),
            (5.0, "n2"),
        ]

    play(test, 1, ("n1", "n2"), planned=[Fault(1.0, "process", "n2", 1.0)])
