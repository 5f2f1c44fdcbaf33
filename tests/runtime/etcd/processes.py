"""Runs etcd servers as separate processes, and runs `etcdctl` against them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.support.ports import free_port


class Cluster:
    """Several server processes, each of which may be killed.

    Args:

        directory: The directory for the servers' data and logs.
        size: The number of servers.
        restore: A snapshot to restore before starting.
        program: The command that starts a server; `shoal etcd` by default.
        flags: Additional flags for all servers.
    """

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        *,
        restore: Path | None = None,
        program: Sequence[str] | None = None,
        flags: Sequence[str] = (),
    ) -> None:
        self.flags = flags
        self.scheme = "https" if any("--peer-cert-file" in flag for flag in flags) else "http"
        self.program = program or [sys.executable, "-m", "shoal", "etcd"]
        ports = [free_port() for _ in range(2 * size)]
        self.directory = directory
        self.clients, self.peers = ports[:size], ports[size:]
        self.processes: list[subprocess.Popen[bytes]] = []
        for number in range(size if restore is not None else 0):
            line = [*self.program, "restore", str(restore)]
            subprocess.run([*line, "--data-dir", str(directory / f"n{number}")], check=True)
        for number in range(size):
            self.processes.append(self.launch(number))

    def add(self) -> None:
        """Choose the ports of one more server."""
        self.clients.append(free_port())
        self.peers.append(free_port())

    def launch(self, number: int, *flags: str) -> subprocess.Popen[bytes]:
        """Start a server with its existing data directory."""
        peers = [f"{self.scheme}://127.0.0.1:{port}" for port in self.peers]
        names = [f"n{each}={url}" for each, url in enumerate(peers)]
        client = f"http://127.0.0.1:{self.clients[number]}"
        peer = peers[number]
        line = [*self.program, "--name", f"n{number}"]
        line += ["--data-dir", str(self.directory / f"n{number}")]
        line += ["--listen-client-urls", client, "--advertise-client-urls", client]
        line += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        line += ["--initial-cluster", ",".join(names), *self.flags, *flags]
        with (self.directory / f"n{number}.log").open("ab") as log:
            return subprocess.Popen(line, stdout=log, stderr=log)

    @property
    def endpoints(self) -> str:
        """The addresses for clients."""
        return ",".join(f"127.0.0.1:{port}" for port in self.clients)

    def ctl(self, *words: str, at: int | None = None, seconds: float = 60) -> str:
        """Run `etcdctl` until it succeeds, and return its output. `at` selects one server."""
        deadline = time.monotonic() + seconds
        while True:
            done = self.run(*words, at=at)
            if done.returncode == 0:
                return done.stdout
            assert time.monotonic() < deadline, done.stderr
            time.sleep(0.1)

    def run(self, *words: str, at: int | None = None) -> subprocess.CompletedProcess[str]:
        """Run `etcdctl` once."""
        endpoints = self.endpoints if at is None else f"127.0.0.1:{self.clients[at]}"
        line = ["etcdctl", "--endpoints", endpoints, *words]
        environment = os.environ | {"ETCDCTL_API": "3"}
        return subprocess.run(line, env=environment, capture_output=True, text=True, check=False)

    def leader(self) -> int:
        """Return the leader's number."""
        while True:
            lines = self.run("endpoint", "status").stdout.splitlines()
            for line in lines:
                place, *_, leads, _, _, _, _, _ = line.split(", ")
                if leads == "true":
                    return self.clients.index(int(place.rpartition(":")[2]))
            time.sleep(0.1)

    def close(self) -> None:
        """Kill all servers."""
        for process in self.processes:
            process.send_signal(signal.SIGKILL)
        for process in self.processes:
            process.wait()
