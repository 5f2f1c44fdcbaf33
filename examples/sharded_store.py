"""A linearizable key-value store whose ranges split as they grow and move as hosts come and go.

    python sharded_store.py a 127.0.0.1:8001 127.0.0.1:7001 --create a b c &
    python sharded_store.py b 127.0.0.1:8002 127.0.0.1:7002 --join 127.0.0.1:7001 &
    python sharded_store.py c 127.0.0.1:8003 127.0.0.1:7003 --join 127.0.0.1:7001 &
    sleep 5
    python -c 'from sharded_store import *; print(ask("127.0.0.1:8002", "put", "colour", "blue"))'

Each range of keys is a Raft group (`raft.groups`) that replicates a `kvstore.Store`. Gossip
(`memberlist`, through `shoal.Member`) detects failures and publishes which host leads which range.
A hash ring of the live hosts decides where each range belongs. Nothing is authenticated.
"""

import asyncio
import json
import socket
import sys
from argparse import ArgumentParser, Namespace, RawTextHelpFormatter
from contextlib import closing, suppress
from random import Random
from time import monotonic
from typing import Any

import msgpack

import shoal
from kvstore import DeleteRange, Put, SnapshotReader, SnapshotWriter, Store
from raft import Config, RaftError, Stored
from raft.groups import GroupOutput, Groups, PersistGroups, Replica, ReplicaFailed, SendFrame
from raft.statemachine import InlineStateMachine, RequestCompleted, RequestFailed
from raft.wal import GroupStorage
from shoal.disk import LogDirectory

REPLICAS = 3
KEY_BYTES_MAX = 200  # A group's name is "/" followed by its lowest key.


class Range:
    """The replicated state of the keys from `low` up to, but excluding, `high`."""

    supported_versions = (1, 1)

    def __init__(self, low: str = "", high: str | None = None) -> None:
        self.low, self.high, self.store = low, high, Store()
        # The arguments that create the group for the upper half, kept until that group exists.
        self.handover: list[Any] | None = None

    def covers(self, key: str) -> bool:
        """Return whether `key` belongs here. A request may have been routed before a split."""
        return self.low <= key and (self.high is None or key < self.high)

    def apply(self, _index: int, command: bytes, version: int = 1) -> bytes:
        """Execute a command on every replica."""
        match json.loads(command):
            case ["put", key, value] if self.covers(key):
                self.store.apply(Put(key, value.encode()))
                return b'["ok", null]'
            case ["split", key, hosts] if self.covers(key) and key > self.low and not self.handover:
                upper = Range(key, self.high)
                for entry in self.store.range(start=key).entries:
                    upper.store.apply(Put(entry.key, entry.value))
                self.store.apply(DeleteRange(start=key))
                self.high, self.handover = key, [f"/{key}", hosts, upper.snapshot(), version]
            case ["handed over", group] if self.handover and self.handover[0] == group:
                self.handover = None
        return b'["retry", null]'

    def query(self, key: bytes) -> bytes:
        """Read a key."""
        entry = self.store.get(key.decode())
        status = "ok" if self.covers(key.decode()) else "retry"
        return json.dumps([status, None if entry is None else entry.value.decode()]).encode()

    def snapshot(self) -> bytes:
        """Return the whole state. Equal states must give equal bytes, for `Groups.create`."""
        with SnapshotWriter(self.store.view()) as pieces:
            return bytes(msgpack.packb([self.low, self.high, self.handover, b"".join(pieces)]))

    def restore(self, data: bytes) -> None:
        """Replace the whole state."""
        self.low, self.high, self.handover, keys = msgpack.unpackb(data)
        reader = SnapshotReader(Store.importer)
        reader.feed(keys)
        self.store = reader.finish()


def make(_group: str, server: str, stored: Stored, now: float) -> InlineStateMachine:
    """Build a replica, for `Groups`."""
    config = Config(quiescence=True)
    return InlineStateMachine(Range(), server, config, rng=Random(), now=now, stored=stored)


