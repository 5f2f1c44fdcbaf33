"""`shoal consul agent` as a process."""

from __future__ import annotations

import os
import re
import resource
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from shoal.runtime.servers.consul.command.client import Client, RequestError, Target
from tests.support.ports import free_port

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_the_program_introduces_itself_and_runs(tmp_path: Path) -> None:
    number = tmp_path / "pid"
    ports = [f"-{name}-port=0" for name in ("http", "dns", "server", "serf-lan", "serf-wan")]
    command = [sys.executable, "-m", "shoal", "consul", "agent", "-dev", "-node=n1", *ports]
    command.append(f"-pid-file={number}")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as agent:
        assert agent.stdout is not None
        said = "".join(next(agent.stdout) for _ in range(11))
        next(line for line in agent.stdout if "Consul agent running!" in line)
        os.kill(int(number.read_text()), signal.SIGTERM)
        agent.stdout.read()

    port = r"[1-9]\d{3,4}"
    assert re.fullmatch(
        rf"""==> Starting Consul agent...
           Version: '1\.10\.0-shoal'
           Node ID: '[-0-9a-f]{{36}}'
         Node name: 'n1'
        Datacenter: 'dc1' \(Segment: '<all>'\)
            Server: true \(Bootstrap: true\)
       Client Addr: \[127\.0\.0\.1\] \(HTTP: {port}, HTTPS: -1, xDS: -1, DNS: {port}\)
      Cluster Addr: 127\.0\.0\.1 \(LAN: {port}, WAN: {port}\)
           Encrypt: Gossip: false, TLS-Outgoing: false, TLS-Incoming: false, Auto-Encrypt-TLS: false


""",
        said,
    )
    assert agent.returncode == 1  # a server that is only stopped
    assert not number.exists()


@pytest.mark.slow
def test_an_agent_that_cannot_listen_names_the_flag_to_change() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        ports = [f"-{name}-port=0" for name in ("http", "dns", "server", "serf-wan")]
        command = [sys.executable, "-m", "shoal", "consul", "agent", "-dev", *ports]
        command.append(f"-serf-lan-port={port}")
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)

    assert done.returncode == 1
    assert done.stderr == (
        f"==> can't listen on 127.0.0.1:{port}: Address already in use; "
        "set -bind to another address\n"
    )


@pytest.mark.slow
def test_an_agent_recovers_when_its_full_disk_has_space_again(tmp_path: Path) -> None:
    """A limit for the sizes of its files stands for the disk."""
    ports = {name: free_port() for name in ("http", "dns", "server", "serf-lan", "serf-wan")}
    options = [f"-{name}-port={port}" for name, port in ports.items()]
    options += ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", f"-data-dir={tmp_path}"]
    settings = tmp_path / "quick.json"
    settings.write_text('{"performance": {"raft_multiplier": 1}}')
    options.append(f"-config-file={settings}")
    command = [sys.executable, "-m", "shoal", "consul", "agent", *options]
    client = Client(Target(address=f"127.0.0.1:{ports['http']}"))

    def put(key: str, value: bytes) -> bool:
        with suppress(RequestError):
            return bool(client.ask("PUT", f"/v1/kv/{key}", value).json)
        return False

    def until_put(key: str) -> None:
        deadline = time.monotonic() + 60
        while not put(key, b"small"):
            assert time.monotonic() < deadline
            time.sleep(0.1)

    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as agent:
        try:
            until_put("before")
            _, hard = resource.prlimit(agent.pid, resource.RLIMIT_FSIZE)
            resource.prlimit(agent.pid, resource.RLIMIT_FSIZE, (100_000, hard))
            assert not put("large", bytes(200_000))
            resource.prlimit(agent.pid, resource.RLIMIT_FSIZE, (hard, hard))

            until_put("after")
            assert client.get("/v1/kv/", keys="") == ["after", "before"]
        finally:
            agent.terminate()
