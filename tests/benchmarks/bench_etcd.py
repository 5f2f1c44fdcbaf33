"""Print what three servers of `shoal etcd` do in a second, beside three of a real etcd.

Both sync each write to the disk, on the loopback, and are asked by the same clients, in turn. As
they share the processor with the clients and with all else on the machine, the table also has the
time that the three servers take of it for a request. Needs Debian's `etcd-server` and
`etcd-client`.

    python -m tests.benchmarks.bench_etcd [--rounds N] [--seconds S] [--clients N ...] [--watches N]
                                          [WORK ...]
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import count
from multiprocessing import get_context
from pathlib import Path
from statistics import median
from threading import Event
from time import perf_counter
from typing import Any, Final

import hpack

from shoal.etcd.http2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEAD_SIZE,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    NUMBER,
    PREFACE,
    SETTING,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
    number_frame,
)
from shoal.etcd.messages import pb
from tests.benchmarks.processor_time import used
from tests.shoal.etcd.client import Client
from tests.shoal.etcd.processes import Cluster

VALUE: Final = b"x" * 256
CLIENTS: Final = (1, 32, 256)

#: Processes that ask, so that one does not set the pace.
LOADERS: Final = 2


def put(number: int) -> tuple[str, Any]:
    """Write one of a thousand keys."""
    return "KV/Put", pb.PutRequest(key=b"/registry/pods/%d" % (number % 1000), value=VALUE)


def get(number: int) -> tuple[str, Any]:
    """Read one, linearizably."""
    return "KV/Range", pb.RangeRequest(key=b"/registry/pods/%d" % (number % 1000))


def kubernetes(number: int) -> tuple[str, Any]:
    """Do what an API server does: six conditional writes to three reads and a list."""
    key = b"/registry/pods/%d" % (number % 1000)
    if number % 10 < 6:
        compare = pb.Compare(key=key, target="MOD", mod_revision=0, result="GREATER")
        write = pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE))
        read = pb.RequestOp(request_range=pb.RangeRequest(key=key))
        return "KV/Txn", pb.TxnRequest(compare=[compare], success=[write], failure=[read])
    if number % 10 < 9:
        return get(number)
    page = pb.RangeRequest(key=b"/registry/pods/", range_end=b"/registry/pods0", limit=50)
    return "KV/Range", page


WORK: Final = {"writes": put, "reads": get, "mix": kubernetes}


class Asker(asyncio.Protocol):
    """A client with one request under way, as cheap as one in Python can be."""

    def __init__(self, work: Callable[[int], tuple[str, Any]], numbers: Iterator[int]) -> None:
        self.work, self.numbers = work, numbers
        self.times: list[float] = []
        self.encoder, self.buffer, self.stream, self.began = hpack.Encoder(), b"", -1, 0.0
        self.blocks: dict[str, bytes] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        window = SETTING.pack(INITIAL_WINDOW_SIZE, 1 << 30)
        opening = PREFACE + frame(SETTINGS, 0, 0, window)
        transport.write(opening + number_frame(WINDOW_UPDATE, 0, 1 << 30))
        self.ask()

    def ask(self) -> None:
        path, message = self.work(next(self.numbers))
        body = message.SerializeToString()
        self.stream += 2
        self.began = perf_counter()
        self.transport.write(
            frame(HEADERS, END_HEADERS, self.stream, self.blocks.get(path) or self.block(path))
            + frame(DATA, END_STREAM, self.stream, b"\0" + NUMBER.pack(len(body)) + body)
        )

    def block(self, path: str) -> bytes:
        """Return a block of headers; keep those that only refer to the table as it is now."""
        headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", f"/etcdserverpb.{path}"),
            (":authority", "etcd"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ]
        block: bytes = self.encoder.encode(headers)
        if len(block) > len(headers):  # it has changed the table
            self.blocks.clear()
        else:
            self.blocks[path] = block
        return block

    def data_received(self, data: bytes) -> None:
        buffer, at = self.buffer + data, 0
        while len(buffer) - at >= HEAD_SIZE:
            end = at + HEAD_SIZE + int.from_bytes(buffer[at : at + 3], "big")
            if end > len(buffer):
                break
            if buffer[at + 3] == HEADERS and buffer[at + 4] & END_STREAM:
                self.times.append(perf_counter() - self.began)
                self.ask()
            at = end
        self.buffer = buffer[at:]


async def ask(
    port: int, work: Any, clients: int, seconds: float, make: Any = Asker
) -> tuple[list[float], int]:
    """Return the seconds that each request took, and how many there were with those before."""
    loop, numbers = asyncio.get_running_loop(), count()
    askers = [
        (await loop.create_connection(lambda: make(work, numbers), "127.0.0.1", port))[1]
        for _ in range(clients)
    ]
    await asyncio.sleep(seconds / 4)
    for asker in askers:
        asker.times.clear()
    await asyncio.sleep(seconds)
    times = [time for asker in askers for time in asker.times]
    for asker in askers:
        asker.transport.abort()
    return times, next(numbers)


async def measure(
    port: int, work: Any, clients: int, seconds: float, make: Any = Asker
) -> tuple[float, float]:
    """Return the requests in a second, and the median of their milliseconds."""
    times, _ = await ask(port, work, clients, seconds, make)
    return len(times) / seconds, median(times) * 1000 if times else float("inf")


def load(port: int, what: str, clients: int, seconds: float) -> tuple[list[float], int]:
    """Ask in a process of its own."""
    return asyncio.run(ask(port, WORK[what], clients, seconds))


@contextmanager
def watches(port: int, count: int) -> Iterator[None]:
    """Watch so many keys that nobody writes during the block."""
    ended = Event()

    def requests() -> Iterator[Any]:
        for number in range(count):
            yield pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"/quiet/%d" % number))
        ended.wait()

    answers = Client(f"127.0.0.1:{port}").stream("Watch/Watch", requests())
    for _ in range(count):
        next(answers)
    try:
        yield
    finally:
        ended.set()
        answers.cancel()


class Side:
    """Three servers, and what was measured of them.

    Attributes:
        found: By the work and the number of clients, for each round: the requests in a second, the
            median of their milliseconds, and the servers' microseconds of processor time for each.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.port = cluster.clients[cluster.leader()]
        self.processes = [process.pid for process in cluster.processes]
        self.found: dict[tuple[str, int], list[tuple[float, float, float]]] = {}

    def measure(
        self, loaders: ProcessPoolExecutor, what: str, clients: int, seconds: float
    ) -> None:
        """Measure one kind of work once."""
        before = used(self.processes)
        shares = [(clients + each) // LOADERS for each in range(LOADERS)]
        parts = [loaders.submit(load, self.port, what, share, seconds) for share in shares if share]
        results = [part.result() for part in parts]
        cost = (used(self.processes) - before) / sum(asked for _, asked in results)
        times = [time for each, _ in results for time in each] or [float("inf")]
        figures = len(times) / seconds, median(times) * 1000, cost * 1e6
        self.found.setdefault((what, clients), []).append(figures)


def main() -> None:
    """Measure as the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", nargs="*", choices=[*WORK, []], help="by default all")
    parser.add_argument("--clients", type=int, nargs="+", default=CLIENTS)
    parser.add_argument("--watches", type=int, default=0, help="idle ones at each leader")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=0.5, help="for each figure of a round")
    options = parser.parse_args()
    with ExitStack() as stack:
        clusters = []
        for program in (None, ["etcd", "--log-level=error"]):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clusters.append(stack.enter_context(closing(Cluster(folder, program=program))))
        sides = list(map(Side, clusters))  # once all have begun to start
        if options.watches:
            for side in sides:
                stack.enter_context(watches(side.port, options.watches))
        loaders = stack.enter_context(ProcessPoolExecutor(LOADERS, get_context("spawn")))
        for _ in range(options.rounds):
            for what in options.work or WORK:
                for clients in options.clients:
                    for side in sides:
                        side.measure(loaders, what, clients, options.seconds)
    print_beside(*sides)


def print_beside(ours: Side, theirs: Side) -> None:
    """Print the medians of both."""
    print("| | clients | a second | etcd | ratio | ms | etcd | µs of CPU | etcd |")
    print("|---|---|---|---|---|---|---|---|---|")
    for (what, clients), figures in ours.found.items():
        rate, time, cost = map(median, zip(*figures, strict=True))
        others = map(median, zip(*theirs.found[what, clients], strict=True))
        other_rate, other_time, other_cost = others
        rates = f"{rate:,.0f} | {other_rate:,.0f} | {rate / other_rate:.2f}"
        times = f"{time:.1f} | {other_time:.1f} | {cost:.0f} | {other_cost:.0f}"
        print(f"| {what} | {clients} | {rates} | {times} |")


def show(found: dict[tuple[str, int, str], list[tuple[float, float]]], peer: str) -> None:
    """Print the medians by the kind of work, the number of clients, and whose servers did it."""
    print(f"| | clients | ours a second | {peer} | ours, ms | {peer} |\n|---|---|---|---|---|---|")
    for what, clients in dict.fromkeys((what, clients) for what, clients, _ in found):
        cells = [
            median(figures[part] for figures in found[what, clients, name])
            for part in (0, 1)
            for name in ("ours", peer)
        ]
        rates = f"{cells[0]:,.0f} | {cells[1]:,.0f} | {cells[2]:.1f} | {cells[3]:.1f}"
        print(f"| {what} | {clients} | {rates} |")


if __name__ == "__main__":
    main()
