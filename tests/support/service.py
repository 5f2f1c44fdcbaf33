"""Processes of `examples/service`."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from examples.service.tls import context
from tests.manual import ROOT
from tests.support.ports import free_port
from tests.support.waiting import wait_until

CLIENT = [sys.executable, "-m", "examples.service.client"]
ENVIRONMENT = os.environ | {
    "PYTHONPATH": str(ROOT),
    "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    "no_proxy": "*",
}


def three_ports():
    """Return the first of three free ports in a row."""
    ports = [free_port() for _ in range(3)]
    return ports[0] if ports[2] == ports[0] + 2 else three_ports()


class Servers(ExitStack):
    def __init__(self, folder):
        super().__init__()
        subprocess.run(ROOT / "examples/service/secrets.sh", cwd=folder, check=True)
        self.folder, self.ports, self.processes = folder, {}, {}

    def start(self, name, *options, code=ROOT, port=None):
        seeds = [f"127.0.0.1:{seed}" for seed in self.ports.values()]
        self.ports[name] = port or three_ports()
        words = [name, name, f"127.0.0.1:{self.ports[name]}", *seeds, *options]
        command = [sys.executable, "-m", "examples.service.server", *words]
        environment = ENVIRONMENT | {"PYTHONPATH": str(code)}
        self.processes[name] = process = subprocess.Popen(command, cwd=self.folder, env=environment)
        self.enter_context(process)
        self.callback(process.kill)

    def stop(self, name):
        process = self.processes.pop(name)
        process.terminate()
        assert process.wait(30) == 0
        return self.ports.pop(name)

    def call(self, name, path, data=None, role="client"):
        tls = context(self.folder / "secrets", role, "server", listens=False)
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
        with opener.open(f"https://127.0.0.1:{self.ports[name] + 2}/{path}", data, 30) as response:
            return response.read()

    def status(self, name):
        return json.loads(self.call(name, "status"))

    def wait_for_voters(self, *names):
        def is_done():
            with suppress(OSError):
                found = [self.status(name) for name in names]
                return all(it["is_ready"] and sorted(it["voters"]) == [*names] for it in found)

        wait_until(is_done, timeout=60)

    def leader(self):
        """Wait until the servers agree on a leader, and return its name."""

        def agree():
            found[:] = {self.status(name)["leader"] for name in self.processes}
            return len(found) == 1 and found[0] is not None

        found = []
        wait_until(agree, timeout=60)
        return found[0]
