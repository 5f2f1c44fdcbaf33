"""ClickHouse replicates its tables through `shoal zookeeper` servers, whose leader is killed."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.ports import free_port

pytestmark = pytest.mark.interop

TIMEOUT = 60.0

SERVER, CLIENT = shutil.which("clickhouse-server"), shutil.which("clickhouse-client")

CONFIG = """<yandex>
 <logger><level>warning</level><console>1</console></logger>
 <tcp_port>{port}</tcp_port><interserver_http_port>{other}</interserver_http_port>
 <interserver_http_host>127.0.0.1</interserver_http_host><listen_host>127.0.0.1</listen_host>
 <mark_cache_size>33554432</mark_cache_size><path>{path}/data/</path><tmp_path>{path}/tmp/</tmp_path>
 <users_config>users.xml</users_config><default_profile>default</default_profile>
 <zookeeper>{nodes}<session_timeout_ms>10000</session_timeout_ms></zookeeper>
</yandex>"""

USERS = """<yandex><profiles><default/></profiles>
<users><default><password></password><networks><ip>127.0.0.1</ip></networks><profile>default</profile>
<quota>default</quota></default></users><quotas><default/></quotas></yandex>"""


class Ensemble:
    """Three servers of ours."""

    def __init__(self, folder: Path) -> None:
        self.ports = [free_port() for _ in range(3)]
        places = [f"server.{n}=127.0.0.1:{free_port()}:{free_port()}" for n in (1, 2, 3)]
        self.processes: list[subprocess.Popen[bytes]] = []
        for number, port in enumerate(self.ports, 1):
            data = folder / f"zk{number}"
            data.mkdir()
            (data / "myid").write_text(f"{number}\n")
            config = folder / f"zk{number}.cfg"
            lines = [f"dataDir={data}", f"clientPort={port}", "4lw.commands.whitelist=*", *places]
            config.write_text("\n".join(lines))
            line = [sys.executable, "-m", "shoal", "zookeeper", str(config)]
            with (folder / f"zk{number}.log").open("wb") as log:
                self.processes.append(subprocess.Popen(line, stdout=log, stderr=log))

    def leader(self) -> int:
        """Return which server leads."""
        until = time.monotonic() + TIMEOUT
        while time.monotonic() < until:
            for number, port in enumerate(self.ports):
                if "Mode: leader" in ask(port, b"srvr"):
                    return number
            time.sleep(0.1)
        raise AssertionError("nobody leads")

    def close(self) -> None:
        """End all servers."""
        for process in self.processes:
            process.kill()
            process.wait()


def ask(port: int, word: bytes) -> str:
    """Ask a server by four letters."""

    try:
        with socket.create_connection(("127.0.0.1", port), 5) as connection:
            connection.sendall(word)
            return connection.recv(4096).decode()
    except OSError:
        return ""


class ClickHouse:
    """One server of ClickHouse."""

    def __init__(self, folder: Path, ensemble: Ensemble) -> None:
        folder.mkdir()
        assert SERVER is not None
        self.port = free_port()
        nodes = "".join(
            f"<node><host>127.0.0.1</host><port>{port}</port></node>" for port in ensemble.ports
        )
        text = CONFIG.format(port=self.port, other=free_port(), path=folder, nodes=nodes)
        (folder / "config.xml").write_text(text)
        (folder / "users.xml").write_text(USERS)
        with (folder / "log").open("wb") as log:
            line = [SERVER, f"--config-file={folder / 'config.xml'}"]
            self.process = subprocess.Popen(line, stdout=log, stderr=log, cwd=folder)

    def ask(self, query: str, *, again: bool = False) -> str:
        """Run a query; if wished until it succeeds."""
        assert CLIENT is not None
        line = [CLIENT, "--host", "127.0.0.1", "--port", str(self.port), "--query", query]
        until = time.monotonic() + TIMEOUT
        while True:
            done = subprocess.run(line, check=False, capture_output=True, text=True)
            if done.returncode == 0:
                return done.stdout.strip()
            assert again, done.stderr
            assert time.monotonic() < until, done.stderr
            time.sleep(0.2)

    def close(self) -> None:
        """End it."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()


@pytest.fixture
def replicas(tmp_path: Path) -> Iterator[tuple[Ensemble, ClickHouse, ClickHouse]]:
    if SERVER is None or CLIENT is None:
        pytest.skip("needs Debian's clickhouse-server and clickhouse-client")
    with ExitStack() as stack:
        ensemble = Ensemble(tmp_path)
        stack.callback(ensemble.close)
        ensemble.leader()
        servers = [ClickHouse(tmp_path / name, ensemble) for name in ("one", "two")]
        for server in servers:
            stack.callback(server.close)
        yield ensemble, servers[0], servers[1]


def test_both_replicas_have_every_row_though_the_leader_was_killed(
    replicas: tuple[Ensemble, ClickHouse, ClickHouse],
) -> None:
    ensemble, one, two = replicas
    for server, name in ((one, "one"), (two, "two")):
        server.ask("SELECT 1", again=True)
        server.ask(
            "CREATE TABLE t (d Date, n UInt32) ENGINE = "
            f"ReplicatedMergeTree('/clickhouse/t', '{name}') PARTITION BY d ORDER BY n",
            again=True,
        )
    for number in range(20):
        if number == 7:
            ensemble.processes[ensemble.leader()].kill()
        (one, two)[number % 2].ask(f"INSERT INTO t VALUES ('2026-01-01', {number})", again=True)

    for server in (one, two):
        server.ask("SYSTEM SYNC REPLICA t", again=True)
        assert server.ask("SELECT groupArray(n) FROM (SELECT n FROM t ORDER BY n)") == str(
            list(range(20))
        ).replace(" ", "")
