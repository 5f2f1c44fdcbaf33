"""Server processes on aiohttp and on gRPC, with the default limits of each."""

import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count, islice
from pathlib import Path

import pytest

from tests.support.ports import free_place
from tests.support.releases import unpack

pytestmark = [pytest.mark.interop, pytest.mark.real_time, pytest.mark.timeout(300)]
SERVER = Path(__file__).with_name("server.py")


class Processes(ExitStack):
    def __init__(self, module, folder):
        super().__init__()
        self.module = module
        self.folder = folder
        self.places = [f"{name}={free_place()}" for name in "abcd"]
        self.running = {}
        self.acknowledged = []
        self.seeds = count()

    def start(self, name, checkout=SERVER.parents[4]):
        self.running[name] = process = subprocess.Popen(
            [sys.executable, SERVER, self.module, name, *self.places],
            cwd=self.folder,
            env=os.environ | {"PYTHONPATH": str(checkout), "no_proxy": "127.0.0.1"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)

    def ask(self, name, *request):
        print(json.dumps(request), file=self.running[name].stdin, flush=True)
        return json.loads(self.running[name].stdout.readline())

    def until(self, name, *request):
        deadline = time.monotonic() + 60
        while not (result := self.ask(name, *request)):
            assert time.monotonic() < deadline, (name, request)
            time.sleep(0.05)
        return result

    def append(self, name, rows, size=100):
        """Write until this many new rows are acknowledged."""
        goal = len(self.acknowledged) + rows
        while missing := goal - len(self.acknowledged):
            seeds = list(islice(self.seeds, min(missing, 20)))
            self.acknowledged += self.ask(name, "append", size, seeds)

    def roles(self):
        leader = self.until("a", "leader")
        return sorted(self.running, key=lambda name: name != leader)


@pytest.mark.parametrize("library", ["aiohttp", "grpc"])
def test_no_acknowledged_write_is_lost(library, tmp_path):
    pytest.importorskip(library)
    module = f"examples.transports.over_{library}"
    with ThreadPoolExecutor() as pool, Processes(module, tmp_path) as servers:
        for name in "abc":
            servers.start(name)
        leader, follower, paused = servers.roles()
        servers.append(leader, 1, 7 << 20)
        servers.append(follower, 1, 7 << 20)

        servers.running[paused].send_signal(signal.SIGSTOP)
        resume_at = time.monotonic() + 6  # after its calls have timed out
        servers.append(leader, 20, 1 << 20)
        while time.monotonic() < resume_at:
            servers.append(follower, 1)
        servers.running[paused].send_signal(signal.SIGCONT)
        servers.append(paused, 20)

        leader, follower, _ = servers.roles()
        before = len(servers.acknowledged)
        writing = pool.submit(servers.append, follower, 1000)
        while len(servers.acknowledged) == before:
            time.sleep(0.001)
        servers.running[leader].kill()
        writing.result()
        servers.append(follower, 20)
        servers.start(leader)

        # `Settings.snapshot_bytes` causes the first snapshot, after 32 MiB.
        for name in "abc":
            servers.until(name, "snapshot_index")
        servers.start("d")
        servers.until(follower, "add", "d")
        servers.append("d", 20)
        assert servers.ask("d", "snapshot_index") > 20

        for name in "abcd":
            rows = servers.until(name, "rows")
            assert [[at, rows[at]] for at, _ in servers.acknowledged] == servers.acknowledged
            assert len(set(rows)) == len(rows)
        for name in servers.roles():
            servers.running[name].stdin.close()
            assert servers.running[name].wait(60) == 0


def test_a_server_exchanges_bodies_with_the_last_release(tmp_path):
    pytest.importorskip("aiohttp")
    release = unpack(tmp_path / "release", more=["examples"])
    with Processes("examples.transports.over_aiohttp", tmp_path) as servers:
        servers.start("a")
        servers.start("b", release)
        servers.start("c")  # The first election needs all three.
        for name in "ab":
            servers.append(name, 1)
        servers.running.pop("c").kill()  # From now on, each commit needs both releases.
        for name in servers.roles():
            servers.append(name, 100)
            servers.append(name, 1, 3 << 20)
        for name in "ab":
            rows = servers.until(name, "rows")
            assert [[at, rows[at]] for at, _ in servers.acknowledged] == servers.acknowledged
