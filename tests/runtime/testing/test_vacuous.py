"""A test cannot pass without having tested anything."""

import asyncio
import logging
import subprocess
import sys
import threading
import time
from contextlib import nullcontext
from itertools import count
from pathlib import Path

import pytest

from shoal.testing import NoFaultsWarning, faults, sometimes
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import failure, simulate, story, write_module

pytestmark = pytest.mark.slow


async def idle():
    await asyncio.Event().wait()


@pytest.mark.parametrize("seconds", [0.0, 4.0])
def test_a_crash_loop_fails_the_test(seconds):
    def program():
        time.sleep(seconds)
        Path("missing.toml").read_text()

    error = failure(program, Fault(10, "process", "n1", 1))
    assert "crash loop" in str(error)
    assert isinstance(error.__cause__, FileNotFoundError)


def test_a_program_that_starts_after_some_attempts_is_not_in_a_crash_loop():
    async def program():
        if time.monotonic() < 5.0:
            raise ConnectionRefusedError
        await idle()

    assert story(simulate(program)).count("n1 starts") == 6


async def audit():
    await asyncio.sleep(1.0)
    raise ValueError("the sums are wrong")


@pytest.mark.parametrize("ending", ["runs on", "returns", "is killed"])
def test_an_error_of_a_task_that_nothing_awaits_fails_the_test(ending):
    async def program():
        if time.monotonic() < 1.0:
            program.task = asyncio.create_task(audit())
        await asyncio.sleep(2.0 if ending == "returns" else 100.0)

    planned = [Fault(10, "process", "n1", 1)] if ending == "is killed" else []
    assert str(failure(program, *planned)) == "the sums are wrong"


def test_an_error_of_a_task_that_is_awaited_later_is_the_programs_own():
    async def program():
        task = asyncio.create_task(audit())
        await asyncio.sleep(20.0)
        with pytest.raises(ValueError, match="sums"):
            await task

    simulate(program)


@pytest.mark.parametrize("seconds", [1.001, 1.5, 1.999])
def test_a_task_error_in_the_last_second_fails_the_test(seconds):
    async def program():
        program.task = asyncio.create_task(audit())
        await idle()

    assert str(failure(program, seconds=seconds)) == "the sums are wrong"


def test_a_task_error_in_the_last_event_loop_iteration_fails_the_test():
    async def fail():
        raise ValueError("the sums are wrong")

    async def start_task(_):
        start_task.task = asyncio.create_task(fail())
        await asyncio.sleep(0)

    assert str(failure(idle, seconds=1, then=start_task)) == "the sums are wrong"


def test_a_task_error_in_the_last_second_may_be_retrieved_after_the_test_has_returned():
    async def program():
        while True:
            task = asyncio.create_task(audit())
            await asyncio.sleep(3.0)
            await asyncio.gather(task, return_exceptions=True)

    assert simulate(program, seconds=1.5).now < 3.5


def test_a_task_error_in_the_last_second_of_a_replaced_program_fails_the_test():
    async def program():
        program.task = asyncio.create_task(audit())
        await idle()

    error = failure(program, seconds=1.5, then=lambda each: each.run(idle, virtual_minutes=0.1))
    assert str(error) == "the sums are wrong"


@pytest.mark.parametrize("is_awaited", [False, True])
def test_cancelling_a_client_does_not_hide_its_error_in_the_last_second(is_awaited):
    async def test(cluster):
        task = asyncio.create_task(audit())
        await cluster.run(idle, virtual_minutes=1.5 / 60)
        task.cancel()
        if is_awaited:
            await asyncio.gather(task, return_exceptions=True)

    with nullcontext() if is_awaited else pytest.raises(ValueError, match="sums"):
        faults(seeds=1)(test)()


def test_a_network_error_of_a_task_is_only_recorded():
    async def program():
        program.task = asyncio.create_task(asyncio.open_connection("n1", 9))
        await idle()

    assert "which raises ConnectionRefusedError" in story(simulate(program))[-1]


def test_a_network_error_of_the_tests_own_client_fails_the_test():
    async def start_client(_):
        start_client.task = asyncio.create_task(asyncio.open_connection("n1", 9))
        await asyncio.sleep(2.0)

    assert isinstance(failure(idle, then=start_client), ConnectionRefusedError)


def test_an_error_of_a_thread_or_of_a_connection_handler_fails_the_test():
    async def serve():
        await asyncio.start_server(lambda *_: audit(), port=80)
        _connection = await asyncio.open_connection("n1", 80)
        await idle()

    assert isinstance(failure(serve), ValueError)
    assert isinstance(failure(lambda: threading.Thread(target=int, args="x").start()), ValueError)


