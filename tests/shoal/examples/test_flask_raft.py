"""`examples/frameworks/flask_raft.py` under gunicorn, with the guide's configuration."""

import asyncio
import os
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from contextlib import AsyncExitStack, ExitStack, suppress
from contextvars import copy_context
from importlib import import_module
from itertools import count, islice
from textwrap import indent
from threading import Event

import httpx
import pytest

import shoal.sync
from tests.manual import ROOT, blocks
from tests.support.ports import free_place
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]
SOURCE = (ROOT / "examples/frameworks/flask_raft.py").read_text()
RUNNING, _, LOCK, SCHEDULE, CONFIG = blocks("how-to/threaded-service.md", "python")

# Files let a test keep a handler under its lock, and make a disk write fail.
HOOKS = """
from pathlib import Path

def work(suffix):
    if suffix == b"revoked":  # The store knows of the loss before this process does.
        shoal.txn.holding = lambda hold: shoal.txn.exists("absent")
    if suffix == b"slow":
        Path("working").touch()
        while Path("working").exists():
            time.sleep(0.01)

class LogDirectory(LogDirectory):
    def write(self, *arguments):
        with suppress(FileNotFoundError):
            Path("fail").unlink()
            raise OSError("a broken disk")
        return super().write(*arguments)
"""

# Each holder records its start and its end, outside the store.
DRILL = """
def record(file, seconds):
    with open(file, "a", buffering=1) as lines:
        lines.write(f"begin {store.name}\\n")
        time.sleep(seconds)
        lines.write(f"end {store.name}\\n")

def work(suffix):
    record("locks", 0.05)

def job(hold):
    record("jobs", 20)
"""

# Two of three founders write once.
COUNT = """
import asyncio, sys
from examples.flask_raft import serve  # its place in the earlier release

async def main(folder, *servers):
    async with serve("a", f"{folder}/a", servers, "s") as store:
        async with serve("b", f"{folder}/b", servers, "s"):
            await store.increment("count")

asyncio.run(main(*sys.argv[1:]))
"""


class Servers(ExitStack):
    def __init__(self, folder, names, hooks=""):
        super().__init__()
        self.folder = folder
        self.processes = {}
        self.raft = {name: free_place() for name in names}
        self.web = {name: free_place() for name in names}
        limits = httpx.Limits(max_keepalive_connections=0)
        self.http = self.enter_context(httpx.Client(trust_env=False, timeout=90, limits=limits))
        self.pool = self.enter_context(ThreadPoolExecutor(24))
        source = SOURCE.replace("time.sleep(0.1)", "work(suffix)") + HOOKS + hooks
        (folder / "flask_raft.py").write_text(source)
        (folder / "gunicorn.conf.py").write_text(CONFIG + "control_socket_disable = True\n")

    def spawn(self, name, *options):
        command = [
            sys.executable,
            "-m",
            "gunicorn",
            "flask_raft:app",
            "-b",
            self.web[name],
            *options,
        ]
        servers = " ".join(map("=".join, self.raft.items()))
        environment = os.environ | {"NAME": name, "SERVERS": servers, "SECRET": "s"}
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=environment, stderr=log, process_group=0
            )
        self.processes[name] = self.enter_context(process)
        self.callback(lambda: process.poll() is None and os.killpg(process.pid, signal.SIGKILL))
        return process

    def start(self, *options):
        for name in self.web:
            self.spawn(name, *options)
        for name in self.web:
            self.retry(name, "GET /ready")

    def request(self, name, line, body=None):
        method, path = line.split()
        return self.http.request(method, f"http://{self.web[name]}{path}", content=body)

    def retry(self, name, line, body=None):
        def attempt():
            return self.request(name, line, body).raise_for_status()

        return wait_until(attempt, ignore=httpx.HTTPError, timeout=60).text

    def append(self, name, suffix):
        return self.pool.submit(self.request, name, "POST /append/k", suffix)

    def hold(self, name):
        response = self.append(name, "slow")
        wait_until((self.folder / "working").exists)
        return response

    def finish_work(self):
        (self.folder / "working").unlink()

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def leader_first(self):
        leader = re.findall(r"the leader is '?(\w)\b", "".join(map(self.log, self.web)))[-1]
        return sorted(self.web, key=lambda name: name != leader)


