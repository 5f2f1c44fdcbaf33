"""The commands from Consul tutorials print the same output as with HashiCorp's Consul.

The recorded sessions are replayed verbatim, except for ports. The comparison ignores values that
vary between runs: IDs, times, ports, indexes and the order of results.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.runtime.consul.recorded import RECORDS
from tests.support.ports import free_port

SESSIONS = RECORDS / "introductions.md"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("dig"), reason="`dig` is not installed (Debian: dnsutils)"),
    pytest.mark.skipif(not shutil.which("curl"), reason="`curl` is not installed"),
    pytest.mark.real_time,
]

#: Seconds after which an answer that isn't the recorded one never will be.
TIMEOUT = 60.0

#: Where the record tells that something happens besides.
MORE_NODES = "two more nodes, registered in the catalog"
THREE_NODES = "Three nodes have the service, registered in the catalog."
FAILING = "# now the check fails"
#: The answer before this depends on when a check runs first.
EITHER = "A check first runs at a random moment"

VARIABLE = [
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "ID"),
    (r'("Port":|"port":"|"wan_join_port":")[1-9]\d{4}', r"\1PORT"),
    (r'("(?:Create|Modify)Index": ?)[1-9]\d*', r"\1INDEX"),
    (r"(DiG ).*?( <<>>)", r"\1VERSION\2"),
    (r"(, id: |Query time: |WHEN: ).*", r"\1..."),
]


class Health(BaseHTTPRequestHandler):
    """Answers that all is well, until it isn't."""

    status = 200

    def do_GET(self) -> None:
        self.send_response(self.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Say nothing."""


class Terminal:
    """Types commands at an agent, whose ports stand in for the usual ones."""

    def __init__(self, directory: Path, ports: dict[str, int]) -> None:
        self.directory = directory
        self.ports = ports
        self.url = f"http://127.0.0.1:{ports['8500']}"
        program = f"{sys.executable} -m shoal consul"
        self._functions = (
            f'consul() {{ {program} "$@"; }}\n'
            # Without a server, `dig` asks the agent.
            'dig() { case "$1" in @*) command dig "$@";;'
            f' *) command dig @127.0.0.1 -p {ports["8600"]} "$@";; esac; }}\n'
        )
        self._environment = os.environ | {
            "CONSUL_HTTP_ADDR": self.url,
            "HOME": str(directory),  # where nobody's .curlrc or .digrc is
        }

    def here(self, text: str) -> str:
        """Return what was recorded, with our ports and folders."""
        for usual, ours in self.ports.items():
            text = re.sub(rf"(localhost:|-p |127\.0\.0\.1[:#]){usual}\b", rf"\g<1>{ours}", text)
        return text.replace("/etc/consul.d", f"{self.directory}/consul.d")

    def type(self, command: str) -> str:
        """Run a command; return what it prints, and its exit code if that isn't 0."""
        done = subprocess.run(
            ["bash", "-c", self._functions + command],
            cwd=self.directory,
            env=self._environment,
            stdout=subprocess.PIPE,
            # curl's progress was left out.
            stderr=subprocess.STDOUT if command.startswith("consul") else subprocess.DEVNULL,
            text=True,
            check=False,
        )
        return done.stdout + (f"\n[exit {done.returncode}]" if done.returncode else "")


def comparable(text: str) -> list[str]:
    """Return the lines of an answer without what differs from one run to the next."""
    for pattern, constant in VARIABLE:
        text = re.sub(pattern, constant, text)
    return sorted(line for line in text.splitlines() if line)


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    """Start what the sessions need: an agent, and something that answers its checks."""
    Health.status = 200
    health = ThreadingHTTPServer(("127.0.0.1", 0), Health)
    threading.Thread(target=health.serve_forever, daemon=True).start()
    ports = {"8500": free_port(), "8600": free_port(), "5000": health.server_port}
    for folder in ("conf", "consul.d"):
        (tmp_path / folder).mkdir()
    settings = {
        "node_name": "mi-control-01",
        "node_meta": {"rack": "r1"},
        "enable_local_script_checks": True,
        "ports": {"http": ports["8500"], "dns": ports["8600"]}
        | dict.fromkeys(("server", "serf_lan", "serf_wan"), 0),
        "bind_addr": "127.0.0.1",
        "server": True,
        "bootstrap_expect": 1,
        "performance": {"raft_multiplier": 1},
        "data_dir": str(tmp_path / "data"),
    }
    (tmp_path / "agent.json").write_text(json.dumps(settings))
    command = [sys.executable, "-m", "shoal", "consul", "agent"]
    command += [f"-config-file={tmp_path}/agent.json", f"-config-dir={tmp_path}/consul.d/../conf"]
    with (tmp_path / "log").open("w") as log, subprocess.Popen(command, stdout=log) as agent:
        terminal = Terminal(tmp_path, ports)
        while "consul" not in terminal.type(f"curl --silent {terminal.url}/v1/catalog/services"):
            assert agent.poll() is None, (tmp_path / "log").read_text()
        yield terminal
        agent.terminate()
    health.shutdown()
    health.server_close()


OTHERS = {"mi-control-02": "45.55.95.215", "mi-control-03": "45.55.162.9"}


def register(terminal: Terminal, service: dict[str, object], nodes: dict[str, str]) -> None:
    """Put a service on nodes into the catalog; a node without an address is there already."""
    for name, address in nodes.items():
        entry = {"Node": name, "Address": address, "SkipNodeUpdate": not address}
        request = urllib.request.Request(
            f"{terminal.url}/v1/catalog/register",
            json.dumps(entry | {"Service": service}).encode(),
            method="PUT",
        )
        urllib.request.urlopen(request).close()


def answered_as(terminal: Terminal, command: str, expected: str) -> tuple[list[str], list[str]]:
    """Type a command, again if it only asks and things still settle; return both answers."""
    asks = re.match(r"dig|curl(?!.* (--request|-X) )", command)
    deadline = time.monotonic() + (TIMEOUT if asks else 0)
    while True:
        found, wanted = comparable(terminal.type(command)), comparable(expected)
        if found == wanted or time.monotonic() > deadline:
            return found, wanted
        time.sleep(0.1)


def test_the_introductory_examples_match_the_actual_output(terminal: Terminal) -> None:
    text = terminal.here(SESSIONS.read_text())
    found = re.search(r"```json\n(.*?)```", text, re.DOTALL)
    assert found is not None
    (terminal.directory / "test.json").write_text(found[1])
    count = 0
    parts = re.split(r"^(?=\$ |\(|Three nodes)", text, flags=re.MULTILINE)
    for part, following in zip(parts, [*parts[1:], ""], strict=True):
        if part.startswith(f"({MORE_NODES}"):
            marathon = {"Service": "marathon", "Port": 8080, "Tags": ["admin"]}
            register(terminal, marathon, OTHERS)
        elif part.startswith(THREE_NODES):
            zookeeper = {"Service": "zookeeper", "Port": 2181}
            register(terminal, zookeeper, {"mi-control-01": ""} | OTHERS)
        if not part.startswith("$ ") or following.startswith(f"({EITHER}"):
            continue
        command, _, expected = part[2:].partition("\n")
        expected = re.split("^```", expected, flags=re.MULTILINE)[0]
        if command.startswith("cat "):  # the file is there before
            (terminal.directory / command.split()[1]).write_text(expected)
        if FAILING in command:
            Health.status = 500
        found_lines, wanted = answered_as(terminal, command, expected)
        assert found_lines == wanted, command
        count += 1

    assert count == text.count("\n$ ") - 1  # all but the one that may answer either way
