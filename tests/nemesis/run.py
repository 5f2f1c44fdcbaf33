"""One run: starts a cluster, injects faults in sequence, and checks the clients' histories."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from itertools import pairwise
from math import inf
from pathlib import Path
from random import Random

from attrs import frozen

from tests.nemesis.clients import ADDED
from tests.nemesis.cluster import KINDS, Cluster
from tests.nemesis.faults import FAULTS, PLANTED, SERVICE_FAULTS
from tests.nemesis.history import History, read_notes
from tests.nemesis.judge import gather
from tests.nemesis.load import PHASES, Outcome

#: Seconds after which a cluster that can't be written has failed.
TIMEOUT = 90.0

#: The duration of a fault, and of the fault-free period after the first write, in seconds.
LASTING, PEACE = 6.0, 2.0


@frozen
class Row:
    """The effects of one fault.

    Attributes:

        fault: The fault's name.
        done: A description of the injected fault.
        gap: The longest time without an acknowledged write, from injection until recovery.
        first: Seconds from healing until a write that started afterwards was acknowledged.
        ended: The hosts on which a process exited without being killed.
        load: The goodput and the recovery, if the fault has an open-loop load.
    """

    fault: str
    done: str
    gap: float
    first: float
    ended: Sequence[str]
    load: Outcome | None = None

    def __str__(self) -> str:
        ended = f"; ended by themselves: {', '.join(self.ended)}" if self.ended else ""
        times = f"{self.gap:5.1f} s without writes, {self.first:4.1f} s after the end"
        return f"{self.fault:9} {times}   {self.done}{ended}"


class NeverWritten(Exception):
    """The cluster acknowledged no write before the timeout."""


def writes(folder: Path) -> list[tuple[float, float]]:
    """Return the start and response times of each acknowledged write."""
    return list(gather(list(read_notes(folder)), ()).writes)


def wait_for_write(cluster: Cluster, since: float) -> float:
    """Wait for a write that started after `since` to be acknowledged, and return that time."""
    until = time.monotonic() + TIMEOUT
    while time.monotonic() < until:
        if answered := [at for began, at in writes(cluster.folder) if began > since]:
            return min(answered)
        time.sleep(0.2)
    raise NeverWritten(f"no write within {TIMEOUT:.0f} s; see {cluster.folder}")


def offer_load(cluster: Cluster, name: str, rng: Random) -> Outcome:
    """Run one of the `PHASES` from a client's host, and measure it."""
    line = [*cluster.hosts.inside(cluster.clients[0]), sys.executable, "-m", "tests.nemesis.load"]
    line += [str(cluster.folder), name, str(rng.getrandbits(32))]
    line += [f"https://{cluster.hosts.address[each]}:7002" for each in cluster.servers]
    cluster.settle()
    return Outcome.of(PHASES[name], json.loads(subprocess.check_output(line, timeout=2 * TIMEOUT)))


def suffer(cluster: Cluster, name: str, rng: Random, lasting: float) -> Row:
    """Inject one fault and return its effects. A load has its own duration."""
    begin = time.monotonic()
    if load := offer_load(cluster, name, rng) if name in PHASES else None:
        done = str(load)
    else:
        with (FAULTS | SERVICE_FAULTS | PLANTED)[name](cluster, rng) as done:
            time.sleep(lasting)
    end = time.monotonic()
    first = wait_for_write(cluster, end)
    time.sleep(PEACE)
    ended = cluster.revive()
    cluster.settle()
    times = [begin, *sorted(at for _, at in writes(cluster.folder) if at > begin)]
    gap = max(later - earlier for earlier, later in pairwise(times))
    return Row(name, done, gap, first - end, ended, load)


def too_slow(rows: Sequence[Row], kind: str) -> list[str]:
    """Return a description of each fault after or during which the cluster served too little."""
    limits = KINDS[kind]
    return [
        f"too long without writes: {row}"
        for row in rows
        if row.gap > limits.gaps_max.get(row.fault, inf) or row.first > limits.recovery_max
    ] + [f"{each}: {row}" for row in rows if row.load for each in row.load.violations()]


def run(
    faults: Sequence[str],
    seed: int,
    *,
    kind: str = "node",
    lasting: float = LASTING,
    tag: str = "shoal-node",
) -> tuple[list[Row], History]:
    """Inject the faults in order, print a row for each, and return the rows and the history."""
    rng = Random(seed)
    folder = Path(tempfile.mkdtemp(prefix="nemesis-"))
    print(f"seed {seed}; notes and logs: {folder}", flush=True)
    cluster = KINDS[kind](folder, seed, tag)
    rows: list[Row] = []
    try:
        wait_for_write(cluster, 0)
        for name in faults:
            rows.append(suffer(cluster, name, rng, lasting))
            print(rows[-1], flush=True)
        read = time.monotonic()
        final = cluster.keys(ADDED)
    finally:
        cluster.close()
    return rows, gather(list(read_notes(folder)), final, read)