def test_writes_commit_while_every_thread_waits_and_survive_the_leader(tmp_path):
    with Servers(tmp_path, "abc") as servers:
        servers.start("--threads=2", "--preload")

        def put(n):
            return servers.request("abc"[n % 3], f"PUT /keys/{n}", str(n)).status_code

        assert set(servers.pool.map(put, range(96))) == {200}
        leader, follower, _ = servers.leader_first()
        os.killpg(servers.processes[leader].pid, signal.SIGKILL)

        assert all(servers.retry(follower, f"GET /keys/{n}") == str(n) for n in range(96))
        assert servers.request(follower, "GET /keys/absent").status_code == 404
        assert servers.request(follower, "GET /keys/%00").status_code == 400


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGINT])
def test_a_stopping_leader_keeps_a_working_handlers_lock_and_then_hands_over(tmp_path, stop):
    with Servers(tmp_path, "abc") as servers:
        servers.start("--graceful-timeout=120")
        leader, follower, _ = servers.leader_first()
        holder = servers.hold(leader)
        servers.processes[leader].send_signal(stop)
        for _ in range(2):  # longer than the lock takes to expire
            assert "the lock is busy" in servers.append(follower, "early").result().text
        before = len(servers.log(leader))
        servers.finish_work()

        assert holder.result().status_code == 200
        assert servers.processes[leader].wait(60) == 0
        assert re.search("(?s)the leader is.*stopped", servers.log(leader)[before:])
        assert "Traceback" not in servers.log(leader)[before:]
        assert servers.append(follower, ",next").result().status_code == 200
        assert servers.retry(follower, "GET /keys/k") == "slow,next"


def test_further_signals_end_the_handler_without_releasing_its_lock(tmp_path):
    with Servers(tmp_path, "a") as servers:
        servers.start("--graceful-timeout=120")
        holder = servers.hold("a")

        def interrupt():
            os.killpg(servers.processes["a"].pid, signal.SIGINT)
            return wait([holder], timeout=3).done

        wait_until(interrupt, timeout=30)

        assert isinstance(holder.exception(), httpx.TransportError)
        assert "leaves the lock 'locks/k' to expire" in servers.log("a")


def test_a_handler_that_lost_its_lock_cannot_write(tmp_path):
    with Servers(tmp_path, "abc") as servers:
        servers.start("--timeout=120")
        leader, follower, _ = servers.leader_first()
        holder = servers.hold(follower)
        os.killpg(servers.processes[follower].pid, signal.SIGSTOP)
        servers.retry(leader, "POST /append/k", "next")
        os.killpg(servers.processes[follower].pid, signal.SIGCONT)
        servers.finish_work()

        assert "the lock was lost" in holder.result().text
        assert servers.retry(follower, "GET /keys/k") == "next"


def test_a_write_whose_condition_fails_is_not_acknowledged(tmp_path):
    with Servers(tmp_path, "a") as servers:
        servers.start()

        assert servers.append("a", "revoked").result().status_code == 503
        assert servers.request("a", "GET /keys/k").status_code == 404


def test_lock_requests_beyond_four_are_refused(tmp_path):
    with Servers(tmp_path, "a") as servers:
        servers.start()
        holder = servers.hold("a")
        others = [servers.append("a", "+") for _ in range(8)]
        for refused in islice(as_completed(others), 5):
            assert refused.result().status_code == 503
            assert "too many" in refused.result().text
        servers.finish_work()

        assert sum(each.result().is_success for each in [holder, *others]) == 4
        assert servers.retry("a", "GET /keys/k") == "slow+++"


def test_a_failure_of_the_driver_replaces_the_worker(tmp_path):
    with Servers(tmp_path, "a") as servers:
        servers.start()
        servers.retry("a", "PUT /keys/k", "kept")
        (tmp_path / "fail").touch()
        with suppress(httpx.TransportError):
            servers.request("a", "PUT /keys/other")

        assert servers.retry("a", "GET /keys/k") == "kept"
        assert re.search("(?s)server has failed.*a broken disk.*Booting worker", servers.log("a"))


def test_a_reload_waits_for_the_old_worker(tmp_path):
    with Servers(tmp_path, "a") as servers:
        servers.start("--preload")
        holder = servers.hold("a")
        servers.processes["a"].send_signal(signal.SIGHUP)
        wait_until(lambda: servers.log("a").count("Booting worker") == 2)
        assert not wait([holder], timeout=1).done
        servers.finish_work()

        assert holder.result().status_code == 200
        assert servers.retry("a", "GET /keys/k") == "slow"
        assert "Traceback" not in servers.log("a")


