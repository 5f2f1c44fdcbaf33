"""A service with `Extended` and a lock is upgraded from the last release under load."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.manual import ROOT
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

NAMES = "abc"
SERVER = Path(__file__).with_name("ledger_server.py")


class Servers(ExitStack):
    def __init__(self, folder, mode, forming):
        super().__init__()
        self.folder, self.processes = folder, {}
        authority = Authority(folder)
        for name in NAMES:
            authority.issue(name)
        self.arguments = [mode, forming, *(f"{name}={free_port()},{free_port()}" for name in NAMES)]

    def start(self, name, code):
        with (self.folder / f"{name}.jsonl").open("ab") as output:
            self.processes[name] = process = subprocess.Popen(
                [sys.executable, "-P", SERVER, name, *self.arguments],
                cwd=self.folder,
                env=os.environ | {"PYTHONPATH": str(code)},
                stdin=subprocess.PIPE,
                stdout=output,
                bufsize=0,
            )
        self.enter_context(process)
        self.callback(process.kill)

    def stop(self, name):
        process = self.processes.pop(name)
        process.stdin.close()
        assert process.wait(120) == 0

    def lines(self, kind, name):
        assert all(process.poll() is None for process in self.processes.values())
        *lines, _ = (self.folder / f"{name}.jsonl").read_text().split("\n")
        return [line for line in lines if line.startswith(f'["{kind}"')]

    def reports(self, kind, names=NAMES):
        return [json.loads(line)[1:] for name in names for line in self.lines(kind, name)]

    def wait_for(self, kind, count):
        """Wait until each server has reported `count` more results."""
        wanted = {name: len(self.lines(kind, name)) + count for name in NAMES}
        wait_until(lambda: all(len(self.lines(kind, name)) >= wanted[name] for name in NAMES))

    def ask(self, request):
        for process in self.processes.values():
            process.stdin.write(f"{request}\n".encode())
        wait_until(lambda: len(self.reports(request)) == len(NAMES))
        return self.reports(request)

    def check(self):
        """End the load, and compare every server's state with the acknowledged results."""
        self.ask("idle")
        first, *others = self.ask("dump")

        rows, counter = first
        assert others == [first, first]
        assert len(rows) == len(set(rows))
        assert all(rows[position] == row for position, row in self.reports("row"))
        values, tokens = zip(*sorted(self.reports("count")), strict=True)
        assert len(values) == len(set(values))
        assert list(tokens) == sorted(set(tokens))
        assert values[-1] <= counter
        print(f"{len(self.reports('row'))} commands and {len(values)} holds were acknowledged")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """The last release. One import compiles it, which each first server would otherwise do."""
    folder = unpack(tmp_path_factory.mktemp("release"))
    command = [sys.executable, "-P", "-c", f"import runpy; runpy.run_path({str(SERVER)!r})"]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(folder)}, check=True)
    return folder


@pytest.mark.parametrize(
    ("mode", "forming"), [("plaintext", "initial"), ("keyring", "discovery"), ("tls", "initial")]
)
def test_an_upgrade_and_a_rollback_lose_no_command_and_keep_the_lock_exclusive(
    tmp_path, old, mode, forming
):
    with Servers(tmp_path, mode, forming) as servers:
        for name in NAMES:
            servers.start(name, old)
        servers.wait_for("row", 50)
        for code in ROOT, old:
            for name in NAMES:
                servers.stop(name)
                servers.start(name, code)
                servers.wait_for("row", 50)
                servers.wait_for("count", 3)
                assert servers.reports("ready", name)[-1] == [str(code / "shoal")]
        servers.check()


@pytest.mark.parametrize("forming", ["initial", "discovery"])
@pytest.mark.parametrize("upgraded", ["a", "ab"])
def test_servers_of_both_releases_form_one_cluster(tmp_path, old, upgraded, forming):
    with Servers(tmp_path, "keyring", forming) as servers:
        for name in NAMES:
            servers.start(name, ROOT if name in upgraded else old)
        servers.wait_for("row", 50)
        servers.wait_for("count", 1)
        servers.check()
