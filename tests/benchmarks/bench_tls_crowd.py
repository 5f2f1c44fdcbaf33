"""Remote clients with mutual TLS: `shoal.drivers.http`, the example of 1.7.1, and real etcd.

    python -m tests.benchmarks.bench_tls_crowd [crowd] [rates] [--clients 2000] [--systems ...]

Nothing is scaled or modelled. The example's servers and clients run on the packages of 1.7.1. The
library's servers run the same `server.py` on this checkout, with `serve_clients` as their routes.
etcd's clients use grpcio. All settings are the defaults. OpenSSL is pinned to X25519, because a
system's settings can triple the cost of a handshake.

In `crowd`, each client has its own connections, and increments its own key every 5 s. All clients
start at once. Then all servers are killed, and start again after 2 s. The columns are:

    rate         seconds from the event until every 5 s have 90 % of the usual writes, for 15 s
    99 %         seconds until that many clients have completed a write
    handshakes   those that the servers began until then, for each client; for etcd, its connections
    CPU          milliseconds of the servers and of the clients until then, for each client
    others       the share of the two cores that other programs took; above a few percent, the
                 times are too long

In `rates`, the callers share one client. A rate is the mean of three clients, one for each server.
Both parts check the stored values in the end.

It needs Linux, two idle cores, and a network namespace of its own, whose connections it counts:
`unshare -rn sh -c 'ip link set lo up; python -m ...'`. All servers share the first core, so each is
slower than on a host of its own. All clients share the second, which real ones would not.
"""

import argparse
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from tests.benchmarks import tls_clients
from tests.benchmarks.tls_clients import EVERY
from tests.support.ports import free_port
from tests.support.releases import unpack
from tests.support.waiting import wait_until

SYSTEMS = ("example", "library", "etcd")
#: Seconds for which the rate must hold.
STEADY = 15
#: The title, and the work, callers and bytes for `tls_clients.rate`.
RATES = {
    "commands, 1 caller": ("count", 1, 0),
    "commands, 16 callers": ("count", 16, 0),
    "commands, 256 callers": ("count", 256, 0),
    "queries, 1 caller": ("get", 1, 100),
    "queries, 256 callers": ("get", 256, 100),
    "writes of 100 kB, 16 callers": ("put", 16, 100_000),
    "reads of 100 kB, 16 callers": ("get", 16, 100_000),
}
X25519 = "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\nGroups = X25519\n"
ROUTES = """
from functools import partial
from shoal.drivers import http
serve_clients = partial(http.serve_clients, tls=("client.crt", "server.crt", "server.key"))
"""
#: Runs the server, and publishes how many handshakes OpenSSL has begun.
LAUNCHER = """
import os, pathlib, runpy, ssl, threading, time
contexts, wrap = set(), ssl.SSLContext.wrap_bio
ssl.SSLContext.wrap_bio = lambda self, *a, **k: contexts.add(self) or wrap(self, *a, **k)
def publish(file=pathlib.Path(f"{os.getpid()}.handshakes").open("wb", buffering=0)):
    while not time.sleep(0.1):
        count = sum(each.session_stats()["accept"] for each in list(contexts))
        os.pwrite(file.fileno(), b"%10d" % count, 0)
threading.Thread(target=publish, daemon=True).start()
runpy.run_path("server.py", run_name="__main__")
"""


def four_ports():
    ports = []
    while len(ports) < 4:
        port = free_port()
        ports = [*ports, port] if ports and port == ports[-1] + 1 else [port]
    return ports[0]


def cpu(process):
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def machine_cpu():
    ticks = [*map(int, Path("/proc/stat").read_text().split()[1:9])]
    return (sum(ticks) - ticks[3] - ticks[4]) / os.sysconf("SC_CLK_TCK")


def connections():
    lines = Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    return int(values[names.index("PassiveOpens")])


