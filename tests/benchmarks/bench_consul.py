"""`shoal consul` with three servers on this machine, beside an etcd of three, by HTTP.

    python -m tests.benchmarks.bench_consul

Needs the Debian package `etcd-server`. Both keep their logs in the same file system and sync before
each answer. Both are asked by 64 clients with keep-alive, which ask again as soon as they are
answered: ours by `/v1/kv/`, etcd by the HTTP interface that it has itself, `/v3/kv/put` and
`/v3/kv/range`. Both take turns within each round; the table has medians, and the processor time
that the three servers together take for a request. The clients are the same for both, and run on
the same machine: what they take for a request is in the last column, ours and etcd's.

Before that it prints what one agent needs to look after 1,000 services; see `consul_checks`.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import json
import tempfile
import time
from collections.abc import Callable, Sequence
from itertools import product
from pathlib import Path
from statistics import median
from typing import TypeAlias

from attrs import frozen

from tests.benchmarks.bench_node import (
    KEYS,
    find_etcd_leader,
    key_of,
    running,
    start_etcd,
    value_of,
)
from tests.benchmarks.consul_checks import look_after_services
from tests.benchmarks.http_load import Place, ask_all, rate, request
from tests.benchmarks.processor_time import used
from tests.shoal.consul.processes import Trio

CLIENTS = 64

#: Returns the request of a number.
Make: TypeAlias = Callable[[int], bytes]


def _etcd(path: str, **fields: bytes) -> bytes:
    texts = {name: base64.b64encode(value).decode() for name, value in fields.items()}
    return request("POST", path, json.dumps(texts).encode())


OURS: dict[str, Make] = {
    "writes": lambda at: request("PUT", f"/v1/kv/{key_of(at)}", value_of(at)),
    "reads": lambda at: request("GET", f"/v1/kv/{key_of(at)}"),
}
THEIRS: dict[str, Make] = {
    "writes": lambda at: _etcd("/v3/kv/put", key=key_of(at).encode(), value=value_of(at)),
    "reads": lambda at: _etcd("/v3/kv/range", key=key_of(at).encode()),
}


@frozen
class Side:
    """One of the two.

    Attributes:
        make: Its requests, by the name of the load.
        places: Where its servers serve, the leader first.
        processes: Their ids.
    """

    make: dict[str, Make]
    places: Sequence[Place]
    processes: Sequence[int]


async def take_turns(sides: dict[str, Side], rounds: int, seconds: float) -> None:
    """Measure each side in each round, and print a line for each kind of load."""
    for side in sides.values():
        await ask_all(side.places[:1], map(side.make["writes"], range(KEYS)), CLIENTS)
    print(f"{'a second':28}{'shoal':>8}{'etcd':>8}{'ratio':>8}   CPU us: shoal, etcd (clients)")
    for kind, servers in product(("writes", "reads"), (1, 3)):
        rates: dict[str, list[float]] = {name: [] for name in sides}
        costs: dict[str, list[float]] = {name: [] for name in sides}
        own: dict[str, list[float]] = {name: [] for name in sides}
        for turn in range(-1, rounds):  # the first one warms up
            for name in sorted(sides, reverse=turn % 2 == 0):
                side = sides[name]
                before, asked = used(side.processes), time.process_time()
                found = await rate(side.places[:servers], side.make[kind], CLIENTS, seconds)
                if turn >= 0:
                    rates[name].append(found)
                    costs[name].append((used(side.processes) - before) / seconds / found * 1e6)
                    own[name].append((time.process_time() - asked) / seconds / found * 1e6)
        ratio = median(a / b for a, b in zip(rates["shoal"], rates["etcd"], strict=True))
        figures = "".join(f"{median(rates[name]):8,.0f}" for name in sides)
        cost, taken = (
            ", ".join(f"{median(times[name]):,.0f}" for name in sides) for times in (costs, own)
        )
        where = "the leader" if servers == 1 else "any server"
        print(
            f"{f'{kind}, asked of {where}':28}{figures}{ratio:8.2f}   {cost} ({taken})", flush=True
        )


def beside_etcd(rounds: int, seconds: float, folder: Path) -> None:
    """Start both clusters, let them take turns, and print the medians."""
    ours, theirs = folder / "shoal", folder / "etcd"
    ours.mkdir()
    theirs.mkdir()
    commands, urls = start_etcd(theirs)
    with Trio(ours) as trio, running(commands, theirs) as processes:
        leader = trio.leader()
        ports = [trio.ports[leader], *(port for port in trio.ports if port != trio.ports[leader])]
        first = asyncio.run(find_etcd_leader(urls))
        addresses = sorted((url.removeprefix("http://") for url in urls), key=first.__ne__)
        places = [
            (host, int(port)) for host, _, port in (each.partition(":") for each in addresses)
        ]
        sides = {
            "shoal": Side(OURS, [("127.0.0.1", p) for p in ports], [p.pid for p in trio.processes]),
            "etcd": Side(THEIRS, places, processes),
        }
        asyncio.run(take_turns(sides, rounds, seconds))


def main() -> None:
    """Measure as the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1.0, help="for each figure of a round")
    parser.add_argument("--only", choices=("etcd", "checks"), help="one of the two parts")
    options = parser.parse_args()
    if options.only != "etcd":
        look_after_services()
    if options.only == "checks":
        return
    with tempfile.TemporaryDirectory() as folder:
        beside_etcd(options.rounds, options.seconds, Path(folder))


if __name__ == "__main__":
    main()
