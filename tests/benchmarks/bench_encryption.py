"""Measure the cost of encryption on two local three-server clusters, one of them encrypted.

    python -m tests.benchmarks.bench_encryption

The clusters alternate within each round. The table shows each cluster's median request rate and the
ratio of the medians.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from shoal import Node
from tests.benchmarks.bench_node import key_of, rate, running, start_shoal, value_of

KEY = base64.b64encode(bytes(range(16))).decode()


async def measure(rounds: int, seconds: float, folder: Path) -> None:
    """Start both clusters, measure them alternately, and print the medians."""
    nodes: dict[str, Node] = {}
    with ExitStack() as stack:
        for kind, options in (("plain", []), ("encrypted", ["--key", KEY])):
            place = folder / kind
            place.mkdir()
            commands, addresses = start_shoal(place)
            stack.enter_context(running([[*each, *options] for each in commands], place))
            key = KEY if options else None
            nodes[kind] = Node(kind, bind="127.0.0.1:0", join=addresses, key=key, timeout=60)
        for node in nodes.values():
            await node.start()
            await rate(lambda at, node=node: node.put(key_of(at), value_of(at)), 64, 2.0)  # type: ignore[misc]
        print(f"{'':12}{'plain':>10}{'encrypted':>11}{'ratio':>7}   calls per second")
        for clients in (1, 16, 64):
            for load in ("write", "read"):
                rates: dict[str, list[float]] = {kind: [] for kind in nodes}
                for _ in range(rounds):
                    for kind, node in nodes.items():

                        def call(at: int, node: Node = node, load: str = load) -> object:
                            key = key_of(at)
                            return node.get(key) if load == "read" else node.put(key, value_of(at))

                        rates[kind].append(await rate(call, clients, seconds))  # type: ignore[arg-type]
                plain, encrypted = (median(each) for each in rates.values())
                ratio = encrypted / plain
                print(f"{load:6}{clients:6}{plain:10,.0f}{encrypted:11,.0f}{ratio:7.2f}")
        for node in nodes.values():
            await node.leave()


def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of each measurement")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(options.rounds, options.seconds, Path(folder)))


if __name__ == "__main__":
    main()