class Cluster(ExitStack):
    """Three servers of one system, in a temporary folder."""

    def __init__(self, system):
        super().__init__()
        self.system, self.servers = system, []
        self.ports = {name: four_ports() for name in "abc"}
        self.urls = {name: f"https://127.0.0.1:{port + 3}" for name, port in self.ports.items()}
        root = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.folder = folder = unpack(root, "1.7.1", ["examples/reports"]) / "examples/reports"
        subprocess.run(["sh", "secrets.sh"], cwd=folder, check=True, capture_output=True)
        shutil.copytree(folder / "secrets", folder, dirs_exist_ok=True)
        shutil.copy(tls_clients.__file__, folder)
        (folder / "launcher.py").write_text(LAUNCHER)
        (folder / "openssl.cnf").write_text(X25519)
        if system == "library":
            (folder / "routes.py").write_text(ROUTES)
        packages = root if system == "example" else Path(__file__).parents[2]
        self.environment = os.environ | {"PYTHONPATH": str(packages), "OPENSSL_CONF": "openssl.cnf"}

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
        if self.system != "etcd":
            return [sys.executable, "launcher.py", name, places[name], *places.values()]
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

    def is_ready(self):
        path = "health" if self.system == "etcd" else "ready"
        with suppress(OSError):
            for port in self.ports.values():
                url = f"http://127.0.0.1:{port + 2}/{path}"
                build_opener(ProxyHandler({})).open(url, timeout=2).close()
            return True
        return False

    def clients(self, *arguments):
        command = [sys.executable, "tls_clients.py", self.system, ",".join(self.urls.values())]
        return self.spawn([*command, *arguments], max, stdin=-1, stdout=-1, bufsize=1)

    def meters(self, clients):
        """Return the handshakes, the CPU seconds of the servers, clients and machine, and now."""
        files = self.folder.glob("*.handshakes")
        count = sum(int(file.read_bytes() or 0) for file in files)
        count = connections() if self.system == "etcd" else count
        return count, sum(map(cpu, self.servers)), cpu(clients), machine_cpu(), time.monotonic()


def recovery(totals, usual):
    """Return the first second from which the rate holds, given the total at each second."""
    is_well = [new - old >= 0.9 * usual for old, new in zip(totals, totals[EVERY:], strict=False)]
    windows = STEADY - EVERY + 1
    starts = range(len(is_well) - windows + 1)
    return next((start for start in starts if all(is_well[start : start + windows])), None)


def observe(event, cluster, clients, size, limit):
    """Cause the event, and return the cells of its row."""
    if event == "restart":
        cluster.kill()
    before, totals, back, after = cluster.meters(clients), [], None, None
    if event == "start":
        clients.stdin.write("\n")
    else:
        time.sleep(2)
        cluster.start()
    began, previous = before[-1], None
    while len(totals) <= limit + STEADY and (back is None or recovery(totals, size) is None):
        now, total, served_since = json.loads(clients.stdout.readline())
        while began + len(totals) <= now:
            totals.append(total if previous is None else previous)
        previous = total
        if back is None and served_since > began + 0.1:
            back, after = now - began, cluster.meters(clients)
    after = after or cluster.meters(clients)
    count, servers, own, machine, seconds = (b - a for a, b in zip(before, after, strict=True))
    rate = recovery(totals, size)
    return (
        f"over {limit}" if rate is None else rate,
        f"over {limit}" if back is None else f"{back:.1f}",
        f"{count / size:.2f}",
        f"{1000 * servers / size:.1f}, {1000 * own / size:.1f}",
        f"{max(0, machine - servers - own) / seconds / 2:.0%}",
    )


def row(*cells):
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def crowd(system, size, limit):
    with Cluster(system) as cluster:
        cluster.start()
        wait_until(cluster.is_ready)
        clients = cluster.clients("crowd", size)
        assert clients.stdout.readline() == "ready\n"
        for event in "start", "restart":
            row(event, system, *observe(event, cluster, clients, size, limit))
        clients.stdin.write("\n")
        while isinstance(wrong := json.loads(clients.stdout.readline()), list):
            pass
        assert wrong == 0, f"{wrong} keys have a wrong count"


def rates(system, seconds):
    """Return the rates, and the share of the cores that other programs took."""
    with Cluster(system) as cluster:
        cluster.start()
        wait_until(cluster.is_ready)

        def others():
            ended = resource.getrusage(resource.RUSAGE_CHILDREN)
            return machine_cpu() - sum(map(cpu, cluster.servers)) - ended.ru_utime - ended.ru_stime

        found, before, began = [], others(), time.monotonic()
        for work in RATES.values():
            clients = cluster.clients("rate", *work, seconds)
            found.append(f"{json.loads(clients.stdout.readline()):,.0f}")
            assert clients.wait() == 0
        return [*found, f"{max(0, others() - before) / (time.monotonic() - began) / 2:.0%}"]


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=["crowd", "rates"], help="crowd, rates")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--clients", type=int, default=2000)
    parser.add_argument("--limit", type=int, default=60, help="the longest recovery, in seconds")
    parser.add_argument("--seconds", type=int, default=2, help="for each rate and server")
    options = parser.parse_args()
    if len(os.sched_getaffinity(0)) < 2 or not {*options.parts} <= {"crowd", "rates"}:
        parser.error("it needs two cores, and has the parts `crowd` and `rates`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if "crowd" in options.parts:
        row("Event", "System", "Rate, s", "99 %, s", "Handshakes", "CPU, ms", "Others")
        for system in options.systems:
            crowd(system, options.clients, options.limit)
    if "rates" in options.parts:
        row("Each second", *options.systems)
        columns = [rates(system, options.seconds) for system in options.systems]
        for cells in zip([*RATES, "others"], *columns, strict=True):
            row(*cells)


if __name__ == "__main__":
    main()
