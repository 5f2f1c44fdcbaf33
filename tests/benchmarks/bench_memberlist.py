"""CPU time of one packet, one tick and one push/pull, compared with the Go library.

Run `python -m tests.benchmarks.bench_memberlist`. It prints this process's CPU time per operation:
the median and the minimum of several runs. Clusters have 1,000 members unless a row says otherwise,
and both libraries have their default settings. Pings and probes run without compression, because
only Go would try to compress such small packets. A push/pull is the whole exchange at the receiver:
it decodes and merges the peer's state, and encodes its own.

If `go` is on the `PATH` and Debian's `golang-github-hashicorp-memberlist-dev` is installed, the Go
library runs the jobs that it shares with this benchmark. The two sides alternate `--rounds` times,
and the last column compares their minimums.
"""

from __future__ import annotations

import argparse
import gc
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from memberlist import Config, Keyring, Memberlist, Node, Output, SendDatagram, SendStream
from memberlist.node import unpack_ip
from memberlist.wire import codec
from memberlist.wire.codec import encode_ack, encode_alive, encode_ping, intern
from memberlist.wire.packet import PacketCodec, PacketLimits, encode_compound
from memberlist.wire.streams import encode_push_pull
from tests.benchmarks import memberlist_peer

VERSIONS = bytes((1, 5, 2, 0, 0, 0))
META = bytes(32)
PEER = ("10.0.0.2", 7946)

#: Takes a count; does the operation so often and returns the CPU seconds that it took.
Run = Callable[[int], float]


def node(index: int, incarnation: int = 1) -> Node:
    """Return the record of the index-th member."""
    address = (f"10.{index >> 16 & 255}.{index >> 8 & 255}.{index & 255}", 7946)
    return Node(f"member-{index:05d}", address, META, VERSIONS, incarnation)


def machine(members: int, keyring: Keyring | None = None, **settings: bool) -> Memberlist:
    """Return a quiet machine that knows so many members."""
    # Decode the records as gossip would, so that they are recognised immediately.
    known = [intern(node(index)) for index in range(2, members + 1)]
    config = Config(**settings)
    result = Memberlist(
        "member-00001",
        ("10.0.0.1", 7946),
        config,
        rng=Random(1),
        now=0.0,
        keyring=keyring,
        known=known,
    )
    for tick in range(1, 60):  # until its own alive message is gossiped
        result.handle_timeout(tick * 0.05)
        for sent in outputs(result):
            if isinstance(sent, SendDatagram) and b"SeqNo" in sent.data:
                result.receive_datagram(
                    encode_ack(sequence_of(sent.data), b""), sent.to, tick * 0.05
                )
    drain(result)
    return result


def drain(target: Memberlist) -> None:
    """Fetch and forget all outputs."""
    while target.poll() is not None:
        pass


def timed(work: Callable[[], None]) -> float:
    """Return the CPU seconds of one call."""
    begun = time.process_time()
    work()
    return time.process_time() - begun


def copies(packets: list[bytes]) -> list[bytes]:
    """Return equal bytes that are new objects, as a socket gives them."""
    return [bytes(bytearray(packet)) for packet in packets]


def receiving(target: Memberlist, make: Callable[[int], list[bytes]]) -> Run:
    """Return a run that receives packets and fetches what they cause."""

    def run(count: int) -> float:
        packets = copies(make(count))

        def work() -> None:
            receive, poll = target.receive_datagram, target.poll
            for packet in packets:
                receive(packet, PEER, 10.0)
                while poll() is not None:
                    pass

        return timed(work)

    return run


