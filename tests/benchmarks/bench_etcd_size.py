"""Compare `shoal etcd` with etcd on a store of half a million keys.

The keys imitate a busy Kubernetes cluster, with many pods, events and small lease objects. For each
operator task, the benchmark prints the duration and the longest latency of a concurrent write or
linearizable read. Requires Debian's `etcd-server` and `etcd-client`.

    python -m tests.benchmarks.bench_etcd_size [--keys N] [--servers N] [ours] [etcd]
"""

from __future__ import annotations

import argparse
import signal
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from time import perf_counter
from typing import Any, Final

from shoal.etcd.messages import pb
from tests.runtime.etcd.client import Client
from tests.runtime.etcd.processes import Cluster

#: The kind and size in bytes of each object in a repeating sequence of ten.
KINDS: Final = (("pods", 2000),) * 3 + (("events", 700),) * 5 + (("leases", 400),) * 2

#: The number of puts per transaction (at most 128), and the number of concurrent transactions.
BATCH, CLIENTS = 100, 4

#: One in every `AGAIN` keys is rewritten, so that compaction has old revisions to remove.
AGAIN: Final = 5


def key(number: int) -> bytes:
    """Return the key of object `number`."""
    kind, _ = KINDS[number % len(KINDS)]
    return b"/registry/%b/namespace-%d/object-%08d" % (kind.encode(), number % 500, number)


def value(number: int) -> bytes:
    """Return a value that is unique to object `number`: a repeated 16-byte pattern."""
    _, size = KINDS[number % len(KINDS)]
    return (b"%016x" % (number * 0x9E3779B97F4A7C15 % (1 << 64))) * (size // 16)


def fill(client: Client, numbers: range) -> None:
    """Write the objects with the given numbers."""

    def write(first: int) -> None:
        part = numbers[first : first + BATCH]
        puts = [pb.PutRequest(key=key(number), value=value(number)) for number in part]
        client("KV/Txn", success=[pb.RequestOp(request_put=put) for put in puts])

    with ThreadPoolExecutor(CLIENTS) as threads:
        for _ in threads.map(write, range(0, len(numbers), BATCH)):
            pass


class Prober:
    """A client that writes and reads continuously and records the longest latency."""

    def __init__(self, port: int) -> None:
        self._client = Client(f"127.0.0.1:{port}", waits=True)
        self._over = threading.Event()
        self.longest = 0.0
        self.failures: list[str] = []
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._over.wait(0.01):
            for method, fields in (("KV/Put", {"value": b"1"}), ("KV/Range", {})):
                began = perf_counter()
                try:
                    self._client(method, key=b"probe", **fields)
                except Exception as error:  # noqa: BLE001 - any failed request is recorded
                    self.failures.append(str(error))
                self.longest = max(self.longest, perf_counter() - began)

    def close(self) -> None:
        """Stop the client's thread."""
        self._over.set()
        self._thread.join()


def memory(pid: int) -> str:
    """Return a process's resident and anonymous resident memory as a printable string."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    found = {
        line.split()[0]: int(line.split()[1]) for line in lines if "Rss" in line or "RSS" in line
    }
    return f"{found['VmRSS:'] / 1024:,.0f} MB, {found['RssAnon:'] / 1024:,.0f} MB anonymous"


def jobs(cluster: Cluster, client: Client, keys: int) -> Iterator[tuple[str, Callable[[], Any]]]:
    """Yield the tasks to measure: operator tasks, and an API server's initial read of all keys."""

    def read_all() -> None:
        after = b"/registry/"
        while True:
            page = client("KV/Range", key=after, range_end=b"/registry0", limit=10_000)
            if not page.more:
                return
            after = page.kvs[-1].key + b"\0"

    def compact() -> None:
        revision = client("KV/Range", key=b"probe").header.revision
        client("KV/Compact", revision=revision, physical=True)

    def restart() -> None:
        cluster.processes[0].send_signal(signal.SIGKILL)
        cluster.processes[0].wait()
        cluster.processes[0] = cluster.launch(0)
        cluster.ctl("get", "probe", at=0, seconds=600)

    yield "write all keys", lambda: fill(client, range(keys))
    yield "rewrite 20% of the keys", lambda: fill(client, range(0, keys, AGAIN))
    yield "read all, 10,000 at a time", read_all
    yield "compact", compact
    yield (
        "save a snapshot",
        lambda: cluster.ctl("snapshot", "save", f"{cluster.directory}/saved", at=0),
    )
    yield "defragment", lambda: cluster.ctl("--command-timeout=600s", "defrag", at=0)
    yield "restart", restart


def measure(program: list[str] | None, keys: int, servers: int) -> Iterator[tuple[str, str]]:
    """Yield each task's name and timings, followed by a row with the server's memory use."""
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Cluster(Path(folder), servers, program=program)) as cluster,
    ):
        cluster.ctl("put", "probe", "0")
        client = Client(f"127.0.0.1:{cluster.clients[0]}", waits=True, timeout=600)
        for name, job in jobs(cluster, client, keys):
            with closing(Prober(cluster.clients[0])) as prober:
                began = perf_counter()
                job()
                seconds = perf_counter() - began
            failed = f", {len(prober.failures)} requests failed" if prober.failures else ""
            yield name, f"{seconds:.1f} s, longest wait {prober.longest:.2f} s{failed}"
            yield "", memory(cluster.processes[0].pid)


def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="*", default=["etcd", "ours"])
    parser.add_argument("--keys", type=int, default=500_000)
    parser.add_argument("--servers", type=int, default=1)
    options = parser.parse_args()
    for name in options.programs:
        program = None if name == "ours" else ["etcd", "--log-level=error"]
        print(f"{name}, {options.keys:,} keys", flush=True)
        for job, cost in measure(program, options.keys, options.servers):
            print(f"  {job:26} {cost}", flush=True)


if __name__ == "__main__":
    main()
