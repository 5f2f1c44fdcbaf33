"""A demonstration that kills and restarts three key-value servers under load.

At the end, the demonstration checks that the history of client operations is linearizable.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import msgpack

import raft
import shoal
from kvstore import Check, Put
from kvstore.testing import CompareAndSet, Read, Recorder, Registers, Verdict, Write, check, picture
from memberlist import Address
from shoal import timeouts
from shoal.net.addresses import format_address
from shoal.net.sockets import tcp_socket
from shoal.node.client.connection import ClientConnection
from shoal.node.embedded import EmbeddedNode
from shoal.node.wire.messages import Hello, RequestKind, encode_hello
from shoal.node.wire.responses import Answer, Done
from shoal.platforms import SHARES_RESERVED_PORTS, reuse_address

SERVERS = ("n1", "n2", "n3")
CLIENTS = 8
KEYS = 6

#: The number of operations in each phase.
ACT = 400

#: Seconds that the whole demonstration may take; it takes about twenty.
LIMIT = 120.0


# --- one server


class Server(EmbeddedNode):
    """A store server that reports its Raft status and state digest to the demo program.

    The demo program fetches the report with a `RequestKind.RELAY` request. Such a request normally
    forwards a call to another cluster, but this server always responds with the report.
    """

    async def on_relay(self, data: bytes) -> Answer:  # noqa: ARG002 - there is only one question
        """Return the report."""
        store = self.machine.store
        assert store is not None
        state = {
            "id": self.name,
            "role": store.raft.role.value,
            "leader": (store.raft.leader or "").rpartition(".")[0] or None,
            "term": store.raft.term,
            "commit": store.raft.commit_index,
            "applied": store.raft.applied_index,
            "digest": store.replica.digest,
        }
        return Done(msgpack.packb(state))


async def serve(options: argparse.Namespace) -> None:
    """Run one server until the process is killed.

    With `--with-parent`, the server also stops when its standard input closes.
    """
    logging.basicConfig(stream=sys.stdout, format="%(message)s", level=logging.INFO)
    if any(options.directory.glob("*.wal")):
        text = (
            f"{options.directory} was written by an earlier release in a format that this release "
            "cannot read"
        )
        raise shoal.CannotStart(text)
    addresses = {name: format_address(address) for name, address in options.peers.items()}
    server = Server(
        options.id,
        directory=options.directory,
        bind=addresses.pop(options.id),
        join=addresses.values(),
        expect=len(options.peers) if options.found else 0,
        profile="local",
        consensus=raft.Config(election_timeout=0.5, heartbeat_interval=0.05),
    )
    server.core.compact_every = options.compact_every
    await server.core.start()
    over = asyncio.Event()
    if options.with_parent:
        loop = asyncio.get_running_loop()
        threading.Thread(target=_wait_for_parent, args=(loop, over), daemon=True).start()
    try:
        while not over.is_set():
            _ = server.machine  # raises the cause if the server has stopped
            with suppress(TimeoutError):
                await asyncio.wait_for(over.wait(), 0.1)
    finally:
        await server.core.close()


async def status(address: Address) -> dict[str, Any] | None:
    """Return a server's report, or None if it does not respond within a second."""
    channel = ClientConnection(encode_hello(Hello("client", "status")), address, lambda: None)
    try:
        async with timeouts.timeout(1.0):
            channel.open()
            answer = await channel.request(RequestKind.RELAY, b"status")
    except OSError:  # includes `ConnectionError` and `TimeoutError`
        return None
    finally:
        channel.close()
    return msgpack.unpackb(answer.result) if isinstance(answer, Done) else None


def _wait_for_parent(loop: asyncio.AbstractEventLoop, over: asyncio.Event) -> None:
    os.read(sys.stdin.fileno(), 1)
    with suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(over.set)


# --- the demonstration


