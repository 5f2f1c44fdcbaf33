"""Three servers with mutual TLS for their clients: `examples/reports`, or real etcd.

`tls_clients` and `idle_clients` have the clients, and etcd's use grpcio. All settings are the
defaults. OpenSSL is pinned to X25519, because a system's settings can triple a handshake's cost.

All servers share the first core, so each is slower than on a host of its own. All clients share the
last, which real ones would not.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from tests.benchmarks import idle_clients, tls_clients
from tests.support.guide_service import four_ports
from tests.support.reports import copy_folder
from tests.support.source import ROOT
from tests.support.waiting import wait_until

X25519 = "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\nGroups = X25519\n"


class Cluster(ExitStack):
    """Three servers of one system, in a temporary folder."""

    def __init__(self, system):
        super().__init__()
        self.system, self.is_etcd, self.servers = system, system == "etcd", []
        self.ports = {name: four_ports() for name in "abc"}
        self.urls = {name: f"https://127.0.0.1:{port + 3}" for name, port in self.ports.items()}
        root = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.folder = folder = copy_folder(root / "reports")
        shutil.copytree(folder / "secrets", folder, dirs_exist_ok=True)
        for program in tls_clients, idle_clients:
            shutil.copy(program.__file__, folder)
        (folder / "openssl.cnf").write_text(X25519)
        self.environment = os.environ | {"PYTHONPATH": str(ROOT), "OPENSSL_CONF": "openssl.cnf"}

    def spawn(self, command, core, **options):
        process = subprocess.Popen(
            ["taskset", "-c", str(core(os.sched_getaffinity(0))), *map(str, command)],
            cwd=self.folder,
            env=self.environment,
            text=True,
            **options,
        )
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def command(self, name):
        port, places = self.ports[name], {n: f"127.0.0.1:{p}" for n, p in self.ports.items()}
        if not self.is_etcd:
            return [sys.executable, "server.py", name, places[name], *places.values()]
        peers = ",".join(f"{each}=http://{place}" for each, place in places.items())
        return f"""etcd --name {name} --initial-cluster {peers} --enable-grpc-gateway=false
            --listen-peer-urls http://{places[name]}
            --initial-advertise-peer-urls http://{places[name]}
            --listen-client-urls {self.urls[name]} --advertise-client-urls {self.urls[name]}
            --listen-metrics-urls http://127.0.0.1:{port + 2} --client-cert-auth
            --cert-file server.crt --key-file server.key --trusted-ca-file client.crt""".split()

    def start(self):
        for name in "abc":
            with (self.folder / f"{name}.log").open("a") as log:
                self.servers.append(self.spawn(self.command(name), min, stderr=log))

    def kill(self):
        while self.servers:
            (server := self.servers.pop()).kill()
            server.wait()

    def wait_until_ready(self):
        path, opener = (
            "health" if self.is_etcd else "ready",
            build_opener(ProxyHandler({})),
        )
        for port in self.ports.values():
            url = f"http://127.0.0.1:{port + 2}/{path}"
            wait_until(lambda url=url: opener.open(url, timeout=2), ignore=OSError).close()

    def clients(self, *arguments, program="tls_clients.py"):
        command = [sys.executable, program, self.system, ",".join(self.urls.values())]
        return self.spawn([*command, *arguments], max, stdin=-1, stdout=-1, bufsize=1)