@pytest.mark.interop
def test_drill_no_holds_overlap_through_stops_and_reloads(tmp_path):
    def lines(file):
        return (tmp_path / file).read_text().splitlines()

    def load(name):
        while not done.wait(0.01):
            with suppress(httpx.TransportError):
                number = str(next(numbers))
                if servers.request(name, "POST /append/k", f"{number} ").is_success:
                    acknowledged.add(number)

    def leader_of_job(number):
        return wait_until(lambda: lines("jobs")[2 * number :], timeout=60)[0].split()[1]

    done, numbers, acknowledged = Event(), count(), set()
    (tmp_path / "jobs").touch()
    with Servers(tmp_path, "abc", DRILL) as servers:
        servers.callback(done.set)
        servers.start("--preload")
        clients = [servers.pool.submit(load, name) for name in "abc" * 2]
        for stop in signal.SIGHUP, signal.SIGTERM:
            number = (len(lines("jobs")) + 1) // 2  # Signal just after a job has begun.
            leader, before = leader_of_job(number), len(acknowledged)
            servers.processes[leader].send_signal(stop)
            assert leader_of_job(number + 1) != leader
            if stop == signal.SIGTERM:
                assert servers.processes[leader].wait(60) == 0
                servers.spawn(leader, "--preload")
            servers.retry(leader, "GET /ready")
            assert len(acknowledged) > before
        done.set()
        for client in clients:
            client.result()
        stored = servers.retry("a", "GET /keys/k").split()

    assert acknowledged <= set(stored)
    assert len(stored) == len(set(stored))
    for file in "jobs", "locks":
        for begin, end in zip(lines(file)[::2], lines(file)[1::2], strict=False):
            assert (begin.split()[0], end) == ("begin", begin.replace("begin", "end"))
    assert not re.search("to expire|lost the|Traceback", "".join(map(servers.log, "abc")))
    print(len(acknowledged), "acknowledged appends; jobs:", *lines("jobs"))


def serve(*arguments):
    # The default suite lacks Flask.
    return import_module("examples.frameworks.flask_raft").serve(*arguments)


@pytest.mark.parametrize(("secret", "warns"), [("change-me", True), ("5f" * 32, False)])
def test_a_short_secret_works_with_a_warning(tmp_path, caplog, secret, warns):
    async def main():
        async with serve("a", str(tmp_path), ["a=127.0.0.1:0"], secret) as store:
            return await store.increment("count")

    assert asyncio.run(main()) == 1
    assert ("openssl rand -hex 32" in caplog.text) == warns


def test_no_route_inherits_the_deadline_of_a_failed_request(tmp_path, monkeypatch):
    example = import_module("examples.frameworks.flask_raft")
    client = example.app.test_client()
    with suppress(LookupError), shoal.sync.timeout(0):
        inherited = copy_context()  # as uvicorn's transport keeps it
        raise LookupError

    service = serve("a", str(tmp_path), ["a=127.0.0.1:0"], "5f" * 32)
    with shoal.sync.DriverCoordinator(service) as store:
        monkeypatch.setattr(example, "store", store, raising=False)
        store.call(example.server.ready)
        for route in "PUT /keys/k", "POST /append/k", "GET /keys/k", "GET /ready":
            method, path = route.split()

            assert inherited.run(client.open, path, method=method).status_code == 200, route


def test_a_founder_that_starts_late_joins_the_data_of_release_1_6(tmp_path):
    """The cluster's ID depends on `initial`, including its addresses."""

    async def main():
        async with AsyncExitStack() as stack:
            for name in "abc":  # Only c is new, and its store is used.
                service = serve(name, str(tmp_path / name), servers, "s")
                store = await stack.enter_async_context(service)
            return await asyncio.wait_for(store.increment("count"), 30)

    old = unpack(tmp_path / "release", "1.6.0", more=["examples"])
    servers = [f"{name}={free_place()}" for name in "abc"]
    subprocess.run([sys.executable, "-c", COUNT, str(tmp_path), *servers], cwd=old, check=True)

    assert asyncio.run(main()) == 2


def test_a_second_worker_stops_gunicorn(tmp_path):
    with Servers(tmp_path, "a") as servers:
        assert servers.spawn("a", "--workers=2").wait(90) != 0
        assert "exactly one worker" in servers.log("a")


def test_the_guide_quotes_the_example():
    assert RUNNING in SOURCE
    assert SCHEDULE in SOURCE
    assert indent(LOCK, "    ") in SOURCE
