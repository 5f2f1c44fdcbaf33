"""The contents of a failure report, and reproduction of the failure."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
import time
import uuid
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

import shoal
from shoal.testing import Cluster, faults
from shoal.testing.runner import decorator as running
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.runner.report import format_failure
from tests.runtime.testing.support import record

NAMES = ("n1", "n2", "n3")


async def count(name: str, address: str, *others: str) -> None:
    """Counts without a look at the revision: two at a time lose a step."""
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        while True:
            entry = await node.get("count")
            number = int(entry.value) + 1 if entry else 1
            await node.put("count", str(number).encode())
            print(number)
            await asyncio.sleep(random.random())


@pytest.mark.slow
def test_a_failure_report_shows_how_to_reproduce_it(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(count, virtual_minutes=1)
        assert len(cluster.printed) == len(set(cluster.printed))

    monkeypatch.setenv("PYTHONHASHSEED", "7")
    with pytest.raises(AssertionError) as first:
        faults(seeds=[3])(test)()
    (note,) = first.value.__notes__
    page = tmp_path / "failure.html"
    command, *_ = note.splitlines()
    assert command.startswith("Repeat it: SHOAL_SEED=3: PYTHONHASHSEED=7 ")  # it takes no fault
    assert "prints" in note

    monkeypatch.setenv("SHOAL_SEED", "3:")
    with pytest.raises(AssertionError) as second:
        faults(seeds=1, picture=page)(test)()
    assert second.value.__notes__[0] == note
    assert "A simulation failed" in page.read_text()
    assert "n1 prints " in page.read_text()


def test_a_failure_reports_what_each_process_was_doing() -> None:
    """A job is repeated by a process that was paused while another held the lock."""

    async def test(cluster: Cluster) -> None:
        for at, host, what in [
            *((float(at), "n1", f"prints job {at}") for at in range(1, 20)),
            *((20.0, "n1", "is paused"), (21.0, "n2", "prints job 20")),
            *((float(at), "n2", f"prints job {at}") for at in range(22, 50)),
            *((50.0, "n1", "resumes"), (50.0, "n1", "prints job 20")),
            *((float(at), "n2", f"prints job {at}") for at in range(51, 90)),
        ]:
            record(cluster, at, host, what)
        cluster.check_once(r"job (\d+)")

    with pytest.raises(Failed) as failed:
        play(test, 1, NAMES)
    _, told = format_failure(failed.value.cluster).split("What happened:\n")
    lines = [line.split(" s  ")[-1].strip() for line in told.splitlines()]
    assert lines == [
        *("...", "n1 prints job 18", "n1 prints job 19", "n1 is paused", "n2 prints job 20"),
        *("n2 prints job 22", "n2 prints job 23", "..."),
        *("n2 prints job 48", "n2 prints job 49", "n1 resumes", "n1 prints job 20"),
        *("n2 prints job 51", "n2 prints job 52"),
    ]


@pytest.mark.slow
def test_a_failed_plain_assert_reports_the_values_it_names() -> None:
    """The order is lost early; the programs keep logging errors until the end."""

    async def program() -> None:
        for number in range(60):
            print("takes" if number == 20 else "sees", f"order-{number}")
            await asyncio.sleep(0.5)
            print("no order" if number != 40 else "1 order", file=sys.stderr)
            await asyncio.sleep(0.5)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=1)
        taken = cluster.found(r"takes (\S+)")
        count = len(taken)
        assert count == 0, taken[0]  # pytest adds that 1 is not 0

    with pytest.raises(Failed) as failed:
        play(test, 1, ("n1",), planned=[])
    _, told = format_failure(failed.value.cluster).split("What happened:\n")
    assert [line.split(" s  ")[-1].strip() for line in told.splitlines()] == [
        *("...", "n1 prints sees order-19", "n1 reports no order"),
        *("n1 prints takes order-20", "n1 reports no order", "n1 prints sees order-21"),
    ]


@pytest.mark.slow
def test_a_program_that_fails_is_shown_at_its_end() -> None:
    async def program() -> None:
        for number in range(20):
            print(number)
            await asyncio.sleep(1.0)
        raise ValueError("no more than 4\nfor now")

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=1)

    with pytest.raises(Failed) as failed:
        play(test, 1, ("n1",), planned=[])
    assert format_failure(failed.value.cluster).endswith("n1 ends with ValueError: no more than 4")


@pytest.mark.slow
def test_shrinking_the_faults_of_a_long_test_is_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    runs: list[int] = []

    async def program() -> None:
        """Do nothing."""

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=5)
        runs.append(len(cluster.faults))
        assert len(cluster.faults) < 5  # so five have to stay

    def tried(seconds: float) -> int:
        monkeypatch.setattr(running, "SHRINK_TIME", seconds)
        runs.clear()
        with pytest.raises(AssertionError):
            faults(seeds=[1])(test)()
        return len(runs)

    assert tried(0.0) < 4 < tried(60.0)


@pytest.mark.slow
def test_each_run_of_a_test_has_different_faults() -> None:
    async def program() -> None:
        """Do nothing."""

    async def test(cluster: Cluster) -> None:
        for _ in range(2):
            await cluster.run(program, virtual_minutes=2)

    cluster = play(test, 1, NAMES)
    happened = [at for at, host, _ in cluster.story if host == "fault:"]
    assert [fault.at for fault in cluster.faults] == pytest.approx(happened)
    assert happened[0] < 90.0 < 120.0 < happened[-1]

    number = len(happened) - 1
    assert play(test, 1, NAMES, [number]).faults == cluster.faults[number:]


@pytest.mark.slow
def test_a_seed_is_the_same_run_each_time() -> None:
    async def show(name: str) -> None:
        while True:
            await asyncio.sleep(random.random())
            print(name, time.time(), time.monotonic(), uuid.uuid4())

    async def test(cluster: Cluster) -> None:
        await cluster.run(show, virtual_minutes=1)

    one, same, other = (play(test, seed, NAMES).story for seed in (1, 1, 2))
    assert one == same != other


STORY = """
import hashlib
from examples.runtime import cron
from shoal.testing.runner.decorator import play