def ping(members: int = 1000) -> Run:
    packet = [encode_ping(index, "member-00001", PEER, "member-00002") for index in range(256)]
    target = machine(members, compression=False)
    return receiving(target, lambda count: (packet * (count // 256 + 1))[:count])


def ping_encrypted() -> Run:
    ring = Keyring([bytes(16)])
    sealed = sealing(Keyring([bytes(16)]))
    plain = [encode_ping(index, "member-00001", PEER, "member-00002") for index in range(256)]
    packets = [sealed.seal(packet, crc=False) for packet in plain]
    target = machine(1000, ring, compression=False)
    return receiving(target, lambda count: (packets * (count // 256 + 1))[:count])


def sealing(keyring: Keyring) -> PacketCodec:
    rng = Random(2)
    return PacketCodec(
        label=b"",
        label_check_skipped=False,
        keyring=keyring,
        verify_incoming=True,
        verify_outgoing=True,
        encryption_version=1,
        compression=False,
        compression_size_min=0,
        entropy=rng.randbytes,
        limits=PacketLimits(parts=128, depth=2, decompressed_size=1 << 16),
    )


def alive_known(members: int = 1000) -> Run:
    packets = [encode_alive(node(index)) for index in range(2, 258)]
    return receiving(machine(members), lambda count: (packets * (count // 256 + 1))[:count])


def alive_newer(members: int = 1000) -> Run:
    incarnation = 1

    def make(count: int) -> list[bytes]:
        nonlocal incarnation
        packets = []
        for start in range(0, count, 256):
            incarnation += 1
            packets += [
                encode_alive(node(index, incarnation))
                for index in range(2, min(258, 2 + count - start))
            ]
        return packets

    return receiving(machine(members), make)


def compound(members: int = 1000) -> Run:
    packets = [
        encode_compound([encode_alive(node(index + part)) for part in range(10)])
        for index in range(2, 200)
    ]
    return receiving(machine(members), lambda count: (packets * (count // 198 + 1))[:count])


def probe(members: int = 1000) -> Run:
    """Tick a group of machines, then hand each its ack; making the acks is not timed."""
    group = [machine(members, compression=False) for _ in range(32)]
    clock = 10.0

    def run(count: int) -> float:
        nonlocal clock
        total, done = 0.0, 0
        while done < count:
            clock += 1.0
            begun = time.process_time()
            for target in group:
                target.handle_timeout(clock)
            pings = [(target, sent) for target in group for sent in outputs(target)]
            total += time.process_time() - begun
            acks = [
                (target, encode_ack(sequence_of(sent.data), b""), sent.to)
                for target, sent in pings
                if isinstance(sent, SendDatagram) and sent.data[0] == 0
            ]
            done += len(acks)
            begun = time.process_time()
            for target, ack, source in acks:
                target.receive_datagram(ack, source, clock)
                target.poll()
            total += time.process_time() - begun
        return total * count / done

    return run


def outputs(target: Memberlist) -> list[Output]:
    """Fetch all outputs."""
    result = []
    while (out := target.poll()) is not None:
        result.append(out)
    return result


def sequence_of(packet: bytes) -> int:
    """Return the sequence number of a canonical ping, cheaply."""
    at = packet.index(b"SeqNo") + 5
    size = {0xCC: 1, 0xCD: 2, 0xCE: 4}.get(packet[at])
    return packet[at] if size is None else int.from_bytes(packet[at + 1 : at + 1 + size], "big")


def gossip(queued: int) -> Run:
    """Cost of each packet while so many alive messages wait."""

    def run(count: int) -> float:
        target = machine(max(1000, queued + 1))
        total, sent, incarnation = 0.0, 0, 1
        while sent < count:
            incarnation += 1
            for index in range(2, queued + 2):
                record = node(index, incarnation)
                target.receive_datagram(encode_alive(record), PEER, 10.0)
            drain(target)
            for _ in range(25):  # all of them still wait: none was sent often enough
                due = target.next_timeout()
                assert due is not None
                begun = time.process_time()
                target.handle_timeout(due)
                spent = time.process_time() - begun
                packets = 0
                while (out := target.poll()) is not None:
                    packets += type(out) is SendDatagram and len(out.data) > 200
                if packets > 1:
                    total += spent
                    sent += packets
        return total * count / sent

    return run


def forget() -> None:
    """Empty the memos of decoded bytes, as in a process that has just started."""
    for memo in (codec.known_node_states, codec._gossip):
        memo.recent.clear()
        memo._older.clear()
    unpack_ip.cache_clear()


def push_pull(members: int, *, known: bool, compression: bool = True) -> Run:
    """Answer a push/pull whose members are all known, or all new to this process."""
    records = [node(index) for index in range(2, members + 2)]
    message = encode_push_pull(False, records, b"")
    message = codec.encode_compressed(message) if compression else message
    target = machine(members + 1, compression=compression)

    def run(count: int) -> float:
        total = 0.0
        for _ in range(count):
            receiver = target if known else machine(1)
            if not known:
                forget()
            stream = receiver.stream_accepted(PEER, 10.0)
            data = bytes(bytearray(message))
            begun = time.process_time()
            receiver.stream_received(stream, data, 10.0)
            sent = outputs(receiver)
            total += time.process_time() - begun
            assert SendStream in map(type, sent)
            assert len(receiver.members) == members + 1
        return total

    return run


def measure(run: Run, count: int, repeats: int) -> list[float]:
    """Return the CPU microseconds per operation of each repeat."""
    run(count)
    gc.collect()
    gc.freeze()
    return [run(count) / count * 1e6 for _ in range(repeats)]


#: The operation, the factory of its run, and the number of operations in one run.
ROWS: list[tuple[str, Callable[[], Run], int]] = [
    ("ping in, ack out", ping, 20_000),
    ("alive, already known", alive_known, 20_000),
    ("alive, newer: update and queue", alive_newer, 10_240),
    ("compound of 10 known alives", compound, 5_000),
    ("probe tick: pick, ping, ack handled", probe, 5_000),
    ("gossip of 100 queued, per packet", lambda: gossip(100), 200),
    ("gossip of 10,000 queued, per packet", lambda: gossip(9_999), 200),
    ("ping in, ack out, AES-GCM", ping_encrypted, 20_000),
    ("push/pull of 500 known", lambda: push_pull(500, known=True), 20),
    ("the same without compression", lambda: push_pull(500, known=True, compression=False), 20),
    ("push/pull of 5,000 known", lambda: push_pull(5000, known=True), 5),
    ("push/pull of 5,000 into empty", lambda: push_pull(5000, known=False), 5),
]

#: Whose cost must not grow with the table: 1,000 against 10,000 members.
GROWTH: list[tuple[str, Callable[[int], Run]]] = [
    ("ping in, ack out", ping),
    ("alive, already known", alive_known),
    ("alive, newer: update and queue", alive_newer),
    ("compound of 10 known alives", compound),
    ("probe tick: pick, ping, ack handled", probe),
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeats", type=int, default=7, help="runs of each job in one round")
    parser.add_argument("--rounds", type=int, default=2, help="alternations with the Go library")
    parser.add_argument("--compared", action="store_true", help="only the jobs that Go runs too")
    arguments = parser.parse_args()
    if arguments.compared and not memberlist_peer.available():
        parser.error("--compared needs go and Debian's golang-github-hashicorp-memberlist-dev")
    ours: dict[str, list[float]] = defaultdict(list)
    theirs: list[dict[str, float]] = []
    with TemporaryDirectory() as folder:
        peer = memberlist_peer.build(Path(folder)) if memberlist_peer.available() else dict
        for _ in range(arguments.rounds):
            theirs.append(peer())
            for name, make, count in ROWS:
                if not arguments.compared or name in theirs[0]:
                    ours[name] += measure(make(), count, arguments.repeats)
    print(f"{'CPU us per operation':38}{'median':>10}{'minimum':>10}{'Go':>12}{'ratio':>8}")
    for name, times in ours.items():
        row = f"{name:38}{statistics.median(times):10.2f}{min(times):10.2f}"
        if name in theirs[0]:
            go = min(results[name] for results in theirs)
            row += f"{go:12.2f}{min(times) / go:8.2f}"
        print(row)
    if arguments.compared:
        return
    print(f"\n{'growth with the table':38}{'1,000':>9}{'10,000':>9}{'ratio':>9}")
    for name, growing in GROWTH:
        runs = [growing(1000), growing(10_000)]
        small, large = interleaved(runs, 5_120, arguments.repeats)
        print(f"{name:38}{small:9.2f}{large:9.2f}{large / small:9.2f}", flush=True)


def interleaved(runs: list[Run], count: int, repeats: int) -> list[float]:
    """Return the least figure of each run, taken in turns so that drift hits both."""
    for run in runs:
        run(count)
    gc.collect()
    gc.freeze()
    figures: list[list[float]] = [[] for _ in runs]
    for _ in range(repeats):
        for run, row in zip(runs, figures, strict=True):
            row.append(run(count) / count * 1e6)
    return [min(row) for row in figures]


if __name__ == "__main__":
    main()
