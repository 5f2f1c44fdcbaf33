"""Processes of the last release and of this one share a lock, through an upgrade and a rollback."""

import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from itertools import combinations
from typing import NamedTuple

import pytest

from tests.support.lock_processes import HOST, TTL
from tests.support.ports import free_port
from tests.support.releases import unpack
from tests.support.source import ROOT
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.interop,
    pytest.mark.real_time,
    pytest.mark.skipif(not hasattr(signal, "SIGSTOP"), reason="needs SIGSTOP"),
]

PROGRAM = ROOT / "tests/support/lock_processes.py"


class Block(NamedTuple):
    process: int
    start: float
    token: int
    is_shared: bool
    end: float


class Drill(ExitStack):
    def __init__(self, folder, seed):
        super().__init__()
        self.folder, self.rng = folder, random.Random(seed)
        self.ports = {name: (free_port(), free_port()) for name in "abc"}
        self.url = ",".join(f"http://{HOST}:{port}" for _, port in self.ports.values())
        self.servers, self.contenders, self.releases = {}, {}, {}
        self.kills, self.pauses = {}, []
        (folder / "blocks").touch()

    def start(self, release, *arguments):
        command = [sys.executable, "-P", PROGRAM, *arguments]
        environment = os.environ | {"PYTHONPATH": str(release)}
        process = self.enter_context(
            subprocess.Popen(command, cwd=self.folder, env=environment, stdout=subprocess.PIPE)
        )
        self.callback(process.kill)
        self.releases[process.pid] = release
        return process

    def start_server(self, release, name):
        self.servers[name] = self.start(release, "server", name, json.dumps(self.ports))

    def start_contender(self, release):
        process = self.start(release, "contender", self.url, str(self.rng.random()))
        self.contenders[process.pid] = process

    def replace_server(self, release, name):
        self.servers[name].kill()
        self.servers[name].wait()
        self.start_server(release, name)
        assert self.servers[name].stdout.readline() == b"ready\n"

    def notes(self):
        lines = (self.folder / "blocks").read_text().splitlines(keepends=True)
        return [json.loads(line) for line in lines if line.endswith("\n")]

    def next_holder(self, release):
        """Return a process of `release` that has just begun a block."""

        def holders():
            began = (each[0] for each in self.notes()[known:] if len(each) > 2)
            return [each for each in began if self.releases[each] == release]

        known = len(self.notes())
        wait_until(holders, "the lock is not granted", timeout=60)
        return self.contenders[holders()[-1]]

    def kill(self, process):
        process.kill()
        self.kills[process.pid] = time.monotonic()
        del self.contenders[process.pid]

    def pause(self, process):
        began = time.monotonic()
        process.send_signal(signal.SIGSTOP)
        time.sleep(self.rng.uniform(0.5, 2) * TTL)
        process.send_signal(signal.SIGCONT)
        self.pauses.append((process.pid, began, time.monotonic()))

    def blocks(self):
        """Return the blocks in the order of their start, except those that a pause has touched."""
        found, running = [], {}
        for process, at, *fields in self.notes():
            if fields:
                running[process] = at, *fields
            else:
                found.append(Block(process, *running.pop(process), at))
        found += [Block(each, *running[each], self.kills[each]) for each in running]
        for process, began, ended in self.pauses:  # A pause can also precede the first note.
            found = [
                each
                for each in found
                if each.process != process or each.end < began or each.start > ended + 0.1
            ]
        return sorted(found, key=lambda each: each.start)


def test_no_token_falls_and_only_paused_holders_overlap(tmp_path, seed):
    old = unpack(tmp_path / "old")
    with Drill(tmp_path, seed) as drill:
        for name in drill.ports:
            drill.start_server(old, name)
        for server in drill.servers.values():
            assert server.stdout.readline() == b"ready\n"
        for release in (old, ROOT) * 2:
            drill.start_contender(release)
        for number, name in enumerate([*drill.ports] * 2):
            victim, other = (old, ROOT) if number % 2 else (ROOT, old)
            drill.kill(drill.next_holder(victim))
            drill.start_contender(victim)
            drill.pause(drill.next_holder(other))
            drill.replace_server(ROOT if number < 3 else old, name)
        drill.next_holder(old), drill.next_holder(ROOT)
        for process in [*drill.contenders.values()]:
            assert process.poll() is None
            drill.kill(process)

    blocks = drill.blocks()
    counts = Counter(drill.releases[each.process] for each in blocks)
    assert min(counts[old], counts[ROOT]) >= 6
    for earlier, later in combinations(blocks, 2):
        if not (earlier.is_shared and later.is_shared):
            assert earlier.end <= later.start, (earlier, later)
            assert earlier.token < later.token, (earlier, later)
