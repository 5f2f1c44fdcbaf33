"""`examples/README.md` is true: its programs and commands run, and its lists are whole."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.command.main import COMMANDS
from tests.shoal.ports import free_place
from tests.shoal.test_store_command import ENVIRONMENT, Process

EXAMPLES = Path(__file__).parents[2] / "examples"

README = (EXAMPLES / "README.md").read_text()


def blocks(language: str) -> list[str]:
    """Return the fenced blocks of one language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", README, re.MULTILINE | re.DOTALL)


def section(title: str) -> str:
    """Return the text under one heading."""
    _, heading, rest = README.partition(f"\n## {title}\n")
    assert heading, f"there is no section {title}"
    return rest.partition("\n## ")[0]


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """Put `shoal` on the path, as an installation does."""
    program = tmp_path / "bin" / "shoal"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m shoal "$@"\n')
    program.chmod(0o755)
    return ENVIRONMENT | {"PATH": f"{program.parent}:{os.environ['PATH']}"}


# --- what runs -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("program", "shown"),
    [*zip(blocks("python"), blocks("text"), strict=True)],
    ids=["member", "node"],
)
def test_a_program_prints_what_stands_below_it(program: str, shown: str, tmp_path: Path) -> None:
    for written in ("127.0.0.1:7946", "127.0.0.1:7947"):
        program = program.replace(written, free_place())
    program = program.replace('directory="data"', 'directory="data", bind="127.0.0.1:0"')

    ended = subprocess.run(
        [sys.executable, "-c", program],
        cwd=tmp_path,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )

    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout == shown


@pytest.mark.slow
def test_the_commands_for_one_server_work_in_a_row(
    environment: dict[str, str], tmp_path: Path
) -> None:
    (commands,) = blocks("bash")
    place = free_place()

    ended = subprocess.run(
        ["bash", "-e"],
        input=commands.replace("--directory data", f"--directory data --bind {place} 2>&1 >log"),
        cwd=tmp_path,
        env=environment | {"SHOAL_AT": place},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )

    said = [line for line in ended.stderr.splitlines() if not line.startswith("waiting for ")]
    assert (ended.returncode, said) == (0, [])  # on a busy machine the server takes its time
    revision, value, *table = ended.stdout.splitlines()
    assert re.fullmatch(r"revision \d+", revision)
    assert re.fullmatch(r"helloonly one of us runs, as number \d+", value)
    assert table[0].split() == ["name", "address", "state", "store", "tags"]


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[list[Process]]:
    """Start what stands there for three machines, on this one."""
    lines = re.findall(r"^\$ shoal (serve .*)$", README, re.MULTILINE)
    places = {f"10.0.0.{number}": free_place() for number in range(1, 4)}
    started = []
    for number, line in enumerate(lines):
        for written, place in places.items():
            line = line.replace(written, place)  # noqa: PLW2901
        words = line.replace("data", str(tmp_path / str(number))).split()
        started.append(Process(*words, "--name", f"n{number}", "--profile", "local"))
    yield started
    for server in started:
        assert server.end()[0] == 0


@pytest.mark.slow
def test_the_commands_for_three_servers_make_one_store(servers: list[Process]) -> None:
    assert len(servers) == 3
    for server in servers:
        server.wait_for("the store is ready, and n[012] leads")


# --- what is listed --------------------------------------------------------------------------


def test_every_program_and_every_command_has_its_line() -> None:
    programs = re.findall(r"^\| `(\w+\.py)` \|", README, re.MULTILINE)
    rows = re.findall(r"^\| (.*?) \|", section("The command"), re.MULTILINE)

    assert sorted(programs) == sorted(
        path.name for path in EXAMPLES.glob("*.py") if not path.name.startswith(("__", "test_"))
    )
    assert sorted(re.findall(r"`(\w+)`", " ".join(rows))) == sorted(COMMANDS)


def test_every_file_that_is_named_is_there() -> None:
    named = set(re.findall(r"`((?:shoal|tests)/[\w/]+\.py)`", README))

    assert named
    roots = (EXAMPLES, EXAMPLES.parent)
    assert [name for name in named if not any((root / name).is_file() for root in roots)] == []
