"""Print what three servers of `shoal zookeeper` do in a second, beside three of a real ZooKeeper.

Both sync each write to the disk, on the loopback, and are asked by the same client, in turn. Needs
Debian's `zookeeper`.

    python -m tests.benchmarks.bench_zookeeper [--rounds N] [--seconds S]
"""

from __future__ import annotations

import argparse
import asyncio
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from time import perf_counter
from typing import Final

from shoal.zookeeper.wire.jute import pack_buffer, pack_int
from shoal.zookeeper.wire.requests import Op
from tests.benchmarks.bench_etcd import CLIENTS, measure, show
from tests.shoal.ports import free_port
from tests.shoal.zookeeper.packets import packed

VALUE: Final = "x" * 256
GREETING: Final = struct.pack(">iqiq", 0, 0, 30_000, 0) + pack_buffer(bytes(16)) + b"\0"
REAL: Final = ["java", "-cp", "/etc/zookeeper/conf:/usr/share/java/*"]

Request = tuple[Op, bytes]


def write(number: int) -> Request:
    """Write one of a hundred nodes."""
    fields = {"path": f"/n{number % 100}", "data": VALUE, "version": -1}
    return Op.SET_DATA, packed(Op.SET_DATA, fields)


def read(number: int) -> Request:
    """Read one."""
    return Op.GET_DATA, packed(Op.GET_DATA, {"path": f"/n{number % 100}"})


def clickhouse(number: int) -> Request:
    """Do what a replicated table does: reads, and transactions that create and delete nodes."""
    if number % 3:
        return read(number)
    path = {"path": f"/t{number}"}
    parts = [["check", {"path": "/n1", "version": -1}], ["create", path | {"data": VALUE}]]
    return Op.MULTI, packed(Op.MULTI, {"ops": [*parts, ["delete", path | {"version": -1}]]})


WORK: Final = {"writes": write, "reads": read, "ClickHouse's mix": clickhouse}


class Asker(asyncio.Protocol):
    """A client with one request under way."""

    def __init__(self, work: Callable[[int], Request], numbers: Iterator[int]) -> None:
        self.work, self.numbers = work, numbers
        self.times: list[float] = []
        self.buffer, self.began = b"", 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        transport.write(pack_buffer(GREETING))

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        if len(self.buffer) < 4 + int.from_bytes(self.buffer[:4], "big"):
            return
        self.buffer = b""
        if self.began:
            self.times.append(perf_counter() - self.began)
        op, body = self.work(next(self.numbers))
        self.began = perf_counter()
        self.transport.write(pack_buffer(pack_int(1) + pack_int(op) + body))


class Ensemble:
    """Three servers."""

    def __init__(self, folder: Path, program: Sequence[str]) -> None:
        self.clients = [free_port() for _ in range(3)]
        lines = [f"server.{n}=127.0.0.1:{free_port()}:{free_port()}" for n in range(3)]
        self.processes = []
        for number, port in enumerate(self.clients):
            home = folder / str(number)
            home.mkdir()
            (home / "myid").write_text(str(number))
            keys = [f"dataDir={home}", f"clientPort={port}", "clientPortAddress=127.0.0.1"]
            keys += ["tickTime=2000", "initLimit=10", "syncLimit=5", "maxClientCnxns=0"]
            keys += ["admin.enableServer=false", *lines]
            (home / "zoo.cfg").write_text("\n".join(keys))
            with (home / "log").open("wb") as log:
                line = [*program, str(home / "zoo.cfg")]
                self.processes.append(subprocess.Popen(line, stdout=log, stderr=log))

    def leader(self) -> int:
        """Return the port of the leader, once there is one."""
        until = time.monotonic() + 60
        while time.monotonic() < until:
            for port in self.clients:
                with suppress(OSError), socket.create_connection(("127.0.0.1", port), 5) as asked:
                    asked.sendall(b"srvr")
                    if b"Mode: leader" in asked.makefile("rb").read():
                        return port
            time.sleep(0.1)
        raise TimeoutError("there is no leader")

    def close(self) -> None:
        """End them."""
        for process in self.processes:
            process.kill()
            process.wait()


def prepare(port: int) -> None:
    """Create the nodes."""
    with socket.create_connection(("127.0.0.1", port), 30) as client:
        client.sendall(pack_buffer(GREETING))
        client.recv(1000)
        for number in range(100):
            body = packed(Op.CREATE, {"path": f"/n{number}", "data": VALUE})
            client.sendall(pack_buffer(pack_int(1) + pack_int(Op.CREATE) + body))
            client.recv(1000)


def main() -> None:
    """Measure as the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each figure of a round")
    options = parser.parse_args()
    found: dict[tuple[str, int, str], list[tuple[float, float]]] = {}
    programs = {
        "ours": [sys.executable, "-m", "shoal", "zookeeper"],
        "ZooKeeper": [*REAL, "org.apache.zookeeper.server.quorum.QuorumPeerMain"],
    }
    for _ in range(options.rounds):
        for name, program in programs.items():
            with ExitStack() as stack:
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
                port = stack.enter_context(closing(Ensemble(folder, program))).leader()
                prepare(port)
                for what, work in WORK.items():
                    for clients in CLIENTS:
                        figures = asyncio.run(measure(port, work, clients, options.seconds, Asker))
                        found.setdefault((what, clients, name), []).append(figures)
    show(found, "ZooKeeper")


if __name__ == "__main__":
    main()
