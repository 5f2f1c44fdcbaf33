"""What one agent costs in a pool of thousands, whose other members are a model. It needs Linux.

    python -m tests.benchmarks.bench_large_pool --rounds 3
    python -m tests.benchmarks.bench_large_pool --members 10000 --agents 1.4.0 checkout
    python -m tests.benchmarks.bench_large_pool --ring

The agent is `shoal agent` of this checkout, of a release or of a commit, or Debian's `serf agent`.
It has default settings, a key and a snapshot, and is controlled through Serf's RPC.

The other members share one loopback port. They have a Consul client's tags, and compress as
HashiCorp's agents do. They answer every ping, and send each change once, which is the best case.
They send 150 gossip packets a second, ten times the usual rate, to shorten the run. Their responses
to a query follow the curve of an epidemic in which each member infects 15 others a second.

A CPU time covers an action and the work that follows it, until the agent is nearly idle. That of
the restart includes the start of the process. Shoal exchanges its state again a second or two after
a join, so the times of the join and of the restart include the next 5 s.

The model pings the agent ten times a second. A pause is the longest wait for an ack, which can be
0.1 s less than the longest step. Pauses and lost responses depend on the machine's load, so run
nothing else. The table has the medians of the rounds, in each of which the agents take turns.

`--ring` measures only the first look-up in `Member.ring`, in this process.
"""

import argparse
import asyncio
import base64
import os
import shutil
import socket
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from itertools import count
from math import ceil, exp, inf
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, process_time
from types import SimpleNamespace
from uuid import UUID

import msgpack

import vivaldi
from memberlist import Keyring
from memberlist.wire import codec, packet, streams
from shoal import Ring
from tests.benchmarks.bench_release import CHECKOUT, NotMeasured, packages_of
from tests.benchmarks.processor_time import used
from tests.support.ports import free_address
from tests.support.waiting import until

KEY = bytes(32)
WIRE = {
    "label": b"",
    "keyring": Keyring([KEY]),
    "verify_outgoing": True,
    "encryption_version": 1,
    "compression": True,
    "entropy": os.urandom,
}
PACKETS = packet.PacketCodec(
    **WIRE,
    label_check_skipped=False,
    verify_incoming=True,
    compression_size_min=512,
    limits=packet.PacketLimits(1024, 4, 65536),
)
COORDINATE = vivaldi.Client(vivaldi.Config(), rng=Random(1)).coordinate.encode()
#: The number of members that join at once.
CROWD = 100
#: The seconds for which the model waits for an event, and a joining member for the member list.
EVENT_TIMEOUT, JOIN_TIMEOUT = 5, 10

# The first bytes of memberlist's messages, and of Serf's within a user message.
PING, ACK, SUSPECT, ALIVE, DEAD, PUSH_PULL = (bytes([kind]) for kind in (0, 2, 3, 4, 5, 6))
COMPOUND, COMPRESSED = b"\x07", b"\x09"
LEAVE, JOIN, QUERY, RESPONSE = (bytes([8, kind]) for kind in (0, 1, 4, 5))


def pack(prefix, **fields):
    return prefix + msgpack.packb(dict(sorted(fields.items())), use_bin_type=False)


def name(number):
    return f"ip-10-{number % 7}-{number // 250}-{number % 250}.ec2.internal"


def tags(number):
    versions = {"vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": "1.20.1:920cc7c6"}
    id_ = str(UUID(int=Random(number).getrandbits(128)))
    place = {"dc": "dc1", "segment": "", "ap": "default"}
    return {"role": "node", "acls": "1", "id": id_} | place | versions


def gossip_packets(messages):
    packets, batch = [], []
    for message in messages:
        if sum(len(each) + 2 for each in batch) + len(message) > 1350:
            packets.append(batch)
            batch = []
        batch.append(message)
    return [PACKETS.seal(packet.encode_compound(each), False) for each in [*packets, batch]]


async def read_frame(reader):
    header = await reader.readexactly(5)
    return await reader.readexactly(int.from_bytes(header[1:]))


def resident_mib(pid):
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


