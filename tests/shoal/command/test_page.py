"""The page of commands is complete, and its examples run without the runtime."""

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from raft.statemachine import check_backup
from shoal.command import quota
from shoal.command.kv import parser as kv
from shoal.command.queue import parser as queue
from shoal.command.token import parser as token
from tests.manual import ROOT, blocks, page
from tests.support.ports import free_place
from tests.support.source import FIVE

PAGE = "reference/commands.md"


@pytest.mark.parametrize(
    ("commands", "first", "end"),
    [
        (kv.COMMANDS, "Keys", "Queues"),
        (queue.COMMANDS, "Queues", "Status"),
        (token.COMMANDS, "Tokens", "Quotas"),
        (quota.COMMANDS, "Quotas", "Exit codes"),
    ],
)
def test_every_command_is_described(commands, first, end):
    text = page(PAGE).partition(f"\n## {first}\n")[2].partition(f"\n## {end}\n")[0]

    assert set(commands) <= set(re.findall(r"`(?:kv |queue )?(\w+)`", text))


@pytest.mark.interop
@pytest.mark.real_time
def test_the_examples_run_without_the_runtime(tmp_path):
    shutil.copytree(ROOT / "shoal", tmp_path / "shoal", ignore=shutil.ignore_patterns("runtime"))
    for package in FIVE:
        (tmp_path / package).symlink_to(ROOT / package)
    port = free_place().rpartition(":")[2]
    script = "".join(blocks(PAGE, "bash")).replace("--dev", f"--dev {port}").replace("7103", port)
    functions = f'python() {{ "{sys.executable}" "$@"; }}; shoal() {{ python -m shoal "$@"; }}\n'

    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(
            ["bash", "-ec", functions + script],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(tmp_path)},
            stdout=log,
            stderr=log,
            start_new_session=True,
        ) as shell,
    ):
        try:
            code = shell.wait(240)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)

    output = (tmp_path / "log").read_text()
    assert code == 0, output
    for expected in "blue", "imported 1 key", "running with token", "revoked 'report' from":
        assert expected in output
    (shown,) = blocks(PAGE, "text")
    assert shown.splitlines()[0].split() in [line.split() for line in output.splitlines()]
    check_backup((tmp_path / "shoal.backup").read_bytes())