class Host:
    """Connects `Groups` to a disk, to TCP and to gossip."""

    def __init__(self, member: shoal.Member, log: LogDirectory, split_at: int) -> None:
        self.member, self.ring, self.split_at = member, member.ring(), split_at
        self.storage = GroupStorage(log)
        self.groups = Groups(host=member.name, storage=self.storage, make=make, now=monotonic())
        self.has_input = asyncio.Event()
        self.outboxes: dict[str, asyncio.Queue[bytes]] = {}
        self.chores: dict[str, asyncio.Task[None]] = {}
        self.tasks = asyncio.TaskGroup()

    async def drive(self) -> None:
        """Carry out the outputs of all groups."""
        while True:
            self.groups.handle_timeout(monotonic())
            while (output := self.groups.poll()) is not None:
                match output:
                    case SendFrame(to, data):
                        if to not in self.outboxes:
                            self.outboxes[to] = asyncio.Queue(100)
                            self.tasks.create_task(self.send_frames(to))
                        with suppress(asyncio.QueueFull):
                            self.outboxes[to].put_nowait(data)
                    case PersistGroups():  # A busy server would write on another thread.
                        self.groups.persisted(self.storage.write([output]), monotonic())
                    case GroupOutput(_, RequestCompleted() | RequestFailed() as outcome):
                        outcome.context.set_result(outcome)
                    case ReplicaFailed(group, _, error):  # The range's leader replaces it.
                        print(f"the range {group} cannot start: {error!r}", file=sys.stderr)
            self.has_input.clear()
            due = self.groups.next_timeout()
            with suppress(TimeoutError):
                async with asyncio.timeout(None if due is None else due - monotonic()):
                    await self.has_input.wait()

    async def request(self, method: Any, *arguments: Any, **options: Any) -> Any:
        """Make a request of `Groups` or of a replica, and return the outcome."""
        outcome: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        method(*arguments, monotonic(), context=outcome, **options)
        self.has_input.set()
        return await asyncio.shield(outcome)

    # --- the network

    def addresses(self) -> dict[str, str]:
        """Return the addresses of the live hosts."""
        return {peer.name: peer.tags["store"] for peer in self.member.members}

    async def send_frames(self, to: str) -> None:
        """Send frames to one host. Raft retransmits what is lost."""
        while True:
            frame = await self.outboxes[to].get()
            with suppress(OSError, KeyError):
                async with asyncio.timeout(5.0):
                    _, writer = await asyncio.open_connection(*split(self.addresses()[to]))
                with closing(writer):
                    writer.write(b'["frames"]\n')
                    while True:
                        writer.write(len(frame).to_bytes(4) + frame)
                        await writer.drain()
                        frame = await self.outboxes[to].get()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client request, or a peer's frames."""
        with closing(writer), suppress(OSError, EOFError, ValueError, asyncio.CancelledError):
            if (request := json.loads(await reader.readline())) != ["frames"]:
                writer.write(json.dumps(await self.answer(request)).encode() + b"\n")
                return
            while size := int.from_bytes(await reader.readexactly(4)):
                self.groups.receive(await reader.readexactly(size), monotonic())
                self.has_input.set()

    # --- clients

    def leaders(self) -> dict[str, str]:
        """Return the host that leads each range, according to gossip. It may be outdated."""
        live, states = self.addresses(), self.member.states.items()
        claims = [(int(term), group, host) for host, led in states for group, term in led.items()]
        return {group: host for _, group, host in sorted(claims) if host in live}

    async def answer(self, request: object) -> Any:
        """Return a status and a value. After "unknown", a write may still take effect."""
        match request:
            case ["ranges"]:
                return ["ok", {group: self.groups.hosts(group) for group in self.groups}]
            case ["get", str(key)] | ["put", str(key), str(_)] if is_valid(key, request[-1]):
                pass
            case _:
                return ["invalid", None]
        leaders = self.leaders()
        group = max((group for group in leaders if group <= f"/{key}"), default="")
        if group and leaders[group] != self.member.name:
            return ["redirect", self.addresses()[leaders[group]]]
        try:
            if request[0] == "get":
                outcome = await self.request(self.groups[group].query, key.encode())
            else:
                outcome = await self.submit(group, *request)
        except (KeyError, RaftError):
            return ["retry", None]
        if isinstance(outcome, RequestFailed):
            return ["unknown" if outcome.indeterminate else "retry", None]
        return json.loads(outcome.result)

    async def submit(self, group: str, *command: object) -> Any:
        """Replicate a command, and return the outcome."""
        return await self.request(self.groups[group].submit, json.dumps(command).encode())

    # --- splitting and rebalancing

    async def supervise(self) -> None:
        """Report failures, publish the ranges that this host leads, and start their chores."""
        name = self.member.name
        while True:
            live = self.addresses()
            for host in {host for group in self.groups for host in self.groups.hosts(group)}:
                (self.groups.reachable if host in live else self.groups.unreachable)(
                    host, monotonic()
                )
            led = [group for group in self.groups if self.groups.leader(group) == name]
            terms = {group: b"%d" % self.groups[group].raft.term for group in led}
            for group in self.member.states.get(name, {}).keys() - terms.keys():
                await self.member.delete_state(group)
            for group, term in terms.items() - self.member.states.get(name, {}).items():
                await self.member.set_state(group, term)
            self.chores = {group: task for group, task in self.chores.items() if not task.done()}
            for group in set(self.groups) - self.chores.keys():
                self.chores[group] = self.tasks.create_task(self.tend(group))
            self.has_input.set()
            await asyncio.sleep(0.2)

    async def tend(self, group: str) -> None:
        """Take a range's next step. Each step can be repeated, so a crash needs no recovery."""
        with suppress(KeyError, RaftError):  # The replica was removed, or is overloaded.
            state, hosts = self.groups[group].application, self.groups.hosts(group)
            if state.handover:
                upper, first_hosts, data, version = state.handover
                if self.member.name in first_hosts:
                    outcome = await self.request(
                        self.groups.create, upper, first_hosts, state=data, version=version
                    )
                    if isinstance(outcome, RequestCompleted):
                        await self.submit(group, "handed over", upper)
            elif self.groups.leader(group) == self.member.name:
                wanted = {peer.name for peer in self.ring.owners(group, REPLICAS)}
                # Dead hosts come first: moving a live replica away could cost the majority.
                sources = sorted(set(hosts) - wanted, key=lambda host: host in self.addresses())
                targets = sorted(wanted - set(hosts))
                voters = self.groups[group].raft.configuration.voters
                if missing := {Replica.parse(voter).host for voter in voters} - set(hosts):
                    await self.request(self.groups.remove_replica, group, min(missing))
                elif targets and sources:
                    await self.request(self.groups.move, group, sources[0], targets[0])
                elif targets:
                    await self.request(self.groups.add_replica, group, targets[0])
                elif state.store.usage()[0] > self.split_at:
                    entries = state.store.range("").entries
                    await self.submit(group, "split", entries[len(entries) // 2].key, hosts)


def is_valid(key: str, value: str) -> bool:
    """Return whether every replica can store a key and a value."""
    return key.isprintable() and 0 < len(key.encode()) <= KEY_BYTES_MAX and value.isprintable()


def split(address: str) -> tuple[str, int]:
    """Split "HOST:PORT"."""
    host, _, port = address.rpartition(":")
    return host, int(port)


def ask(address: str, *request: str) -> Any:
    """Send `"get", KEY`, `"put", KEY, VALUE` or `"ranges"` to any host, and follow redirects."""
    for _ in range(3):
        with socket.create_connection(split(address), timeout=15.0) as connection:
            connection.sendall(json.dumps(request).encode() + b"\n")
            status, value = json.loads(connection.makefile().readline() or '["unknown", null]')
        if status != "redirect":
            return status, value
        address = value
    return "retry", None


async def main(options: Namespace) -> None:
    """Run one host."""
    tags = {"store": options.address}
    member = shoal.Member(options.name, bind=options.gossip, join=options.join, tags=tags)
    with closing(LogDirectory(f"data-{options.name}")) as log:
        host = Host(member, log, options.split_at)
        if options.create:
            host.groups.create("/", options.create, monotonic(), context=asyncio.Future())
        # The listener's `async with` would wait for the peers to disconnect.
        async with member, host.tasks:
            with closing(await asyncio.start_server(host.serve, *split(options.address))):
                host.tasks.create_task(host.supervise())
                await host.drive()


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the host's name; its data is in ./data-NAME")
    parser.add_argument("address", help="HOST:PORT for clients and Raft")
    parser.add_argument("gossip", help="HOST:PORT for gossip")
    parser.add_argument("--join", nargs="+", default=[], help="gossip addresses of other hosts")
    parser.add_argument("--create", nargs=REPLICAS, help="the first hosts, including this one")
    parser.add_argument("--split-at", type=int, default=1000, help="the most keys in a range")
    with suppress(KeyboardInterrupt):
        asyncio.run(main(parser.parse_args()))
