"""The manual's programs and commands run as written, and its lists are complete."""

from __future__ import annotations

import os
import re
import sys
from contextlib import ExitStack

import pytest

import shoal
from shoal.command.main import COMMANDS
from tests.manual import ROOT, blocks, page
from tests.runtime.portable.helpers import FreeAddresses, run, shoal_commands
from tests.support.ports import free_place
from tests.support.processes import stop
from tests.support.serve import ENVIRONMENT, Process
from tests.support.source import example_programs

pytestmark = pytest.mark.real_time


def start_servers(stack, lines, directory):
    servers = {}
    for number, line in enumerate(lines, 1):
        words = line.split()
        words[words.index("--directory") + 1] = str(directory / str(number))
        servers[f"n{number}"] = server = Process(*words, "--name", f"n{number}")
        stack.callback(stop, server)
    assert len(servers) == 3
    for server in servers.values():
        server.wait_for("the store is ready")
    return servers


# --- examples


@pytest.mark.slow
def test_the_commands_for_one_server_work_in_order(tmp_path):
    program = tmp_path / "bin" / "shoal"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m shoal "$@"\n')
    program.chmod(0o755)
    (commands,) = blocks("runtime/cli.md", "bash")
    address = free_place()

    done = run(
        ["bash", "-e"],
        tmp_path,
        stdin=commands.replace("--directory data", f"--directory data --bind {address} 2>&1 >log"),
        env=ENVIRONMENT | {"PATH": f"{program.parent}:{os.environ['PATH']}", "SHOAL_AT": address},
    )

    errors = [line for line in done.stderr.splitlines() if not line.startswith("waiting for ")]
    assert (done.returncode, errors) == (0, [])  # on a busy host the server starts slowly
    revision, value, *table = done.stdout.splitlines()
    assert re.fullmatch(r"revision \d+", revision)
    assert re.fullmatch(r"helloonly one of us runs, as number \d+", value)
    assert table[0].split() == ["name", "address", "state", "store", "tags"]


@pytest.mark.slow
def test_the_deployment_commands_form_a_cluster(tmp_path):
    lines = map(FreeAddresses(), shoal_commands("runtime/deploy.md"))
    with ExitStack() as stack:
        servers = start_servers(stack, lines, tmp_path)

        assert [server.end()[0] for server in servers.values()] == [0, 0, 0]


# --- lists


def test_every_example_program_is_listed():
    listed = re.findall(r"\]\(([\w/]+\.py)\)", page("../examples/README.md"))

    assert set(example_programs()) <= {ROOT / "examples" / name for name in listed}


def test_every_command_is_listed():
    section = page("runtime/cli.md").partition("## Commands")[2].partition("\n## ")[0]
    first_column = " ".join(re.findall(r"^\| (.*?) \|", section, re.MULTILINE))

    assert sorted(re.findall(r"`([\w-]+)`", first_column)) == sorted(COMMANDS)


def test_every_exception_is_in_the_tree_and_in_a_table():
    text = page("reference/errors.md")
    errors = {
        name
        for name in shoal.__all__
        if isinstance(value := getattr(shoal, name), type) and issubclass(value, shoal.ShoalError)
    } - {"ShoalError"}

    assert errors <= set(re.findall(r"── (\w+)", text))
    assert errors <= set(re.findall(r"^\| `(\w+)` \|", text, re.MULTILINE))


def test_every_file_that_is_named_exists():
    text = "".join(path.read_text(encoding="utf-8") for path in ROOT.glob("docs/**/*.md"))
    named = set(re.findall(r"`((?:docs|shoal|tests)/[\w/]+(?:\.py|/))`", text))

    assert named
    assert [name for name in named if not (ROOT / name).exists()] == []


@pytest.mark.parametrize(
    "path", ["operations/monitoring.md", "operations/security.md", "runtime/monitoring.md"]
)
def test_every_quoted_log_message_is_in_the_source(path):
    tables = "".join(re.findall(r"(?m)^\| Message contains .*\n((?:\|.*\n)+)", page(path)))
    first_column = " ".join(re.findall(r"^\| (.*?) \|", tables, re.MULTILINE))
    quoted = set(re.findall(r"`(.*?)`", first_column)) - {"INFO", "ERROR", "CRITICAL"}
    files = [*ROOT.glob("shoal/**/*.py"), *ROOT.glob("raft/**/*.py")]
    source = "".join(path.read_text(encoding="utf-8") for path in files)

    assert quoted
    assert [text for text in quoted if text not in source] == []