async def test(cluster):
    await cluster.run(cron.main, virtual_minutes=0.8)

print(hashlib.sha256(repr(play(test, 1, ("n1", "n2", "n3")).story).encode()).hexdigest())
"""


@pytest.mark.slow
def test_a_seed_is_the_same_run_in_each_process() -> None:
    stories = {
        subprocess.run(
            [sys.executable, "-c", STORY],
            env=os.environ | {"PYTHONHASHSEED": hashes},
            check=True,
            stdout=subprocess.PIPE,
        ).stdout
        for hashes in ("1", "2")
    }
    assert len(stories) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "is_started_again"), [(shoal.Refused("no"), True), (ValueError("no"), False)]
)
def test_a_task_group_ends_a_program_as_its_tasks_do(
    error: Exception, is_started_again: bool
) -> None:
    async def fail() -> None:
        print("fails")
        raise error

    async def program() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.025)
        assert len(cluster.printed) > len(cluster.hosts)
        assert "ends with Refused: no" in {what for *_, what in cluster.story}

    if is_started_again:
        play(test, 1, NAMES)
    else:
        with pytest.raises(Failed) as failed:
            play(test, 1, NAMES)
        assert isinstance(failed.value.__cause__, ExceptionGroup)


@pytest.mark.slow
def test_one_program_comes_after_another() -> None:
    async def fill(name: str) -> None:
        print(name, "fills")

    async def serve(name: str, how: str = "serves") -> None:
        print(name, how)
        await asyncio.Event().wait()

    async def test(cluster: Cluster) -> None:
        for program in (fill, serve, partial(serve, how="serves on"), fill):
            await cluster.run(program, virtual_minutes=0.1)
        assert cluster.found("^n1 .*") == ["n1 fills", "n1 serves", "n1 fills"]

    play(test, 1, NAMES)


@pytest.mark.slow
@pytest.mark.parametrize("runs", [1, 2])
def test_a_program_that_fails_later_fails_the_test(runs: int) -> None:
    async def program() -> None:
        print("not late")
        for number in range(8):
            await asyncio.sleep(1.0)
            print(number)
        raise ValueError("too late")

    async def test(cluster: Cluster) -> None:
        for _ in range(runs):
            await cluster.run(program, virtual_minutes=0.1)
        await asyncio.sleep(6.0)

    with pytest.raises(Failed) as failed:
        play(test, 1, NAMES)
    assert str(failed.value.__cause__) == "too late"
    assert "ends with ValueError: too late" in format_failure(failed.value.cluster)


@pytest.mark.slow
def test_an_error_at_the_end_does_not_keep_the_simulation() -> None:
    async def program() -> None:
        try:
            await asyncio.Event().wait()
        finally:  # when all programs are ended
            asyncio.get_running_loop().call_soon(int, "no number")
            until = time.monotonic() + 1.0
            while time.monotonic() < until:
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(1.0)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)

    play(test, 1, NAMES)


@pytest.mark.slow
def test_paused_programs_are_stopped_too() -> None:
    ended = []

    async def test(cluster: Cluster) -> None:
        async def program(name: str) -> None:
            try:
                cluster._world.hosts[name].pause()
                await asyncio.sleep(0)
            finally:
                ended.append(name)

        await cluster.run(program, virtual_minutes=0.1)

    play(test, 1, NAMES)
    assert sorted(ended) == list(NAMES)


@pytest.mark.slow
def test_nothing_fails_in_the_last_half_minute() -> None:
    async def program(name: str, address: str, *others: str) -> None:
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            await asyncio.sleep(70.0 - time.monotonic())
            await node.put(name, b"")  # the first call since all the faults that wait for one

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=1.5)
        assert "to get a result" in " ".join(map(str, cluster.faults))
        assert not [what for at, _, what in cluster.story if at > 60.0 and "is hit" in what]

    play(test, 1, NAMES)


@pytest.mark.slow
def test_copies_that_differ_are_found() -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(count, virtual_minutes=0.2)
        await cluster.check_copies()
        replica = cluster._world.network.machines["n1"].store.replica
        replica.sessions = type(replica.sessions)()  # one server has forgotten them
        await cluster.check_copies(timeout=1.0)

    with pytest.raises(Failed) as failed:
        play(test, 1, NAMES)
    assert "replicas differ" in str(failed.value.__cause__)
