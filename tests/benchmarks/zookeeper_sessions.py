"""Measure the CPU and memory use of idle sessions, each with a watch, on `shoal zookeeper`.

python -m tests.benchmarks.zookeeper_sessions [SESSIONS]
"""

from __future__ import annotations

import asyncio
import os
import struct
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Final

from shoal.zookeeper.wire.jute import pack_buffer, pack_int
from shoal.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.packets import packed
from tests.support.ports import free_port

#: The duration of the measurement and the ping interval, in seconds. The ping interval is a third
#: of the session timeout.
SECONDS: Final = 20.0
PAUSE: Final = 10.0

#: The number of sessions that connect concurrently.
TOGETHER: Final = 200

CONNECT: Final = struct.pack(">iqiq", 0, 0, 30_000, 0) + pack_buffer(bytes(16)) + b"\0"
PING: Final = pack_buffer(pack_int(-2) + pack_int(Op.PING))


class Client(asyncio.Protocol):
    """A session that sets a watch."""

    def __init__(self, number: int, ready: asyncio.Future[None]) -> None:
        self.watch = packed(Op.EXISTS, {"path": f"/n{number}", "watch": True})
        self.ready = ready
        self.answers = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        transport.write(pack_buffer(CONNECT))

    def data_received(self, _: bytes) -> None:
        self.answers += 1
        if self.answers == 1:
            request = pack_int(1) + pack_int(Op.EXISTS) + self.watch
            self.transport.write(pack_buffer(request))
        elif self.answers == 2:
            self.ready.set_result(None)


def used(process: int) -> tuple[float, float]:
    """Return a process's CPU seconds and resident memory in megabytes."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    pages = int(Path(f"/proc/{process}/statm").read_text().split()[1])
    seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return seconds, pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def _same(client: Client) -> Client:
    return client


async def measure(port: int, process: int, count: int) -> None:
    """Open `count` sessions, and print the server's CPU and memory use while they only ping."""
    loop = asyncio.get_running_loop()
    _, empty = used(process)
    clients = [Client(number, loop.create_future()) for number in range(count)]
    for first in range(0, count, TOGETHER):
        part = clients[first : first + TOGETHER]
        makers = [partial(_same, client) for client in part]
        await asyncio.gather(
            *(loop.create_connection(maker, "127.0.0.1", port) for maker in makers)
        )
        await asyncio.gather(*(client.ready for client in part))
    (before, memory), began, sent = used(process), loop.time(), 0
    while (passed := loop.time() - began) < SECONDS:
        while sent < passed / PAUSE * count:
            clients[sent % count].transport.write(PING)
            sent += 1
        await asyncio.sleep(0.01)
    share = (used(process)[0] - before) / passed
    print(f"{count} sessions: {share:.1%} of a core, {(memory - empty) / count * 1000:.1f} KB each")


def main() -> None:
    """Parse the command line and run the benchmark."""
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "zoo.cfg"
        address = f"clientPort={port}\nclientPortAddress=127.0.0.1\n"
        file.write_text(f"dataDir={folder}/data\nmaxClientCnxns=0\n{address}")
        line = [sys.executable, "-m", "shoal", "zookeeper", str(file)]
        process = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(3)
        try:
            asyncio.run(measure(port, process.pid, count))
        finally:
            process.terminate()
            process.wait()


if __name__ == "__main__":
    main()
