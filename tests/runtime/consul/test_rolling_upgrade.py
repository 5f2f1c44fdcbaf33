"""A datacenter is upgraded from the last release and rolled back, while its clients write."""

import json
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from http.client import HTTPException
from itertools import count
from urllib.request import Request, urlopen

import pytest

from tests.manual import ROOT
from tests.support import waiting
from tests.support.ports import free_port
from tests.support.releases import unpack

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SERVERS, CLIENT = ["s0", "s1", "s2"], "c0"
AGENTS = [*SERVERS, CLIENT]
UNAVAILABLE = OSError, HTTPException

wait_until = partial(waiting.wait_until, ignore=UNAVAILABLE)


class Datacenter:
    """Three servers, and a client agent with the service `web`."""

    def __init__(self, directory, stack):
        self.directory, self.stack, self.processes = directory, stack, {}
        self.ports = {name: {"http": free_port(), "serf_lan": free_port()} for name in AGENTS}
        self.keys, self.services = ({name: [] for name in AGENTS} for _ in range(2))
        self.is_over = threading.Event()

    def start(self, name, code):
        configuration = {
            "node_name": name,
            "bind_addr": "127.0.0.1",
            "data_dir": str(self.directory / name),
            "leave_on_terminate": False,
            "retry_join": [f"127.0.0.1:{self.ports[each]['serf_lan']}" for each in SERVERS],
            "ports": {**self.ports[name], "server": 0, "dns": -1, "serf_wan": -1},
        }
        if name == CLIENT:
            configuration["service"] = {"name": "web", "port": 80}
        else:
            configuration |= {"server": True, "bootstrap_expect": 3}
        (path := self.directory / f"{name}.json").write_text(json.dumps(configuration))
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "shoal", "consul", "agent", f"-config-file={path}"],
                cwd=code,
                env=os.environ | {"PYTHONPATH": str(code)},
                stdout=log,
                stderr=log,
            )
        self.processes[name] = self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def restart(self, name, code):
        process = self.processes[name]
        process.kill() if name == "s1" else process.terminate()
        process.wait(120)
        self.start(name, code)
        wait_until(lambda: self.ask(name, "status/leader"))
        wanted = {each: len(keys) + 5 for each, keys in self.keys.items()}
        wait_until(lambda: all(len(self.keys[each]) >= wanted[each] for each in AGENTS))

    def request(self, name, path, value=None):
        url = f"http://127.0.0.1:{self.ports[name]['http']}/v1/{path}"
        put = {} if value is None else {"data": json.dumps(value).encode(), "method": "PUT"}
        with urlopen(Request(url, **put), timeout=60) as response:
            return json.load(response), response.headers["X-Consul-Index"]

    def ask(self, name, path, value=None):
        return self.request(name, path, value)[0]

    def keep_writing(self, name):
        for id_ in (f"{name}-{number}" for number in count()):
            if self.is_over.wait(0.1):
                return
            with suppress(*UNAVAILABLE):
                assert self.ask(name, f"kv/keys/{id_}", 1) is True
                self.keys[name].append(id_)
                service = {"Service": {"ID": id_, "Service": "job"}}
                self.ask(name, "catalog/register", {"Node": "jobs", "Address": "::1"} | service)
                self.services[name].append(id_)

    def check_blocking_query(self):
        """A query of several tables ends at the next write, whichever release serves it."""
        before = self.request(CLIENT, "catalog/node/jobs")[1]
        after = self.request(CLIENT, f"catalog/node/jobs?index={before}&wait=5m")[1]
        assert int(after) > int(before)
        return True


def test_an_upgrade_and_a_rollback_lose_no_key_service_or_lock(tmp_path):
    old = unpack(tmp_path / "release")
    with ExitStack() as stack, ThreadPoolExecutor() as pool, ExitStack() as writing:
        dc = Datacenter(tmp_path, stack)
        writing.callback(dc.is_over.set)
        for name in AGENTS:
            dc.start(name, old)
        wait_until(lambda: len(dc.ask(CLIENT, "health/state/passing")) == len(AGENTS))
        wait_until(lambda: dc.ask(CLIENT, "health/service/web?passing"))
        # A restart of the client agent may count as a failure, which would end a default session.
        session = dc.ask(CLIENT, "session/create", {"NodeChecks": [], "Checks": []})["ID"]
        assert dc.ask(CLIENT, f"kv/lock?acquire={session}", 1) is True
        writers = [pool.submit(dc.keep_writing, name) for name in AGENTS]

        for code in ROOT, old:  # The new client agent also meets the old servers.
            for name in AGENTS:
                dc.restart(name, code)
                wait_until(dc.check_blocking_query)
        dc.is_over.set()
        for writer in writers:
            writer.result()

        for name in SERVERS:
            ask = partial(wait_until_answered, dc, name)
            keys = {key.removeprefix("keys/") for key in ask("kv/keys/?keys&consistent")}
            assert keys >= {key for each in dc.keys.values() for key in each}
            services = ask("catalog/node/jobs?consistent")["Services"].keys()
            assert services >= {id_ for each in dc.services.values() for id_ in each}
            assert ask("kv/lock?consistent")[0].get("Session") == session
            assert ask("health/service/web?passing&consistent")
    logs = "".join((tmp_path / f"{name}.log").read_text() for name in AGENTS)
    assert not any(word in logs for word in ("digest", "Traceback", "deregistering")), logs


def wait_until_answered(dc, name, path):
    return wait_until(lambda: dc.ask(name, path))
