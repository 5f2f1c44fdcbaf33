"""Hosts of the last release and of this checkout share groups."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.manual import ROOT
from tests.support.ports import free_port
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

NAMES = ["a", "b", "c"]
HOST = Path(__file__).with_name("ledger_host.py")


class Processes(ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.running, self.rows = folder, {}, {}
        self.places = [f"{name}={free_port()}" for name in NAMES]

    def start(self, name, code):
        self.running[name] = process = subprocess.Popen(
            [sys.executable, "-P", HOST, name, *self.places],
            cwd=self.folder,
            env=os.environ | {"PYTHONPATH": str(code)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)
        assert self.ask(name, "status")["code"] == str(code / "shoal")

    def stop(self, name):
        process = self.running.pop(name)
        process.stdin.close()
        assert process.wait(120) == 0

    def ask(self, name, *call):
        print(json.dumps(call), file=self.running[name].stdin, flush=True)
        return json.loads(self.running[name].stdout.readline())

    def do(self, name, *call):
        """Repeat a call until it succeeds."""
        wait_until(lambda: self.ask(name, *call) is not None, timeout=60)

    def create(self, name, group):
        self.do(name, "create", group, NAMES)
        self.rows[group] = []

    def write(self):
        for group, rows in self.rows.items():
            for name in self.running:
                rows.append(f"{name}{len(rows)}")
                self.do(name, "submit", group, rows[-1])

    def check(self):
        for name in NAMES:
            self.do(name, "ready")
            for group, rows in self.rows.items():
                assert self.ask(name, "rows", group) == rows

    def understands_heartbeats(self, name):
        """A host probes each peer until it has understood that peer's heartbeat."""
        before = self.ask(name, "status")
        wait_until(lambda: self.ask(name, "status")["heartbeats"] > before["heartbeats"])
        after = self.ask(name, "status")
        return after["probes"] == before["probes"] and not after["unreachable"]


def test_an_upgrade_and_a_rollback_lose_no_command(tmp_path):
    old = unpack(tmp_path / "release")

    with Processes(tmp_path) as hosts:
        for name in NAMES:
            hosts.start(name, old)
        hosts.create("a", "first")
        hosts.write()
        steps = ("a", ROOT), ("b", ROOT), ("a", old), ("c", ROOT), ("a", ROOT), ("b", old)
        for step, (name, code) in enumerate(steps):
            hosts.stop(name)
            hosts.write()
            hosts.start(name, code)
            hosts.create(name, f"step{step}")
            hosts.do(name, "transfer", "first", name)
            hosts.write()
            hosts.check()
        for name in NAMES:
            wait_until(lambda name=name: hosts.understands_heartbeats(name), timeout=60)

        # Only the heartbeats of "b" tell the others that the leader of an idle group has died.
        hosts.running.pop("b").kill()
        wait_until(lambda: hosts.ask("a", "status")["groups"]["first"]["leader"] in ("a", "c"))
        hosts.write()
        hosts.start("b", old)
        hosts.check()
        wait_until(lambda: not any(hosts.ask(name, "status")["problems"] for name in NAMES))
