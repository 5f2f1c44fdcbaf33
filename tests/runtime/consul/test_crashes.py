"""Three servers that are killed while clients read and write: nothing acknowledged is lost."""

from __future__ import annotations

import asyncio
import re
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, suppress
from itertools import pairwise
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest

from kvstore.testing import Operation, Read, Recorder, Registers, Verdict, Write, check
from tests.runtime.consul import lock_client, processes
from tests.runtime.consul.lock_client import LOCK_DELAY, TTL
from tests.runtime.consul.processes import Trio

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

CLIENTS = 8
KEYS = 32
#: Writes a second by all clients together, and reads for each of them.
WRITES = 200
READS = 0.4
#: Seconds of an election timeout, which Consul multiplies by its `raft_multiplier` of 1.
ELECTION = 1.0
#: Seconds without a write that the death of a leader may cost.
GAP_MAX = 3 * ELECTION
#: Seconds after which a client no longer waits for an answer.
TIMEOUT = 3.0
#: Seconds by which a busy machine may be late.
SLACK = 10.0


@pytest.fixture
def directory() -> Iterator[Path]:
    """Where servers keep their files: what a killed process has written stays, in memory too."""
    memory = Path("/dev/shm")
    with TemporaryDirectory(dir=memory if memory.is_dir() else None) as made:
        yield Path(made)


class Unreached(Exception):
    """A request was never sent."""


async def ask(port: int, method: str, path: str, body: str = "") -> tuple[int, str]:
    """Return status and text of an answer to a request that is sent once, and never again.

    Raises:
        Unreached: It was not sent.
        OSError: The outcome is unknown.
    """
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError as error:
        raise Unreached from error
    try:
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
        writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        answer = await reader.read()
    finally:
        writer.close()
    head, found, text = answer.decode().partition("\r\n\r\n")
    length = re.search(r"Content-Length: (\d+)", head)
    if not found or length is None or len(text) < int(length[1]):
        raise ConnectionError("half an answer")
    return int(head.split()[1]), text


class Clients:
    """Clients that read and write continuously, and their responses."""

    def __init__(self, ports: list[int]) -> None:
        self._ports = ports
        self._count = 0
        self._recorder = Recorder()
        # What surely had no effect: reads without an answer, and what reached no server.
        self._idle: set[int] = set()
        # When the newest of the acknowledged writes was sent.
        self._written = 0.0
        self.writes = 0

    async def work(self, name: int, rng: Random) -> None:
        """Read and write in turns, at any server; cancel it to end it."""
        life, pause = 0, CLIENTS / WRITES / (1 + READS)
        while True:
            begun = time.monotonic()
            writes = rng.random() * (1 + READS) < 1
            if not await self._one(
                (name, life), rng.randrange(KEYS), rng.choice(self._ports), writes
            ):
                life += 1  # the outcome is unknown, so continue as a new client
            await asyncio.sleep(max(0.0, begun + pause - time.monotonic()))

    async def _one(self, client: object, key: int, port: int, writes: bool) -> bool:
        """Write or read a key; return whether that was answered."""
        self._count += 1
        value, begun = str(self._count), time.monotonic()
        operation = self._recorder.called(client, Write(value, key) if writes else Read(key))
        try:
            async with asyncio.timeout(TIMEOUT):
                if writes:
                    status, text = await ask(port, "PUT", f"/v1/kv/k{key}", value)
                else:
                    status, text = await ask(port, "GET", f"/v1/kv/k{key}?raw&consistent")
        except (Unreached, OSError) as error:
            if not writes or isinstance(error, Unreached):
                self._idle.add(operation)
            return False
        if writes and (status, text) == (200, "true"):
            self._recorder.returned(operation)
            self._written = max(self._written, begun)
            self.writes += 1
        elif not writes and status in {200, 404}:
            self._recorder.returned(operation, text if status == 200 else None)
        else:
            assert status == 500, text
            if not writes:
                self._idle.add(operation)
            return False
        return True

    async def read_all(self) -> None:
        """Read every key."""
        async with asyncio.timeout(processes.TIMEOUT):
            for key in range(KEYS):
                while not await self._one("last", key, self._ports[key % 3], writes=False):
                    pass

    @property
    def operations(self) -> list[Operation]:
        """What was asked and answered."""
        every = enumerate(self._recorder.operations)
        return [each for number, each in every if number not in self._idle]

    async def written_after(self, moment: float) -> float:
        """Return how many seconds after a moment a write was acknowledged that came later."""
        async with asyncio.timeout(processes.TIMEOUT):
            while self._written <= moment:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return time.monotonic() - moment


