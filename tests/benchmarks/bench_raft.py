"""Measure `raft` in one process: throughput, latency, elections, memory and many groups.

Run `python -m tests.benchmarks.bench_raft`; pass section names to select sections. The workload has
three servers and an elected leader. Messages are delivered as objects in FIFO order. There is no
disk: each `Persist` is acknowledged as soon as it is polled. The benchmark repeatedly proposes a
batch and delivers messages until none remain, so that all three servers apply every entry. Results
are this process's CPU time for all three servers, as the median and minimum of several runs.

The last section, `builds`, compares the pure and the compiled build. Missing a target is not an
error.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import os
import statistics
import time
import tracemalloc
from collections import deque
from collections.abc import Callable
from pathlib import Path
from random import Random

from raft import Config, Configuration, EntriesCommitted, Persist, Raft, Role, SendMessage
from raft.codec import decode, encode
from raft.messages import Message
from tests.benchmarks import raft_builds

NAMES = ("n1", "n2", "n3")

#: The minimum and the stretch target in entries per second, by batch size.
TARGETS = {1: (45_000, 90_000), 16: (400_000, 800_000), 256: (1_250_000, 2_500_000)}
HEADINGS = ("must", "aim")


class Group:
    """Three servers and the messages between them."""

    def __init__(self, config: Config, *, codec: bool = False, seed: int = 1) -> None:
        configuration = Configuration(voters=NAMES)
        self.servers = {
            name: Raft(name, config, rng=Random(f"{seed}{name}"), now=0.0) for name in NAMES
        }
        self.applied = dict.fromkeys(NAMES, 0)
        self.network: deque[Message] = deque()
        self.codec = codec
        for server in self.servers.values():
            server.bootstrap(configuration, 0.0)
            self.pump(server, 0.0)

    def pump(self, server: Raft, now: float) -> None:
        """Process all pending outputs of `server`."""
        poll, network = server.poll, self.network
        while (output := poll()) is not None:
            kind = type(output)
            if kind is SendMessage:
                network.append(output.message)  # type: ignore[union-attr]
            elif kind is Persist:
                server.persisted(output.seq, now)  # type: ignore[union-attr]
            elif kind is EntriesCommitted:
                self.applied[server.id] += len(output.entries.payloads)  # type: ignore[union-attr]

    def run(self, now: float) -> None:
        """Deliver messages until none remain."""
        network, servers, pump, codec = self.network, self.servers, self.pump, self.codec
        while network:
            message = network.popleft()
            if codec:
                message = decode(encode(message))
            server = servers[message.to]
            server.receive(message, now)
            pump(server, now)

    def elect(self, now: float = 0.0) -> Raft:
        """Elect `n1` and return that server."""
        leader = self.servers["n1"]
        leader.campaign(now)
        self.pump(leader, now)
        self.run(now)
        assert leader.role is Role.LEADER
        return leader


def per_entry(batch: int, size: int, *, codec: bool = False, repeats: int = 100) -> list[float]:
    """Return each repetition's CPU seconds per entry, sorted. A repetition takes about 5 ms."""
    group = Group(Config(), codec=codec)
    leader = group.elect()
    rounds = 200 if batch < 256 else 100
    found = []
    for _ in range(repeats):
        work = [[bytes(size)] * batch for _ in range(rounds)]
        begun = time.process_time()
        for payloads in work:
            if batch == 1:
                leader.propose(payloads[0], 0.0)
            else:
                leader.propose_many(payloads, 0.0)
            group.pump(leader, 0.0)
            group.run(0.0)
        found.append((time.process_time() - begun) / (rounds * batch))
    assert len(set(group.applied.values())) == 1
    return sorted(found)


def throughput() -> None:
    """Print entries per second."""
    for size in (16, 256):
        for codec in (False, True):
            print(f"\nentries/s, {size}-byte payloads{', through our codec' if codec else ''}")
            print(f"{'batch':>6}{'median':>12}{'best':>12}" + "".join(f"{h:>12}" for h in HEADINGS))
            for batch, targets in TARGETS.items():
                found = per_entry(batch, size, codec=codec)
                shown = [1 / statistics.median(found), 1 / found[0], *targets]
                print(f"{batch:>6}" + "".join(f"{value:>12,.0f}" for value in shown))


