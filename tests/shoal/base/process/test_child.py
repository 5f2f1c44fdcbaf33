"""A child command that runs for as long as its lock is held."""

from __future__ import annotations

import asyncio
import os
import pty
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from shoal.base.process import child_process as child
from shoal.base.process import watchdog
from shoal.base.process.child_process import supervise
from tests.support.children import is_alive, written
from tests.support.waiting import until as eventually

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SHELL = ["sh", "-c"]


def test_child_processes_of_a_command_end_with_it(tmp_path: Path) -> None:
    note = tmp_path / "pid"
    code = asyncio.run(supervise([*SHELL, f"sleep 60 & echo $! > {note}; exit 3"], os.environ))
    assert code == 3
    assert not is_alive(int(note.read_text()))


def test_cancellation_kills_even_processes_that_ignore_signals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(child, "GRACE", 0.2)
    note = tmp_path / "pid"

    async def story() -> int:
        line = [*SHELL, f"sh -c 'trap \"\" TERM; echo $$ > {note}; sleep 60; sleep 60'; true"]
        task = asyncio.create_task(supervise(line, os.environ))
        pid = int(await asyncio.to_thread(written, note))
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        return pid

    assert not is_alive(asyncio.run(story()))


def test_signals_are_forwarded_to_the_command(tmp_path: Path) -> None:
    note = tmp_path / "ready"

    async def story() -> int:
        script = f"trap 'echo again > {note}2' USR1; trap 'exit 7' TERM; echo yes > {note}"
        line = [*SHELL, f"{script}; while :; do sleep 0.05; done"]
        task = asyncio.create_task(supervise(line, os.environ))
        await asyncio.to_thread(written, note)
        os.kill(os.getpid(), signal.SIGUSR1)
        await asyncio.to_thread(written, tmp_path / "ready2")
        os.kill(os.getpid(), signal.SIGTERM)
        return await task

    assert asyncio.run(story()) == 7


def test_a_signal_during_the_start_reaches_the_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    note, create = tmp_path / "ready", asyncio.create_subprocess_exec

    async def create_slowly(*line, **options):
        process = await create(*line, **options)
        await asyncio.to_thread(written, note)
        os.kill(os.getpid(), signal.SIGWINCH)  # Unlike the others, it cannot end the test.
        await asyncio.sleep(0.05)
        return process

    monkeypatch.setattr(asyncio, "create_subprocess_exec", create_slowly)
    script = f"trap 'exit 7' WINCH; echo yes > {note}; for _ in $(seq 100); do sleep 0.05; done"

    assert asyncio.run(supervise([*SHELL, script], os.environ)) == 7


def test_a_non_executable_file_gives_the_shells_exit_code(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    picture = tmp_path / "picture"
    picture.write_bytes(b"\0")
    picture.chmod(0o755)

    assert asyncio.run(supervise([str(picture)], os.environ)) == 126
    assert capsys.readouterr().err == f"{str(picture)!r} can't be run: Exec format error\n"


@pytest.mark.parametrize(("word", "code"), [("no-such-command", 127), ("/", 126)])
def test_a_command_that_cannot_run_has_the_code_that_shells_have(word: str, code: int) -> None:
    assert asyncio.run(supervise([word], os.environ)) == code


def test_a_command_reads_from_the_parents_terminal() -> None:
    script = (
        "import asyncio, os; from shoal.base.process.child_process import supervise;"
        "line = ['sh', '-c', 'read word; echo got $word; exit 5'];"
        "code = asyncio.run(supervise(line, os.environ));"
        "print('code', code, input())"
    )
    pid, terminal = pty.fork()
    if not pid:
        os.execv(sys.executable, [sys.executable, "-c", script])
    os.write(terminal, b"plaice\nours again\n")
    shown, until = b"", time.monotonic() + 60
    while b"code 5 ours again" not in shown:
        assert time.monotonic() < until, shown
        shown += os.read(terminal, 1000)
    assert b"got plaice" in shown
    os.waitpid(pid, 0)


@pytest.mark.parametrize("rest", ["wait", "exit"], ids=["running", "only its child is left"])
def test_a_cancelled_command_is_killed_within_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rest: str
) -> None:
    monkeypatch.setattr(child, "GRACE", 30)
    note = tmp_path / "pids"

    async def story() -> None:
        line = [*SHELL, f'trap "" TERM; sleep 60 & echo $$ $! > {note}; {rest}']
        task = asyncio.create_task(supervise(line, os.environ, 0.1))
        leader, worker = map(int, (await asyncio.to_thread(written, note)).split())
        if rest == "exit":
            await eventually(lambda: not is_alive(leader))
            await asyncio.sleep(0.1)
        assert is_alive(worker)
        task.cancel()
        await asyncio.wait([task], timeout=10)
        assert task.cancelled()
        assert not is_alive(worker)

    asyncio.run(story())


WRAPPER = """
import asyncio, os, sys
from shoal.base.process.child_process import supervise
asyncio.run(supervise(["sh", "-c", sys.argv[1]], os.environ, float(sys.argv[2])))
"""


@pytest.mark.parametrize(("trap", "grace"), [("echo stopped; exit", "5"), ("", "0.2")])
def test_a_command_ends_if_its_wrappers_group_is_killed(trap, grace):
    script = f"trap '{trap}' TERM; sleep 20 & sleep 0.5; echo ready; wait; echo survived"
    line = [sys.executable, "-c", WRAPPER, script, grace]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True, process_group=0) as wrapper:
        assert wrapper.stdout.readline() == "ready\n"
        os.killpg(wrapper.pid, signal.SIGKILL)
        assert wrapper.stdout.read() == ("stopped\n" if trap else "")


@pytest.mark.parametrize("shell", ["/bin/bash", "/missing/sh"])
def test_a_command_does_not_depend_on_the_watchdogs_shell(shell, monkeypatch):
    start = subprocess.Popen.__init__

    def replace(self, line, **options):
        start(self, line, **options | ({"executable": shell} if line[0] == "/bin/sh" else {}))

    monkeypatch.setenv("TMOUT", "1")
    monkeypatch.setattr(subprocess.Popen, "__init__", replace)
    assert asyncio.run(supervise(["sleep", "1.5"], os.environ)) == 0


def test_the_watchdog_exits_with_the_group():
    line = ["/bin/sh", "-c", watchdog._WATCHDOG, "sh", "600"]
    with (
        subprocess.Popen(["sleep", "20"], process_group=0) as command,
        subprocess.Popen(line, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL) as shell,
    ):
        shell.stdin.write(b"%d\n" % command.pid)
        shell.stdin.close()
        assert command.wait() == -signal.SIGTERM
        shell.wait(10)