class Process:
    """A child process that runs one server and exits when the demonstration exits."""

    def __init__(self, command: Sequence[str], say: Callable[[str], None]) -> None:
        self._command = command
        self._say = say
        self._process: asyncio.subprocess.Process | None = None
        self._reader: asyncio.Task[None] | None = None

    async def start(self, *options: str) -> None:
        pipe = asyncio.subprocess.PIPE
        self._process = await asyncio.create_subprocess_exec(
            *self._command,
            *options,
            stdin=pipe,
            stdout=pipe,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,  # Ctrl-C would make a starting server print a traceback.
        )
        self._reader = asyncio.create_task(self._read(self._process))

    async def kill(self) -> None:
        """Kill the process as `kill -9` does, so that it cannot flush any data."""
        if self._process is not None and self._process.returncode is None:
            self._process.kill()
            await self._process.wait()
        if self._reader is not None:
            await self._reader

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        while line := await process.stdout.readline():
            self._say(line.decode().rstrip())


class Load:
    """Clients that write, read and compare-and-set, and record the responses.

    Attributes:
        recorder: The history of all operations.
        done: The number of operations that received a response.
        unknown: The number of operations that raised `OutcomeUnknown` or `NoAnswer`.
        written_at: The `time.monotonic()` time at which the last write ended, with a response or
            with an unknown outcome.
        longest_gap: The longest interval between two consecutive values of `written_at`, in
            seconds.
    """

    def __init__(self, node: shoal.Node) -> None:
        self.recorder = Recorder()
        self.done = self.unknown = 0
        self.longest_gap = 0.0
        self.is_over = False
        self._node = node
        self.written_at = time.monotonic()

    async def run(self, seed: int) -> None:
        """Run all clients until the attribute `is_over` becomes True."""
        async with asyncio.TaskGroup() as group:
            for number in range(CLIENTS):
                group.create_task(self._use(number, Random(f"{seed} {number}")))

    async def _use(self, number: int, rng: Random) -> None:
        """Run random operations of one client, one after the other without a pause."""
        seen: dict[str, str | None] = {}
        count = 0
        while not self.is_over:
            count += 1
            key, value = f"key-{rng.randrange(KEYS)}", f"{number}.{count}"
            old, chance = seen.get(key), rng.random()
            if chance < 0.4:
                seen[key] = await self._do(number, Read(key), self._read(key))
                continue
            if chance < 0.7 or old is None:
                await self._do(number, Write(value, key), self._write(key, value))
            else:
                await self._do(number, CompareAndSet(old, value, key), self._swap(key, old, value))
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - self.written_at)
            self.written_at = now

    async def _do(
        self, number: int, request: Read | Write | CompareAndSet, work: Awaitable[Any]
    ) -> Any:
        """Await `work`, and record the operation in the history for the linearizability check.

        Return the operation's result, or None if there is no response.
        """
        operation = self.recorder.called(number, request)
        try:
            output = await work
        except (shoal.OutcomeUnknown, shoal.NoAnswer):
            self.unknown += 1
            return None
        self.recorder.returned(operation, output)
        self.done += 1
        return output

    async def _read(self, key: str) -> str | None:
        entry = await self._node.get(key)
        return None if entry is None else entry.value.decode()

    async def _write(self, key: str, value: str) -> None:
        await self._node.put(key, value.encode())

    async def _swap(self, key: str, old: str, value: str) -> bool:
        """Set `key` to `value` if the key's current value is `old`; return whether it was set.

        The workload includes compare-and-set operations because their results can reveal that a
        retried request was applied twice.
        """
        when = Check(key, target="value", operand=old.encode())
        return (await self._node.transact(Put(key, value.encode()), when=[when])).branch