def latency() -> None:
    """Print the time from a proposal until the leader has applied the entry."""
    group = Group(Config())
    leader = group.elect()
    found = []
    for _ in range(3_000):
        begun = time.perf_counter()
        log_id = leader.propose(b"0123456789abcdef", 0.0)
        group.pump(leader, 0.0)
        while leader.applied_index < log_id.index:
            message = group.network.popleft()
            server = group.servers[message.to]
            server.receive(message, 0.0)
            group.pump(server, 0.0)
        found.append(time.perf_counter() - begun)
        group.run(0.0)
    median, least = statistics.median(found) * 1e6, min(found) * 1e6
    print(f"\none proposal until its leader applied it: {median:.1f} us, minimum {least:.1f}")
    print("  target: at most 60")


def election() -> None:
    """Print the CPU time of an election, with and without pre-vote."""
    found = []
    for number in range(300):
        group = Group(Config(), seed=number)
        group.run(0.0)
        gc.collect() if number % 50 == 0 else None
        begun = time.process_time()
        group.elect()
        found.append(time.process_time() - begun)
    plain = []
    for number in range(300):
        group = Group(Config(pre_vote=False), seed=number)
        begun = time.process_time()
        group.elect()
        plain.append(time.process_time() - begun)
    print()
    for what, times in (("with", found), ("without", plain)):
        median, least = statistics.median(times) * 1e6, min(times) * 1e6
        print(f"election {what} pre-vote, until quiet: {median:.0f} us CPU, minimum {least:.0f}")
    print("  target: at most 100")


def memory() -> None:
    """Print the memory overhead per entry and server, excluding the payload."""
    group = Group(Config())
    leader = group.elect()
    count = 100_000
    payloads = [b"%016d" % number for number in range(count)]
    gc.collect()
    tracemalloc.start()
    before = tracemalloc.get_traced_memory()[0]
    for at in range(0, count, 250):
        leader.propose_many(payloads[at : at + 250], 0.0)
        group.pump(leader, 0.0)
        group.run(0.0)
    gc.collect()
    grown = tracemalloc.get_traced_memory()[0] - before
    tracemalloc.stop()
    print(f"\nmemory: {grown / count / 3:.1f} bytes per entry per server, excluding the payload")
    print("  target: at most 120")


def resident() -> int:
    """Return this process's resident memory in bytes, or 0 if `/proc` is unavailable."""
    with contextlib.suppress(OSError):
        pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")
    return 0


def groups(count: int = 10_000) -> None:
    """Create `count` idle groups in this process, and print their memory use and CPU time."""
    config = Config(quiescence=True)
    gc.collect()
    before = resident()
    made = [Group(config, seed=number) for number in range(count)]
    for group in made:
        group.elect()
    gc.collect()
    used = (resident() - before) / count
    spent, now = float("inf"), 0.0
    for _ in range(5):
        now += 0.1
        begun = time.process_time()
        for group in made:
            leader = group.servers["n1"]
            leader.handle_timeout(now)
            group.pump(leader, now)
            group.run(now)
        spent = min(spent, (time.process_time() - begun) / count)
    for group in made:
        assert group.servers["n1"].quiesce(now)
        group.pump(group.servers["n1"], now)
        group.run(now)
    awake = sum(
        server.next_timeout() is not None for group in made for server in group.servers.values()
    )
    print(f"\n{count:,} idle groups of three servers: {used * count / 1e9:.2f} GB resident", end="")
    print(f" (target: at most 1.5), {used / 1024:.1f} KiB per group")
    print(f"  a round of heartbeats: {spent * 1e6:.1f} us per group")
    print(f"  asleep: {awake} of {3 * len(made):,} servers have a timer")


SECTIONS: dict[str, Callable[[], None]] = {
    "throughput": throughput,
    "latency": latency,
    "election": election,
    "memory": memory,
    "groups": groups,
    "builds": raft_builds.main,
}


def main() -> None:
    """Run the selected sections, or all sections by default."""
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("sections", nargs="*", choices=[*SECTIONS, []], default=[])
    for name in parser.parse_args().sections or SECTIONS:
        SECTIONS[name]()


if __name__ == "__main__":
    main()
