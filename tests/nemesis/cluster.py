"""The processes of a cluster: servers, and clients on all hosts."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from math import inf
from pathlib import Path
from random import Random
from typing import ClassVar

from tests.nemesis import disk
from tests.nemesis.hosts import Hosts
from tests.support.source import ROOT

#: Seconds between two restarts of a rolling restart.
RESTART_PAUSE = 2.0


class Cluster:
    """A cluster whose hosts run `tests.nemesis.host`. This base class uses `shoal.Node`.

    Args:

        folder: The directory for data directories, histories and logs.
        seed: The seed of the clients' requests.
        tag: See `Hosts`.
    """

    servers = ("s1", "s2", "s3")
    clients = ("c1",)
    #: The longest acceptable time without writes during each of these faults, in seconds.
    gaps_max: ClassVar[Mapping[str, float]] = {}
    #: The longest acceptable time from the end of any fault until the next write.
    recovery_max = inf

    def __init__(self, folder: Path, seed: int, tag: str = "shoal-node") -> None:
        self.folder = folder
        self.hosts = Hosts([*self.servers, *self.clients], tag)
        self.seed = seed
        self._processes: dict[str, list[subprocess.Popen[bytes]]] = {}
        for name in self.hosts.names:
            self.start(name)

    def lines(self, name: str) -> list[list[str]]:
        """Return the arguments of each process of a host."""
        address = self.hosts.address
        others = [address[server] for server in self.servers if server != name]
        words = ["node", name, str(self.folder), "--seed", str(self.seed)]
        words += ["--bind", address[name], "--join", ",".join(others)]
        if name in self.servers:
            words += ["--directory", str(self.directory(name)), "--expect", str(len(self.servers))]
        return [words]

    def directory(self, name: str) -> Path:
        """Return a server's data directory."""
        return self.folder / f"{name}.disk"

    def start(self, name: str) -> None:
        """Start a host's processes."""
        first = [*self.hosts.inside(name), sys.executable, "-m", "tests.nemesis.host"]
        with self.log(name).open("ab") as log:
            self._processes[name] = [
                subprocess.Popen([*first, *words], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
                for words in self.lines(name)
            ]

    def log(self, name: str) -> Path:
        """Return the log of a host."""
        return self.folder / f"{name}.log"

    def send(self, name: str, number: int) -> None:
        """Send a host's processes a signal."""
        for process in self._processes[name]:
            os.kill(process.pid, number)

    def kill(self, *names: str) -> None:
        """Kill all processes of the named hosts simultaneously."""
        processes = [process for name in names for process in self._processes.pop(name)]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def stop(self, name: str) -> None:
        """Stop a host's server with SIGTERM, and kill its other processes."""
        self._processes[name][0].terminate()
        self._processes[name][0].wait(timeout=30)
        self.kill(name)

    def wait_until_ready(self) -> None:
        """Give the servers time to rejoin the cluster."""
        time.sleep(RESTART_PAUSE)

    def settle(self) -> None:
        """Wait until the cluster tolerates the next fault, if this kind of cluster can tell."""

    def revive(self) -> list[str]:
        """Restart every host on which a process has exited, and return those hosts' names."""
        ended = [
            name
            for name, processes in self._processes.items()
            if any(process.poll() is not None for process in processes)
        ]
        for name in ended:
            self.kill(name)
            self.start(name)
        return ended

    def forget_unsynced(self, name: str, rng: Random) -> int:
        """Undo a killed server's unsynced writes, and return their number."""
        return disk.forget(self.folder / f"{name}.journal", rng)

    def set_voting(self, name: str, *, votes: bool) -> None:
        """Promote or demote a server, if this kind of cluster has operator-assigned voters."""

    def remove_member(self, name: str) -> None:
        """Remove a server from the cluster, if this kind of cluster has a command for that."""

    def add_member(self, name: str) -> None:
        """Add a server that is about to start, if this kind of cluster has a command for that."""

    def renewing_leases(self) -> AbstractContextManager[object]:
        """Renew many leases during the block, if this kind of cluster has leases."""
        return nullcontext()

    def leader(self) -> str:
        """Return the server whose log reports leadership in the highest term."""
        terms = {
            name: max(
                map(int, re.findall(r"LEADS in term (\d+)", self.log(name).read_text())), default=0
            )
            for name in self.servers
        }
        return max(terms, key=lambda name: terms[name])

    def keys(self, prefix: str) -> list[str]:
        """Return the keys that the store has now."""
        printed = self.ask("shoal", "kv", "export", prefix, "--at", self.hosts.address["s1"])
        return re.findall(r'"key": "(.*)"', printed)

    def ask(self, program: str, *words: str) -> str:
        """Run a command on a server, and return what it prints."""
        run = [sys.executable, "-m", "shoal"] if program == "shoal" else [program]
        line: Sequence[str] = [*self.hosts.inside(self.servers[0]), *run, *words]
        done = subprocess.run(line, check=True, capture_output=True, text=True, timeout=60)
        return done.stdout

    def close(self) -> None:
        """Stop all processes and remove the hosts."""
        self.kill(*list(self._processes))
        self.hosts.close()


class EtcdCluster(Cluster):
    """`shoal etcd` servers, with clients on each host."""

    added: frozenset[str] = frozenset()

    def remove_member(self, name: str) -> None:
        """See `Cluster`."""
        for line in self._member(name, "list").splitlines():
            if line.split(", ")[2] == name:
                self._member(name, "remove", line.split(", ")[0])

    def add_member(self, name: str) -> None:
        """See `Cluster`."""
        self._member(name, "add", name, f"--peer-urls=http://{self.hosts.address[name]}:2380")
        self.added |= {name}

    def _member(self, subject: str, *words: str) -> str:
        other = next(server for server in self.servers if server != subject)
        at = f"{self.hosts.address[other]}:2379"
        return self.ask("etcdctl", "--endpoints", at, "--command-timeout=30s", "member", *words)

    @contextmanager
    def renewing_leases(self) -> Iterator[None]:
        """See `Cluster`."""
        line = [
            *self.hosts.inside(self.clients[0]),
            sys.executable,
            "-m",
            "tests.nemesis.etcd_leases",
        ]
        line += [f"{self.hosts.address[self.leader()]}:2379", str(self.folder)]
        with subprocess.Popen(line) as client:
            yield
        assert client.returncode == 0

    def lines(self, name: str) -> list[list[str]]:
        """See `Cluster`."""
        address = self.hosts.address
        # Its own server first, if there is one.
        order = sorted(self.servers, key=lambda server: server != name)
        clients = ["etcd", f"{name}.clients", str(self.folder), "--seed", str(self.seed)]
        clients += ["--join", ",".join(f"{address[server]}:2379" for server in order)]
        if name not in self.servers:
            return [clients]
        ours = f"http://{address[name]}"
        cluster = ",".join(f"{server}=http://{address[server]}:2380" for server in self.servers)
        server = ["command", name, str(self.folder), "--directory", str(self.directory(name))]
        server += ["etcd", "--name", name, "--data-dir", str(self.directory(name))]
        server += ["--listen-client-urls", f"{ours}:2379"]
        server += ["--advertise-client-urls", f"{ours}:2379"]
        server += ["--listen-peer-urls", f"{ours}:2380"]
        server += ["--initial-advertise-peer-urls", f"{ours}:2380", "--initial-cluster", cluster]
        server += ["--initial-cluster-state", "existing" if name in self.added else "new"]
        return [server, clients]

    def keys(self, prefix: str) -> list[str]:
        """See `Cluster`."""
        at = f"{self.hosts.address['s1']}:2379"
        return self.ask(
            "etcdctl", "--endpoints", at, "get", "--prefix", prefix, "--keys-only"
        ).split()


class ZookeeperCluster(Cluster):
    """`shoal zookeeper` servers, with clients on each host."""

    observer: str | None = None

    def set_voting(self, name: str, *, votes: bool) -> None:
        """Change a server's role in every `zoo.cfg`, and restart the servers one at a time."""
        self.observer = None if votes else name
        for server in self.servers:
            self.kill(server)
            self.start(server)
            time.sleep(RESTART_PAUSE)

    def lines(self, name: str) -> list[list[str]]:
        """See `Cluster`."""
        address = self.hosts.address
        order = sorted(self.servers, key=lambda server: server != name)
        clients = ["zookeeper", f"{name}.clients", str(self.folder), "--seed", str(self.seed)]
        clients += ["--join", ",".join(f"{address[server]}:2181" for server in order)]
        if name not in self.servers:
            return [clients]
        directory = self.directory(name)
        directory.mkdir(exist_ok=True)
        (directory / "myid").write_text(f"{name[1:]}\n")
        lines = [f"dataDir={directory}", "clientPort=2181", "tickTime=2000"]
        for each in self.servers:
            role = "observer" if each == self.observer else "participant"
            lines.append(f"server.{each[1:]}={address[each]}:2888:3888:{role}")
        file = self.folder / f"{name}.cfg"
        file.write_text("\n".join(lines) + "\n")
        server = ["command", name, str(self.folder), "--directory", str(directory)]
        return [[*server, "zookeeper", str(file)], clients]

    def keys(self, prefix: str) -> list[str]:
        """See `Cluster`."""
        at, path = f"{self.hosts.address['s1']}:2181", f"/{prefix.rstrip('/')}"
        script = "import sys; from kazoo.client import KazooClient as C; c = C(sys.argv[1]); "
        script += "c.start(60); c.sync(sys.argv[2]); print(*c.get_children(sys.argv[2])); c.stop()"
        return [
            f"{prefix}{key}" for key in self.ask(sys.executable, "-c", script, at, path).split()
        ]


class ServiceCluster(Cluster):
    """The servers of `service/`, with clients on each host."""

    # An election takes up to two seconds, and a split vote as long again.
    gaps_max: ClassVar[Mapping[str, float]] = {
        **dict.fromkeys(("halves", "mute", "kill", "pause", "replace", "disk"), 5.0),
        **dict.fromkeys(("stall", "slow", "full", "rolling"), 2.0),
    }
    recovery_max = 15.0

    def __init__(self, folder: Path, seed: int, tag: str = "shoal-service") -> None:
        script = ROOT / "tests/nemesis/service/secrets.sh"
        subprocess.run(script, cwd=folder, check=True, stderr=subprocess.DEVNULL)
        super().__init__(folder, seed, tag)

    def lines(self, name: str) -> list[list[str]]:
        """See `Cluster`."""
        address = self.hosts.address
        clients = ["service", f"{name}.clients", str(self.folder), "--seed", str(self.seed)]
        clients += ["--join", self._urls(name)]
        if name not in self.servers:
            return [clients]
        directory = str(self.directory(name))
        server = ["server", name, str(self.folder), "--directory", directory, name, directory]
        server += [f"{address[each]}:7000" for each in (name, *self.servers)]
        return [[*server, f"--secrets={self.folder / 'secrets'}"], clients]

    def _urls(self, first: str) -> str:
        order = sorted(self.servers, key=lambda server: server != first)
        return ",".join(f"{each}=https://{self.hosts.address[each]}:7002" for each in order)

    def leader(self) -> str:
        """See `Cluster`."""
        logs = "".join(self.log(name).read_text() for name in self.servers)
        found = re.findall(r"the leader is '(\w+)\.\w+' in term (\d+)", logs)
        return str(max(found, key=lambda each: int(each[1]))[0])

    def wait_until_ready(self) -> None:
        """Wait until `curl` finds every server ready, as a deployment's readiness check does."""
        secrets = self.folder / "secrets"
        words = ["--fail", "--insecure", "--noproxy", "*", "--max-time", "5", "--retry", "60"]
        words += ["--retry-all-errors", "--retry-delay", "1"]
        words += ["--cert", str(secrets / "client.crt"), "--key", str(secrets / "client.key")]
        for name in self.servers:
            self.ask("curl", *words, f"https://{self.hosts.address[name]}:7002/ready")

    settle = wait_until_ready

    def keys(self, prefix: str) -> list[str]:
        """See `Cluster`."""
        words = ["-m", "tests.nemesis.service_store", str(self.folder), self._urls("s1"), prefix]
        return self.ask(sys.executable, *words).split()


KINDS: dict[str, type[Cluster]] = {
    "node": Cluster,
    "etcd": EtcdCluster,
    "zookeeper": ZookeeperCluster,
    "service": ServiceCluster,
}