async def demonstrate(directory: Path, seed: int, script: str) -> int:
    """Run the demonstration, and return the exit code.

    Each server is a child process that runs `script` with the argument `serve`.
    """
    began = time.monotonic()

    def say(text: str) -> None:
        print(f"{time.monotonic() - began:6.2f}  {text}", flush=True)

    # Bound, so that no other process gets these ports while a server is down.
    reserved = {name: _reserve() for name in SERVERS}
    places = {name: format_address(each.getsockname()) for name, each in reserved.items()}
    if not SHARES_RESERVED_PORTS:
        for each in reserved.values():
            each.close()
    peers = ",".join(f"{name}={address}" for name, address in places.items())
    program = [sys.executable, script, "serve", "--with-parent", "--peers", peers]
    processes = {
        name: Process([*program, "--id", name, "--directory", str(directory / name)], say)
        for name in SERVERS
    }
    logging.basicConfig(level=logging.CRITICAL)  # server failures are expected here
    node = shoal.Node("clients", bind="127.0.0.1:0", join=places.values(), profile="local")
    load = Load(node)
    try:
        async with timeouts.timeout(LIMIT), node:
            await play(processes, load, node, seed, say)
    except (shoal.ShoalError, TimeoutError) as failure:
        say(f"FAILED: {failure or f'not finished after {LIMIT:.0f} s'}")
        return 1
    finally:
        for process in processes.values():
            await process.kill()
        for each in reserved.values():
            each.close()
    return judge(load.recorder, directory, say)


async def play(
    processes: dict[str, Process],
    load: Load,
    node: shoal.Node,
    seed: int,
    say: Callable[[str], None],
) -> None:
    """Run all phases of the demonstration."""
    say("--- three servers bootstrap a cluster; eight clients write and read")
    await asyncio.gather(*(process.start("--found") for process in processes.values()))
    clients = asyncio.create_task(load.run(seed))

    async def reach(operations: int, servers: int = len(SERVERS)) -> None:
        while load.done < operations or len(await states(node)) < servers:
            if clients.done():
                clients.result()
            await asyncio.sleep(0.05)

    await reach(ACT)
    leader = next(s["leader"] for s in await states(node) if s["leader"])
    say(f"--- {load.done} operations completed; kill -9 of the leader {leader}, under load")
    load.written_at, load.longest_gap = time.monotonic(), 0.0
    await processes[leader].kill()
    await reach(load.done + ACT, len(SERVERS) - 1)
    say(f"    longest time without a completed write since the kill: {load.longest_gap:.2f} s")
    say(f"--- {load.done} operations completed; {leader} starts again, from its log")
    await processes[leader].start()
    await reach(load.done + ACT)
    say(f"--- {load.done} operations completed; kill -9 of all three, and all start again")
    await asyncio.gather(*(process.kill() for process in processes.values()))
    await asyncio.gather(*(process.start() for process in processes.values()))
    await reach(load.done + ACT // 2)
    load.is_over = True
    await clients
    say(
        f"--- {load.done} operations completed, {load.unknown} with unknown outcome; the clients "
        "are done"
    )
    while True:
        found = await states(node)
        if len(found) == len(SERVERS) and len({state["applied"] for state in found}) == 1:
            break
        await asyncio.sleep(0.05)
    if len({state["digest"] for state in found}) > 1:
        raise shoal.ShoalError("the states of the servers differ")
    say(f"    all three servers have the same state, at log index {found[0]['applied']}")


async def states(node: shoal.Node) -> list[dict[str, Any]]:
    """Return the status of each reachable server."""
    servers = list(node.machine.servers.values())
    return [state for known in servers if (state := await status(known.address)) is not None]


def judge(recorder: Recorder, directory: Path, say: Callable[[str], None]) -> int:
    """Check the recorded history for linearizability, print the verdict, and return 0 or 1.

    The result is 0 only if the history is linearizable.
    """
    report = check(Registers(), recorder.operations)
    say(f"    linearizability check: {report.verdict.value.upper()}")
    if report.verdict is Verdict.ILLEGAL:
        page = directory / "illegal.html"
        page.write_text(picture(report, Registers()), encoding="utf-8")
        say(f"    see {page}")
    return 0 if report.verdict is Verdict.LEGAL else 1


def _reserve() -> socket.socket:
    """Return a socket that reserves a free loopback port for a server."""
    reserved = tcp_socket(socket.AF_INET)
    reuse_address(reserved)
    reserved.bind(("127.0.0.1", 0))
    return reserved


# --- the command line
