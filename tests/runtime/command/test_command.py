"""The `shoal` command: its output and its exit codes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from memberlist import Config
from memberlist.wire.streams import StreamLimits
from shoal.base.process.exit_codes import run_and_report
from shoal.command.main import COMMANDS, main
from shoal.errors import CannotStart
from shoal.runtime.member import list_remote as asking

pytestmark = pytest.mark.real_time

ROOT = Path(__file__).parents[3]
SHOAL = [sys.executable, "-m", "shoal"]
ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT)}

Captured = pytest.CaptureFixture[str]


# --- what there is ---------------------------------------------------------------------------


@pytest.mark.parametrize("words", [["--help"], ["-h"], ["help"]])
def test_help_names_every_command(words: list[str], capsys: Captured) -> None:
    assert main(words) == 0

    shown = capsys.readouterr().out
    assert [name for name in COMMANDS if f"\n  {name} " not in shown] == []
    assert max(map(len, shown.splitlines())) <= 80


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help(name: str, capsys: Captured) -> None:
    for words in ([name, "--help"], ["help", name], ["help", name, "--help"]):
        assert main(words) == 0
        assert capsys.readouterr().out.lower().startswith(f"usage: shoal {name} ")


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        ([], "shoal: a command is required (see shoal --help)\n"),
        (
            ["clutser"],
            "shoal: unknown command 'clutser'; did you mean 'cluster'? (see shoal --help)\n",
        ),
        (
            ["members", "--at", "host:x"],
            "shoal members: argument --at: the port 'x' in the address",
        ),
        (["kv", "gt"], "shoal kv: unknown command 'gt'; did you mean 'get'? (see shoal kv --help)"),
        (["cluster", "--members"], "shoal cluster: argument --members: expected one argument"),
    ],
)
def test_a_usage_error_prints_one_line_and_exits_with_2(
    words: list[str], complaint: str, capsys: Captured
) -> None:
    assert main(words) == 2

    shown = capsys.readouterr()
    assert shown.out == ""
    assert shown.err.startswith(complaint)
    assert shown.err.count("\n") == 1


def test_help_imports_no_state_machine() -> None:
    """So it is there at once, and a command may need what others do without."""
    question = "import shoal.command.main as m, sys; m.main(['--help']); print(*sys.modules)"
    asked = subprocess.run(
        [sys.executable, "-c", question],
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        check=True,
    )

    loaded = set(asked.stdout.splitlines()[-1].split())
    assert loaded & {"memberlist", "raft", "attrs", "cryptography", "asyncio"} == set()


def test_commands_accept_the_same_member_options_as_the_library() -> None:
    """It has their limits in numbers, as loading their configuration takes too long."""
    config = Config.lan()

    assert (
        StreamLimits(
            frame_size=config.frame_size_max,
            decompressed_size=config.stream_decompressed_max,
            nodes=config.push_pull_nodes_max,
            user_state_size=config.user_state_size_max,
            user_message_size=config.user_message_size_max,
        )
        == asking.LIMITS
    )


# --- how it ends -----------------------------------------------------------------------------


@pytest.mark.slow
def test_a_closed_pipe_ends_the_command_silently() -> None:
    line = [*SHOAL, "coordinates", "--nodes", "10", "--rounds", "200"]
    process = subprocess.Popen(
        line, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    assert process.stderr is not None

    process.stdout.readline()
    process.stdout.close()

    assert process.wait(timeout=300) == 128 + signal.SIGPIPE
    assert process.stderr.read() == ""
    process.stderr.close()


@pytest.mark.slow
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_streams_do_no_harm(closed: str) -> None:
    line = f"exec {sys.executable} -m shoal members --help {closed}"
    ended = subprocess.run(["sh", "-c", line], env=ENVIRONMENT, capture_output=True, check=False)

    assert (ended.returncode, ended.stderr) == (0, b"")


@pytest.mark.slow
def test_an_interrupt_ends_the_command_silently() -> None:
    line = [*SHOAL, "coordinates", "--rounds", "1000000"]
    process = subprocess.Popen(
        line, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    process.stdout.readline()

    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=300)

    assert process.returncode == 128 + signal.SIGINT
    assert errors == ""


def test_cluster_and_system_errors_print_one_line(capsys: Captured) -> None:
    def refuse() -> int:
        raise CannotStart("can't listen on 10.0.0.1:7946\x1b[2J")

    assert run_and_report(refuse, "shoal serve") == 1
    assert capsys.readouterr().err == "shoal serve: can't listen on 10.0.0.1:7946\\x1b[2J\n"


@pytest.mark.slow
def test_consul_command_names_the_missing_extra() -> None:
    without = "import sys; sys.modules['re2'] = None; from shoal.command.main import main; "
    line = [sys.executable, "-c", f"{without}sys.exit(main(['consul', 'agent', '-dev']))"]
    ended = subprocess.run(
        line, env=ENVIRONMENT, capture_output=True, text=True, timeout=300, check=False
    )

    assert (ended.returncode, ended.stdout) == (1, "")
    assert ended.stderr == (
        "shoal consul: the module re2 is missing: install Shoal with the extra 'consul' "
        "(in a checkout: pip install '.[consul]')\n"
    )


# --- what it writes --------------------------------------------------------------------------


@pytest.mark.slow
def test_no_command_writes_a_file_unasked(tmp_path: Path) -> None:
    for words in (["coordinates", "--nodes", "5", "--rounds", "3"], ["cluster", "--duration", "1"]):
        subprocess.run(
            [*SHOAL, *words], cwd=tmp_path, env=ENVIRONMENT, capture_output=True, check=True
        )

    assert list(tmp_path.iterdir()) == []
