"""Server processes on loopback, with their peak memory and disk use. Needs Linux's /proc."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tests.support.ports import free_place, free_port

ROOT = Path(__file__).parents[2]
MB = 1_000_000


async def until(condition):
    """Wait for an async condition; the caller's overall timeout bounds the wait."""
    while not await condition():  # noqa: ASYNC110
        await asyncio.sleep(0.2)


async def shoal_store(*words):
    """Run `shoal store`, and return its output."""
    command = [sys.executable, "-m", "shoal", "store", *map(str, words)]
    done = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, timeout=180, check=False
    )
    assert done.returncode == 0 or "--json" in words, f"shoal store {words}: {done.stderr}"
    return done.stdout


class Server:
    def __init__(self, folder, name):
        self.name, self.directory, self.log = name, folder / name, folder / f"{name}.log"
        self.address, self.page = free_place(), free_port()
        self.process = None
        self.memory = self.disk = 0  # the peaks since the last start, in bytes

    def start(self, expect, seeds):
        words = [self.name, self.directory, self.address, self.page, expect, *seeds]
        self.memory = self.disk = 0
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "tests.soak.server", *map(str, words)],
                cwd=ROOT,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )

    async def stop(self, number=signal.SIGTERM):
        self.measure()
        process, self.process = self.process, None
        process.send_signal(number)
        try:
            code = await asyncio.to_thread(process.wait, 60)
        finally:
            process.stdin.close()
        assert code == (0 if number == signal.SIGTERM else -number), (
            f"{self.name}: exit code {code}"
        )

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.communicate()
            self.process = None

    def measure(self):
        assert self.process.poll() is None, f"{self.name} exited with {self.process.returncode}"
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        self.memory = 1024 * int(re.search(r"VmHWM:\s*(\d+)", status)[1])
        size = 0
        for path in self.directory.glob("store/*"):
            with suppress(FileNotFoundError):
                size += path.stat().st_size
        self.disk = max(self.disk, size)

    async def is_ready(self):
        self.measure()
        with suppress(OSError):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.page)
            try:
                writer.write(b"GET /ready HTTP/1.0\r\n\r\n")
                return b" 200 " in await reader.readline()
            finally:
                writer.close()
        return False


class Cluster:
    """Servers under a memory limit, which applies to the peak resident size, as in a container."""

    def __init__(self, folder, memory_max, disk_max):
        self.folder, self.memory_max, self.disk_max = folder, memory_max, disk_max
        self.servers = {}
        self.memory = self.disk = 0

    @property
    def running(self):
        return [server for server in self.servers.values() if server.process is not None]

    @property
    def url(self):
        return "shoal://" + ",".join(server.address for server in self.running)

    async def start(self, *names):
        servers = [self.servers.setdefault(name, Server(self.folder, name)) for name in names]
        seeds = [server.address for server in (*self.running, *servers)]
        for server in servers:
            server.start(3, [seed for seed in seeds if seed != server.address])
        for server in servers:
            await until(server.is_ready)

    async def command(self, *words):
        return await shoal_store(*words, "--at", self.url, "--timeout", "60")

    async def settle(self, voters):
        """Wait until exactly the running servers are healthy voters; return the leader's name."""
        status = {}

        async def is_settled():
            status.update(json.loads(await self.command("status", "--json") or "{}"))
            found = [each for each in status.get("servers", ()) if each["role"] != "none"]
            healthy = {each["name"] for each in found if not each["problem"]}
            is_complete = healthy == {server.name for server in self.running}
            return is_complete and status["failure_tolerance"] == voters // 2 == len(found) // 2

        await until(is_settled)
        assert len(self.running) == voters
        return status["leader"]

    async def enforce_limits(self):
        while True:
            for server in self.running:
                server.measure()
                self.memory, self.disk = (
                    max(self.memory, server.memory),
                    max(self.disk, server.disk),
                )
                assert self.memory <= self.memory_max, f"{server.name}: {self.memory // MB} MB RSS"
                assert self.disk <= self.disk_max, f"{server.name}: {self.disk // MB} MB on disk"
            await asyncio.sleep(0.2)