class Others(asyncio.DatagramProtocol):
    """The modelled members.

    Attributes:
        pause: The longest wait for the agent's ack, in seconds.
    """

    def __init__(self, size):
        self.size, self.address, self.agent = size, free_address(), free_address()
        self.state = self.state_of(range(size), join=False)
        self.pause = 0.0
        self._pings = {}  # When each ping without an ack was sent.
        self._heard, self._queries, self._last = bytearray(), set(), b""

    # --- messages

    def _record(self, number, incarnation):
        return {
            "Addr": socket.inet_aton(self.address[0]),
            "Port": self.address[1],
            "Incarnation": incarnation,
            "Meta": pack(b"\xff", **tags(number)),
            "Vsn": bytes([1, 5, 2, 2, 5, 5]),
        }

    def state_of(self, numbers, *, join):
        times = {name(number): 1 for number in numbers}
        serf = pack(b"\x02", LTime=9, EventLTime=1, QueryLTime=1, StatusLTimes=times)
        header = pack(PUSH_PULL, Join=join, Nodes=len(numbers), UserStateLen=len(serf))
        nodes = b"".join(pack(b"", Name=name(n), State=0, **self._record(n, 1)) for n in numbers)
        return streams.seal_stream(header + nodes + serf, reply=True, **WIRE)

    def restarts(self, numbers):
        for number in numbers:
            node = name(number)
            yield pack(LEAVE, Node=node, LTime=20 + 2 * number)
            yield pack(DEAD, Node=node, From=node, Incarnation=1)
            yield pack(ALIVE, Node=node, **self._record(number, 2))
            yield pack(JOIN, Node=node, LTime=21 + 2 * number)

    @staticmethod
    def accusations(kind, numbers):
        return (pack(kind, Node=name(n), From=name(1), Incarnation=2) for n in numbers)

    # --- reactions

    @asynccontextmanager
    async def listening(self):
        loop = asyncio.get_running_loop()
        self._udp, _ = await loop.create_datagram_endpoint(lambda: self, self.address)
        with closing(self._udp), closing(await asyncio.start_server(self._accept, *self.address)):
            yield

    async def _accept(self, reader, writer):
        with closing(writer), suppress(OSError, EOFError):
            await read_frame(reader)
            writer.write(self.state)

    def datagram_received(self, data, source):
        message = PACKETS.open(data)
        if message == self._last:  # The agent has sent it to several members.
            return
        self._last = message
        is_nested = message.startswith((COMPOUND, COMPRESSED))
        for part in PACKETS.split(message)[0] if is_nested else [message]:
            self._heard += part
            if part.startswith(PING):
                ack = codec.encode_ack(codec.decode_ping(part).sequence, COORDINATE)
                self._udp.sendto(PACKETS.seal(ack, False), source)
            elif part.startswith(ACK):
                self._acknowledge(codec.decode_ack(part).sequence)
            elif part.startswith(QUERY) and part not in self._queries:
                self._queries.add(part)
                query = msgpack.unpackb(part[2:], raw=True)
                self._responding = asyncio.create_task(self._respond(query))

    def _acknowledge(self, sequence):
        """Close a ping, and the earlier ones, which were lost."""
        for number in [each for each in self._pings if each <= sequence]:
            self.pause = max(self.pause, monotonic() - self._pings.pop(number))

    async def _respond(self, query):
        fields = {"LTime": query[b"LTime"], "ID": query[b"ID"], "Flags": 0, "Payload": b"0.3"}
        responses = (pack(RESPONSE, From=name(n), **fields) for n in range(self.size))
        packets = [PACKETS.seal(response, False) for response in responses]
        start, sent = monotonic(), 0
        while sent < self.size:
            due = ceil(self.size / (1 + self.size * exp(-15 * (monotonic() - start))))
            for data in packets[sent:due]:
                self._udp.sendto(data, self.agent)
            sent = due
            await asyncio.sleep(0.002)

    # --- actions

    @asynccontextmanager
    async def pinging(self):
        async def ping():
            for number in count(1):
                self._pings[number] = monotonic()
                message = codec.encode_ping(number, "real", None, "")
                self._udp.sendto(PACKETS.seal(message, False), self.agent)
                await asyncio.sleep(0.1)

        task = asyncio.create_task(ping())
        try:
            yield
        finally:
            task.cancel()
            self._pings.clear()

    @property
    def is_waiting(self):
        return len(self._pings) > 1

    async def gossip(self, packets):
        for data in packets:
            self._udp.sendto(data, self.agent)
            await asyncio.sleep(1 / 150)

    async def exchange(self, state):
        """Return whether the agent responds in time with a member list."""
        reader, writer = await asyncio.open_connection(*self.agent)
        with closing(writer), suppress(OSError, EOFError):
            writer.write(state)
            response = await asyncio.wait_for(read_frame(reader), JOIN_TIMEOUT)
            return len(response) > 150  # An error is shorter.
        return False

    async def time_to_hear(self, text):
        start = monotonic()
        try:
            await until(lambda: text in self._heard, timeout=EVENT_TIMEOUT)
        except TimeoutError:
            return inf
        return monotonic() - start