@pytest.mark.parametrize("is_blocking", [False, True])
def test_tasks_are_cancelled_when_main_returns(is_blocking):
    async def work():
        try:
            await asyncio.sleep(5.0)
            print("works")
        finally:
            print("cancelled")

    async def main():
        main.task = asyncio.create_task(work())
        asyncio.get_running_loop().call_later(5.0, print, "timer")
        await asyncio.sleep(1.0)

    assert simulate((lambda: asyncio.run(main())) if is_blocking else main).printed == ["cancelled"]


def test_a_run_without_any_fault_warns():
    async def test(cluster):
        await cluster.run(idle, virtual_minutes=0.5)

    with pytest.warns(NoFaultsWarning, match="virtual_minutes=1"):
        faults(seeds=2)(test)()


@pytest.mark.parametrize("check", ["check_kept", "check_copies", "check_progress"])
def test_a_check_that_is_not_awaited_fails_the_test(check):
    def forget(cluster):
        getattr(cluster, check)(*() if check == "check_copies" else ("x",))

    assert f"`cluster.{check}(...)` was never awaited" in str(failure(idle, then=forget))


def test_a_check_of_linearizability_needs_operations():
    error = failure(idle, then=lambda cluster: cluster.check_linearizable())
    assert "no operation was recorded" in str(error)


OPTIMISED = """
import shoal.testing

async def test(cluster):
    await cluster.run(lambda: print("does job 1"), virtual_minutes=0.1)
    cluster.check_once("job (.)")

shoal.testing.faults(seeds=1)(test)()
"""


@pytest.mark.slow
def test_checks_also_fail_under_python_o(tmp_path):
    done = subprocess.run(
        [sys.executable, "-O", "-c", OPTIMISED], capture_output=True, text=True, check=False
    )
    assert "AssertionError: these values were printed more than once: 1" in done.stderr


def test_an_installed_program_has_separate_globals(tmp_path, monkeypatch):
    site = tmp_path / "site-packages"
    write_module(monkeypatch, site, "office_state", "numbers = iter(range(9))")
    source = "import office_state\nasync def main(): print(next(office_state.numbers))"
    office = write_module(monkeypatch, site, "office", source)
    (site / "office-1.dist-info").mkdir()
    (site / "office-1.dist-info" / "RECORD").write_text("office.py,,\noffice_state.py,,\n")

    assert simulate(office.main, hosts=3).printed == ["0", "0", "0"]


def test_a_check_explains_that_log_lines_went_to_standard_error():
    def program():
        logging.basicConfig(level=logging.INFO)
        logging.getLogger("shop").info("does job 1")

    def check(cluster):
        cluster.check_once(r"does job (\d)")

    assert "merge_stderr=True" in str(failure(program, then=check))
    simulate(program, then=check, merge_stderr=True)


@pytest.mark.parametrize(
    ("recovery", "every_host", "passes"),
    [(3, True, True), (8, True, False), (8, False, True)],
)
def test_progress_is_measured_from_the_end_of_the_last_fault(recovery, every_host, passes):
    async def program():
        await asyncio.sleep(recovery if time.monotonic() else 0)
        while True:
            print("works")
            await asyncio.sleep(1.0)

    def check(cluster):
        return cluster.check_progress("works", timeout=5.0, every_host=every_host)

    run = simulate if passes else failure
    outcome = run(program, Fault(10, "process", "n1", 4), hosts=2, then=check)
    assert passes or "from n1 matches 'works' within 5 s after the last fault" in str(outcome)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [2, 10])  # ten seeds are shared with a fork
def test_sometimes_needs_one_seed_in_which_the_condition_holds(seeds, capsys):
    runs = count()

    async def test(cluster):
        await cluster.run(idle, virtual_minutes=1)
        sometimes(next(runs) == 1, "the second run")
        sometimes(cluster.printed, "output")

    with pytest.raises(AssertionError, match=f"never true in {seeds} seeds: 'output';"):
        faults(seeds=seeds)(test)()
    assert f"shoal.testing: {seeds} seeds, {seeds}.0 virtual minutes" in capsys.readouterr().out


def test_the_summary_counts_only_faults_that_took_effect(capsys, tmp_path):
    async def test(cluster):
        await cluster.run(lambda: (tmp_path / "shared").write_text(""), virtual_minutes=10)
        assert {"late pause", "cut"} <= {fault.kind for fault in cluster.faults}
        assert "all" not in {fault.kind for fault in cluster.faults}

    faults(seeds=1, without=["all"])(test)()
    line = capsys.readouterr().out
    assert " cut" in line
    assert "late pause" not in line  # the program never gets a result
    assert f"power cuts did not affect {tmp_path / 'shared'}" in line


def test_misuse_is_reported():
    with pytest.raises(ValueError, match="unknown kind of fault 'disc'"):
        faults(without=["disc"])
    with pytest.raises(TypeError, match="then the condition's name"):
        sometimes("name", True)