@asynccontextmanager
async def at_work(trio: Trio) -> AsyncIterator[Clients]:
    """Have clients work for as long as the block lasts."""
    clients = Clients(trio.ports)
    tasks = [asyncio.create_task(clients.work(n, Random(n))) for n in range(CLIENTS)]
    try:
        yield clients
    finally:
        for task in tasks:
            task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.gather(*tasks)


async def ordeal(trio: Trio, say: Callable[[str], None]) -> tuple[Clients, float]:
    """Kill the leader and a follower, cut a leader off, and kill all.

    Returns:
        The clients, and how long the death of a leader kept them from writing.
    """
    gaps: list[float] = []
    async with at_work(trio) as clients:
        begun = time.monotonic()
        while clients.writes < 100:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        say(f"{clients.writes / (time.monotonic() - begun):.0f} writes a second")
        # A busy host may delay one election, but not every election.
        while not gaps or (gaps[-1] > GAP_MAX and len(gaps) < 5):
            leader = await asyncio.to_thread(trio.leader)
            trio.kill(leader)
            gaps.append(await clients.written_after(time.monotonic()))
            say(f"a write {gaps[-1]:.2f} s after the leader was killed")
            trio.start(leader)

        follower = (await asyncio.to_thread(trio.leader) + 1) % 3
        trio.kill(follower)
        say(f"{await clients.written_after(time.monotonic()):.2f} s after a follower was")
        trio.start(follower)

        leader = await asyncio.to_thread(trio.leader)
        trio.processes[leader].send_signal(signal.SIGUSR1)
        cut = await clients.written_after(time.monotonic() + ELECTION)
        say(f"{cut + ELECTION:.2f} s after the leader was cut off")
        trio.processes[leader].send_signal(signal.SIGUSR2)
        await asyncio.to_thread(trio.leader)
        await asyncio.sleep(0.5)

        for number in range(3):
            trio.kill(number)
        for number in range(3):
            trio.start(number)
        say(f"{await clients.written_after(time.monotonic()):.2f} s after all were started again")
        await asyncio.to_thread(trio.leader)
    await clients.read_all()
    return clients, min(gaps)


def test_no_acknowledged_write_is_lost(directory: Path) -> None:
    with Trio(directory, "tests.runtime.consul.severable") as trio:
        clients, gap = asyncio.run(ordeal(trio, print))
    operations = clients.operations

    answered = sum(each.returned is not None for each in operations)
    print(f"{answered} requests answered, {len(operations) - answered} writes of unknown fate")
    assert answered > 200
    assert gap < GAP_MAX
    report = check(Registers(), operations)
    assert report.verdict is Verdict.LEGAL, [part.window for part in report.illegal]


class LockClient:
    """A process that takes a lock again and again; see `lock_client`."""

    def __init__(self, port: int, name: str) -> None:
        command = [sys.executable, "-m", lock_client.__name__, f"http://127.0.0.1:{port}", name]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        # When it had the lock: from, until.
        self.terms: list[tuple[float, float]] = []

    def has_it(self) -> float:
        """Wait until it has the lock again; return since when."""
        assert self._process.stdout is not None
        if self.terms:
            said, until = self._process.stdout.readline().split()
            assert said == "gives"
            self.terms[-1] = self.terms[-1][0], float(until)
        said, since = self._process.stdout.readline().split()
        assert said == "has"
        self.terms.append((float(since), float("inf")))
        return float(since)

    def close(self) -> None:
        """End it, if it isn't over, and hear it no more."""
        self.kill()
        assert self._process.stdout is not None
        self._process.stdout.close()

    def kill(self) -> float:
        """End it as a loss of power does; return when it was gone."""
        self._process.kill()
        self._process.wait()
        gone = time.monotonic()
        if self.terms:
            self.terms[-1] = self.terms[-1][0], min(self.terms[-1][1], gone)
        return gone


def test_a_lock_has_one_holder_and_is_reacquired_when_the_holder_is_killed(directory: Path) -> None:
    with Trio(directory, session_ttl_min=f"{TTL}s") as trio, ExitStack() as stack:
        trio.leader()
        first, second = LockClient(trio.ports[0], "a"), LockClient(trio.ports[1], "b")
        for each in (first, second):
            stack.callback(each.close)
        for _ in range(3):
            first.has_it()
        killed = first.kill()
        while (taken := second.has_it()) < killed:
            pass

    terms = sorted(first.terms + second.terms)
    assert all(one[1] <= other[0] for one, other in pairwise(terms))
    waited = taken - killed - LOCK_DELAY
    print(f"the lock was free {waited:.1f} s and a lock-delay of {LOCK_DELAY} s later")
    # The holder renewed its session within the last third of its time; a leader gives it twice.
    assert TTL * 0.6 < waited < 2 * TTL + SLACK
