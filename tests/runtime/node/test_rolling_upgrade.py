"""`shoal serve` is upgraded from earlier releases under load: held, reverted, then activated."""

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from urllib.request import urlopen

import pytest

import shoal.sync
from shoal.runtime.node.state.versions import VERSIONS
from tests.manual import ROOT
from tests.support.ports import free_port
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

QUOTA, HISTORY = 64 << 20, 50_000


def test_no_write_and_no_setting_is_lost(tmp_path):
    old, processes, acknowledged = unpack(tmp_path / "release"), {}, []
    addresses, pages = ([f"127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
    is_over, newest = threading.Event(), max(VERSIONS)

    def run(code, *words):
        environment = os.environ | {"PYTHONPATH": str(code)}
        process = subprocess.Popen(
            [sys.executable, "-m", "shoal", *words], cwd=code, env=environment
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def start(number, code, *flags):
        place = f"--name=n{number}", f"--directory={tmp_path / str(number)}", "--expect=3"
        ports = f"--bind={addresses[number]}", f"--metrics={pages[number]}"
        join = f"--join={addresses[number - 1]}"
        processes[number] = run(code, "serve", *place, *ports, join, *flags)

    def get(number, path):
        with urlopen(f"http://{pages[number]}/{path}", timeout=30) as response:
            return response.read().decode()

    def gauges(name):
        lines = (line.split() for n in range(3) for line in get(n, "metrics").splitlines())
        return {float(words[1]) for words in lines if words[:1] == [f"shoal_store_{name}"]}

    def wait_for_writes():
        wanted = len(acknowledged) + 30
        wait_until(lambda: len(acknowledged) >= wanted or writer.done())

    def deploy(number, code):  # without the flags, so that only the log has the settings
        processes[number].terminate()
        processes[number].wait(120)
        start(number, code)
        wait_until(lambda: get(number, "ready"), ignore=OSError)
        wait_for_writes()

    def keep_writing():
        for key in map("key/{}".format, count()):
            if is_over.wait(0.01):
                return
            with suppress(shoal.OutcomeUnknown, shoal.NoAnswer):
                client.put(key, bytes(1000))
                acknowledged.append(key)

    def versions(flag):
        assert run(ROOT, "store", "versions", flag, "--at", addresses[0]).wait(120) == 0

    with ExitStack() as stack:
        for number in range(3):
            start(number, old, f"--quota={QUOTA}", f"--history-size={HISTORY}")
        wait_until(lambda: gauges("quota_bytes") == {QUOTA}, ignore=OSError)
        client = stack.enter_context(shoal.sync.connect(f"shoal://{','.join(addresses)}"))
        writer = stack.enter_context(ThreadPoolExecutor()).submit(keep_writing)
        stack.callback(is_over.set)
        versions("--hold")
        for number, code in ((0, ROOT), (1, ROOT), (2, ROOT), (2, old), (1, old), (0, old)):
            deploy(number, code)
        for number in range(3):
            deploy(number, ROOT)
        assert gauges("version") == {3}
        versions("--release")
        wait_until(lambda: gauges("version") == {newest})
        for _ in range(4):  # more than the history holds
            wait_for_writes()
        is_over.set()
        writer.result()

        assert set(acknowledged) <= {entry.key for entry in client.list("key/")}
        assert gauges("quota_bytes") == {QUOTA}
        assert max(gauges("history_bytes")) <= HISTORY
