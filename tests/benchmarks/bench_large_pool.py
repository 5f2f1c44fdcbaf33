"""What one agent costs in a pool of thousands, whose other members are a model. It needs Linux.

The agent is `shoal agent` or `serf agent`. It has default settings, a key and a snapshot, and is
controlled through Serf's RPC.

The other members share one loopback port. They have a Consul client's tags, and compress as
HashiCorp's agents do. They answer every ping, and send each change once, which is the best case.
They send 150 gossip packets a second, ten times the usual rate, to shorten the run. Their responses
to a query follow the curve of an epidemic in which each member infects 15 others a second.

A CPU time covers an action and the work that follows it, until the agent is nearly idle. Shoal
exchanges its state again a second or two after a join, so that time includes the next 5 s.

The model pings the agent ten times a second. A pause is the longest wait for an ack, which can be
0.1 s less than the longest step. Pauses and lost responses depend on the machine's load, so run
nothing else.
"""

import asyncio
import base64
import os
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, closing, suppress
from itertools import count
from math import ceil, exp, inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from time import monotonic
from uuid import UUID

import msgpack

import vivaldi
from memberlist import Keyring
from memberlist.wire import codec, packet, streams
from tests.benchmarks.processor_time import used
from tests.benchmarks.tables import rounded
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
#: The seconds for which a joining member waits for the member list.
JOIN_TIMEOUT = 10
AGENTS = {"Shoal": [sys.executable, "-m", "shoal"], "Serf": ["serf"]}
#: The figures that the table shows.
ROWS = [
    "MiB after the join",
    "CPU seconds: a join, and the next 5 s",
    "CPU seconds: a third of the pool restarts",
    "CPU seconds: a third of the pool fails",
    f"CPU seconds: the seed of {CROWD} simultaneous joins",
    "pause, seconds: a join, and the next 5 s",
    f"pause, seconds: the seed of {CROWD} simultaneous joins",
    f"joins served, of {CROWD}",
    "a query's lost responses, %",
]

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
        self._queries, self._last = set(), b""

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


class Agent:
    """The real member's process, and a connection to its RPC port."""

    def __init__(self, command, address, folder):
        self._folder, self._rpc, self._sequence = folder, free_address(), count()
        self._command = [
            *command,
            *("agent", "-node=real", "-log-level=err", "-snapshot=snapshot"),
            f"-encrypt={base64.b64encode(KEY).decode()}",
            "-bind={}:{}".format(*address),
            "-rpc-addr={}:{}".format(*self._rpc),
            *(f"-tag={tag}={value}" for tag, value in tags(-1).items()),
        ]

    @asynccontextmanager
    async def running(self):
        """Start the process, and kill it after the block."""
        options = {"cwd": self._folder, "stdout": subprocess.DEVNULL}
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
            raise RuntimeError(f"the agent has exited with status {process.returncode}")
        with suppress(ConnectionRefusedError):
            return await asyncio.open_connection(*self._rpc)

    async def read(self):
        while (value := next(self._unpacker, None)) is None:
            if not (data := await self._reader.read(1 << 20)):
                raise RuntimeError("the agent has closed the RPC connection")
            self._unpacker.feed(data)
        return value

    async def call(self, command, **body):
        """Send a request, and read the header of the response."""
        header = pack(b"", Command=command, Seq=next(self._sequence))
        self._writer.write(pack(header, **body) if body else header)
        if error := (await self.read())[b"Error"]:
            raise RuntimeError(f"{command} has failed: {error.decode()}")

    async def count(self, kind):
        await self.call("stats")
        return int((await self.read())[b"serf"][kind])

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
        self.figures[f"CPU seconds: {action}"] = await self.settle() - before
        self.figures[f"pause, seconds: {action}"] = self.others.pause

    async def first_run(self):
        others, agent, third = self.others, self.agent, range(0, self.others.size, 3)
        restarts = gossip_packets(others.restarts(third))
        suspicions = gossip_packets(others.accusations(SUSPECT, third))
        failures = gossip_packets(others.accusations(DEAD, third))
        async with self.measure("a join, and the next 5 s"):
            await agent.call("join", Existing=["{}:{}".format(*others.address)], Replay=False)
            await agent.read()
            await asyncio.sleep(5)
        assert await agent.count(b"members") == others.size + 1
        self.figures["MiB after the join"] = resident_mib(agent.pid)
        lost = others.size - await agent.count_responses()
        self.figures["a query's lost responses, %"] = 100 * lost / others.size
        await self.settle()
        async with self.measure("a third of the pool restarts"):
            await others.gossip(restarts)
        async with self.measure("a third of the pool fails"):
            await others.gossip(suspicions)
            await asyncio.sleep(2.2)  # Shoal gives a suspect member time to refute.
            await others.gossip(failures)
        assert await agent.count(b"failed") >= 0.9 * len(third), "the agent has missed the failures"

    async def second_run(self):
        async def has_rejoined():
            return await self.agent.count(b"members") > others.size

        others = self.others
        await until(has_rejoined, 0.2, timeout=60)
        await asyncio.sleep(5)
        await self.settle()
        crowd = [others.state_of([others.size + n], join=True) for n in range(CROWD)]
        async with others.pinging(), self.measure(f"the seed of {CROWD} simultaneous joins"):
            served = await asyncio.gather(*map(others.exchange, crowd))
        self.figures[f"joins served, of {CROWD}"] = sum(served)


async def run_round(size, command):
    others = Others(size)
    with TemporaryDirectory() as folder:
        round_ = Round(others, agent := Agent(command, others.agent, folder))
        async with asyncio.timeout(240), others.listening():
            async with agent.running(), others.pinging():
                await round_.first_run()
            async with agent.running():
                await round_.second_run()
    return round_.figures


def table(is_quick):
    size = 9 if is_quick else 10_000
    found = [asyncio.run(run_round(size, command)) for command in AGENTS.values()]
    yield "Figure", *AGENTS
    for title in ROWS:
        yield title, *(rounded(figures[title]) for figures in found)