class Agent:
    """The real member's process, and a connection to its RPC port."""

    def __init__(self, packages, address, folder):
        self._folder, self._rpc, self._sequence = folder, free_address(), count()
        self._env = os.environ | {"PYTHONPATH": str(packages or "")}
        self._command = [
            *([sys.executable, "-m", "shoal"] if packages else ["serf"]),
            *("agent", "-node=real", "-log-level=err", "-snapshot=snapshot"),
            f"-encrypt={base64.b64encode(KEY).decode()}",
            "-bind={}:{}".format(*address),
            "-rpc-addr={}:{}".format(*self._rpc),
            *(f"-tag={tag}={value}" for tag, value in tags(-1).items()),
        ]

    @asynccontextmanager
    async def running(self):
        """Start the process, and kill it after the block."""
        options = {"cwd": self._folder, "env": self._env, "stdout": subprocess.DEVNULL}
        process = await asyncio.create_subprocess_exec(*self._command, **options)
        self.pid = process.pid
        try:
            self._reader, self._writer = await until(lambda: self._connect(process), timeout=60)
            self._unpacker = msgpack.Unpacker(raw=True)
            with closing(self._writer):
                await self.call("handshake", Version=1)
                yield
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _connect(self, process):
        if process.returncode is not None:
            raise NotMeasured(f"the agent has exited with status {process.returncode}")
        with suppress(ConnectionRefusedError):
            return await asyncio.open_connection(*self._rpc)

    async def read(self):
        while (value := next(self._unpacker, None)) is None:
            if not (data := await self._reader.read(1 << 20)):
                raise NotMeasured("the agent has closed the RPC connection")
            self._unpacker.feed(data)
        return value

    async def call(self, command, **body):
        """Send a request, and read the header of the response."""
        header = pack(b"", Command=command, Seq=next(self._sequence))
        self._writer.write(pack(header, **body) if body else header)
        if error := (await self.read())[b"Error"]:
            raise NotMeasured(f"{command} has failed: {error.decode()}")

    async def count_members(self):
        await self.call("stats")
        return int((await self.read())[b"serf"][b"members"])

    async def count_responses(self):
        await self.call("query", Name="load", Payload=b"", Timeout=4 * 10**9)
        await self.read()  # Each record has a header too.
        responses = 0
        while (await self.read())[b"Type"] != b"done":
            responses += 1
            await self.read()
        return responses


