"""Runs Consul agents as processes that tests can kill, restart, overload and measure."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Self
from urllib.request import urlopen

from tests.support.ports import free_port

#: Seconds until there must be a leader.
TIMEOUT = 180.0


class Solo:
    """A context manager that runs a single-agent cluster without persistent state.

    Attributes:

        ports: The agent's ports, by Consul option name.
        url: The agent's HTTP URL.
        process: The agent's process.
    """

    def __init__(self) -> None:
        names = ("http", "dns", "server", "serf-lan", "serf-wan")
        self.ports = {name: free_port() for name in names}
        self.url = f"http://127.0.0.1:{self.ports['http']}"

    def __enter__(self) -> Self:
        options = [word for name, at in self.ports.items() for word in (f"-{name}-port", str(at))]
        command = [sys.executable, "-m", "shoal", "consul", "agent", "-dev", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        until = time.monotonic() + TIMEOUT
        while not ask(f"{self.url}/v1/catalog/nodes"):
            assert self.process.poll() is None, "the agent has ended"
            assert time.monotonic() < until, "there is no leader"
            time.sleep(0.05)
        return self

    def __exit__(self, *error: object) -> None:
        self.process.kill()
        self.process.wait()


def ask(url: str, within: float = TIMEOUT) -> Any:
    """Return an agent's parsed JSON response, or None if the request fails."""
    try:
        with urlopen(url, timeout=within) as answer:
            return json.load(answer)
    except OSError:
        return None


class Trio:
    """A context manager that runs three servers.

    Args:

        directory: The directory for the servers' files.
        module: The module to run in each process, instead of the agent's usual command.
        settings: Overrides of the default configuration.

    Attributes:

        ports: Each server's HTTP port.
        processes: Each server's current process.
    """

    def __init__(self, directory: Path, module: str = "", **settings: Any) -> None:
        program = [module] if module else ["shoal", "consul"]
        gossip = [free_port() for _ in range(3)]
        self.ports = [free_port() for _ in range(3)]
        self.processes: list[subprocess.Popen[bytes]] = []
        self._commands = []
        self._directory = directory
        for number, (lan, http) in enumerate(zip(gossip, self.ports, strict=True)):
            configuration = {
                "server": True,
                "bootstrap_expect": 3,
                "node_name": f"s{number}",
                "bind_addr": "127.0.0.1",
                "performance": {"raft_multiplier": 1},
                "data_dir": str(directory / f"s{number}"),
                "retry_join": [f"127.0.0.1:{port}" for port in gossip],
                "ports": {"http": http, "dns": -1, "server": 0, "serf_lan": lan, "serf_wan": -1},
            }
            file = directory / f"s{number}.json"
            file.write_text(json.dumps(configuration | settings))
            command = [sys.executable, "-m", *program, "agent", "-config-file", str(file)]
            self._commands.append(command)

    def __enter__(self) -> Self:
        for number in range(3):
            self.start(number)
        return self

    def __exit__(self, *error: object) -> None:
        for number in range(len(self.processes)):
            self.kill(number)

    def start(self, number: int) -> None:
        """Start or restart a server."""
        with (self._directory / f"s{number}.log").open("ab") as log:
            started = subprocess.Popen(self._commands[number], stdout=log, stderr=log)
        if number < len(self.processes):
            self.processes[number] = started
        else:
            self.processes.append(started)

    def kill(self, number: int) -> None:
        """Kill a server without a graceful shutdown."""
        self.processes[number].kill()
        self.processes[number].wait()

    def ask(self, number: int, path: str) -> Any:
        """Return a server's parsed JSON response, or None if the request fails."""
        return ask(f"http://127.0.0.1:{self.ports[number]}{path}", 10.0)

    def leader(self) -> int:
        """Wait until all servers agree on a leader, and return that server's number."""
        until = time.monotonic() + TIMEOUT
        while time.monotonic() < until:
            told = {self.ask(number, "/v1/status/leader") for number in range(3)}
            if len(told) == 1 and told.isdisjoint({None, ""}):
                peers = self.ask(0, "/v1/operator/raft/configuration") or {"Servers": []}
                for each in peers["Servers"]:
                    if each["Leader"]:
                        return int(each["Node"].removeprefix("s"))
            assert all(each.poll() is None for each in self.processes), "a server has ended"
            time.sleep(0.02)
        raise TimeoutError("there is no leader")