class Round:
    """One agent's way through all actions."""

    def __init__(self, others, agent):
        self.others, self.agent, self.figures = others, agent, {}

    async def settle(self):
        """Wait until the agent responds and is nearly idle, and return its CPU seconds."""
        before, after = -inf, used([self.agent.pid])
        while self.others.is_waiting or after - before > 0.035:
            await asyncio.sleep(0.3)
            before, after = after, used([self.agent.pid])
        return after

    @asynccontextmanager
    async def measure(self, action):
        self.others.pause, before = 0.0, used([self.agent.pid])
        yield
        self.figures[f"CPU s: {action}"] = await self.settle() - before
        self.figures[f"pause, s: {action}"] = self.others.pause

    async def first_run(self):
        others, agent, third = self.others, self.agent, range(0, self.others.size, 3)
        restarts = gossip_packets(others.restarts(third))
        suspicions = gossip_packets(others.accusations(SUSPECT, third))
        failures = gossip_packets(others.accusations(DEAD, third))
        async with self.measure("joining, and the next 5 s"):
            await agent.call("join", Existing=["{}:{}".format(*others.address)], Replay=False)
            await agent.read()
            await asyncio.sleep(5)
        assert await agent.count_members() == others.size + 1
        self.figures["MiB after the join"] = resident_mib(agent.pid)
        async with self.measure("a periodic state exchange"):
            assert await others.exchange(others.state)
        lost = others.size - await agent.count_responses()
        self.figures["a query's lost responses, %"] = 100 * lost / others.size
        await self.settle()
        async with self.measure("a third of the pool restarts"):
            await others.gossip(restarts)
        await agent.call("event", Name="deployed", Payload=b"", Coalesce=False)
        self.figures["s until an event then leaves"] = await others.time_to_hear(b"deployed")
        async with self.measure("a third of the pool fails"):
            await others.gossip(suspicions)
            await asyncio.sleep(2.2)  # Shoal gives a suspect member time to refute.
            await others.gossip(failures)

    async def second_run(self):
        async def has_rejoined():
            return await self.agent.count_members() > others.size

        others = self.others
        await until(has_rejoined, 0.2, timeout=60)
        await asyncio.sleep(5)
        self.figures["CPU s: a restart, and the next 5 s"] = await self.settle()
        crowd = [others.state_of([others.size + n], join=True) for n in range(CROWD)]
        async with others.pinging(), self.measure(f"the seed of {CROWD} simultaneous joins"):
            served = await asyncio.gather(*map(others.exchange, crowd))
        self.figures["joins served"] = sum(served)


async def run_round(size, packages):
    """Return the figures of Shoal's `packages`, or of `serf` for None."""
    others = Others(size)
    with TemporaryDirectory() as folder:
        round_ = Round(others, agent := Agent(packages, others.agent, folder))
        async with asyncio.timeout(600), others.listening():
            async with agent.running(), others.pinging():
                await round_.first_run()
            async with agent.running():
                await round_.second_run()
    return round_.figures


def cell(values):
    value = median(values)
    return f"over {EVENT_TIMEOUT}" if value == inf else f"{value:.{2 if value < 10 else 0}f}"


def compare(size, agents, rounds):
    rows = defaultdict(lambda: defaultdict(list))
    for _ in range(rounds):
        for agent, packages in agents.items():
            for figure, value in asyncio.run(run_round(size, packages)).items():
                rows[figure][agent].append(value)
    print(f"{f'{size:,} members':44}", *(f"{agent:>9}" for agent in agents))
    for figure in sorted(rows, key=lambda it: (it[:3] != "CPU", it[:5] != "pause")):
        print(f"{figure:44}", *(f"{cell(each):>9}" for each in rows[figure].values()), flush=True)


def measure_ring(size):
    peers = tuple(SimpleNamespace(name=name(number)) for number in range(size))
    ring = Ring(lambda: peers, {})
    memory, start = resident_mib("self"), process_time()
    ring.owner("key")
    seconds, memory = process_time() - start, resident_mib("self") - memory
    print(f"a ring of {size:,} members: {seconds:.1f} CPU s, {memory:.0f} MiB")


def main(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    installed = [CHECKOUT, "serf"] if shutil.which("serf") else [CHECKOUT]
    parser.add_argument(
        "--members", nargs="+", type=int, default=[1000, 10_000], help="default: 1000 10000"
    )
    parser.add_argument(
        "--agents", nargs="+", default=installed, help=f"default: {' '.join(installed)}"
    )
    parser.add_argument("--rounds", type=int, default=1, help="default: 1")
    parser.add_argument("--ring", action="store_true", help="measure only the hash ring")
    options = parser.parse_args(arguments)
    if options.rounds < 1 or min(options.members) < 3:
        parser.error("a run needs a round and three members")
    if "serf" in options.agents and "serf" not in installed:
        parser.error("`serf` is not installed")
    with ExitStack() as stack:
        agents = {it: None if it == "serf" else packages_of(it, stack) for it in options.agents}
        for size in options.members:
            if options.ring:
                measure_ring(size)
            else:
                compare(size, agents, options.rounds)


if __name__ == "__main__":
    main()
