"""Compare simulation results with the results of the SWIM and Lifeguard papers.

`python -m tests.benchmarks.papers` prints one table, which is deterministic for a given seed.
`--quick` takes one minute instead of several. `--only lifeguard` prints one part.

Each function describes its comparison and any assumptions that the papers leave open. Sources: SWIM
(DSN 2002), sections 4 and 5; Lifeguard (arXiv 1707.00788), tables of false positives and load.
"""

from __future__ import annotations

import argparse
import math
import statistics
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any
from unittest.mock import patch

from attrs import frozen

from memberlist import Config
from memberlist.membership import Membership
from memberlist.outputs import MemberUpdated
from memberlist.testing import Cluster

#: Plain SWIM: no dedicated gossip messages, push/pull, Lifeguard or compression.
SWIM: dict[str, Any] = {
    "awareness_max": 1,
    "suspicion_timeout_max_mult": 1,
    "buddy_system": False,
    "push_pull_interval": 0,
    "heal_interval": 0,
    "stream_pings": False,
    "compression": False,
}

#: e / (e - 1): the expected number of periods until some member probes a failed member.
FIRST_DETECTION = math.e / (math.e - 1)

#: Lifeguard as in the paper: health scores range from 0 to 8 and also scale the probe timeout,
#: alpha is 5, and a probe fails even if the prober itself ran late.
LIFEGUARD: dict[str, Any] = {
    "awareness_max": 9,
    "scale_probe_timeout": True,
    "blame_lateness": True,
    "suspicion_mult": 5,
    "compression": False,
}
#: The features that each configuration in the paper's table disables.
VARIANTS: dict[str, dict[str, Any]] = {
    "SWIM": {"awareness_max": 1, "suspicion_timeout_max_mult": 1, "buddy_system": False},
    "LHA-Probe": {"suspicion_timeout_max_mult": 1, "buddy_system": False},
    "LHA-Suspicion": {"awareness_max": 1, "buddy_system": False},
    "Buddy System": {"awareness_max": 1, "suspicion_timeout_max_mult": 1},
    "Lifeguard": {},
}
#: The paper's results as percentages of plain SWIM: false positives, false positives at healthy
#: members, messages and bytes.
PAPER: dict[str, tuple[float, float, float, float]] = {
    "SWIM": (100.0, 100.0, 100.0, 100.0),
    "LHA-Probe": (67.72, 32.88, 98.46, 90.03),
    "LHA-Suspicion": (3.00, 6.71, 111.31, 106.52),
    "Buddy System": (94.08, 44.57, 100.07, 99.01),
    "Lifeguard": (1.53, 1.89, 110.59, 97.97),
}


def swim(seed: int, n: int, **changes: Any) -> Cluster:
    """Return an idle cluster of plain SWIM members whose protocol periods are not synchronised."""
    config = Config.lan(**(SWIM | changes))
    cluster = Cluster(seed=seed, config=config, trace=False, check=False)
    cluster.start(n)
    cluster.run(5.0 + 5 * cluster.rng.random())
    return cluster


# --- SWIM section 4: detection


def first_detections(n: int, samples: int, *, seed: int) -> list[float]:
    """Return, for each crash, the period in which the crashed member was first probed.

    The paper counts whole periods. This function takes the time until the first suspicion,
    subtracts the one period that the probe lasts, and rounds up. Up to n/24 members crash in one
    cluster, at different times.
    """
    found: list[float] = []
    each = max(1, n // 24)
    while len(found) < samples:
        cluster = swim(seed * 1_000_003 + len(found), n, suspicion_mult=1000)
        for victim in cluster.rng.sample(sorted(cluster.machines), each):
            cluster.crash(victim)
            cluster.run(cluster.rng.random())
        cluster.run(12.0)
        period = cluster.config.probe_interval
        found.extend(
            math.ceil((detection.suspected - period) / period)
            for detection in cluster.detections.values()
            if detection.suspected is not None
        )
    return found


def first_detection_expected(n: int) -> float:
    """Return the expected first detection period for n members that probe round-robin.

    This formula replaces the paper's 1.58 and is not from the paper. Each of the n - 1 other
    members probes the crashed member in one of n - 1 equally likely periods. The probability that
    no member has done so after t periods is (1 - t/(n - 1))^(n - 1).
    """
    return sum((1 - t / (n - 1)) ** (n - 1) for t in range(n - 1))


# --- SWIM section 5: load


def load(n: int, periods: int, *, seed: int) -> tuple[float, float]:
    """Return the mean number of messages per member and period in a cluster without failures.

    The second result is the fraction of member-periods with fewer than five messages.
    """
    cluster = swim(seed, n)
    start = cluster.messages
    counts: list[int] = []
    before = dict.fromkeys(cluster.machines, 0)
    for period in range(periods + 1):
        for name, machine in cluster.machines.items():
            sent = machine.stats.packets_sent
            if period:
                counts.append(sent - before[name])
            before[name] = sent
        if period < periods:
            cluster.run(cluster.config.probe_interval)
    few = sum(count < 5 for count in counts) / len(counts)
    return (cluster.messages - start) / (n * periods), few


# --- SWIM section 4.1: dissemination


@frozen
class Spread:
    """The protocol periods that an update took to reach half, 99 % and all of the members."""

    half: float
    most: float
    everybody: float


def spread(n: int, *, seed: int, gossip: bool) -> Spread:
    """Measure the spread of a metadata update. Without `gossip`, only pings and acks carry it."""
    changes = {} if gossip else {"gossip_interval": 0, "retransmit_mult": 20}
    cluster = swim(seed, n, **changes)
    heard: dict[str, float] = {}

    def note(name: str, event: Any) -> None:
        if type(event) is MemberUpdated:
            heard.setdefault(name, cluster.now)

    cluster.on_event = note
    begin = cluster.now
    cluster.call("n1", "update_meta", b"new")
    cluster.run_until(lambda: len(heard) == n - 1, within=60.0)
    times = sorted((at - begin) / cluster.config.probe_interval for at in heard.values())
    times += [math.inf] * (n - 1 - len(times))
    return Spread(times[(n - 1) // 2], times[math.ceil(0.99 * (n - 1)) - 1], times[-1])


def uninfected(n: int, lam: float, *, seed: int) -> float:
    """Return the fraction of members that lack a piggybacked update after lam * ln(n) periods."""
    cluster = swim(seed, n, gossip_interval=0, retransmit_mult=20)
    heard: set[str] = set()
    cluster.on_event = lambda name, event: heard.add(name) if type(event) is MemberUpdated else None
    cluster.call("n1", "update_meta", b"new")
    cluster.run(lam * math.log(n) * cluster.config.probe_interval)
    return 1 - len(heard) / (n - 1)


def uninfected_by_formula(n: int, lam: float) -> float:
    """Return SWIM's expected value for `uninfected`: n^-((2 - 4/n) lam - 2)."""
    return min(1.0, math.pow(n, 2 - (2 - 4 / n) * lam))


# --- SWIM section 4: false detections under loss


def false_detections(loss: float, k: int, *, n: int, periods: int, seed: int) -> tuple[float, int]:
    """Return the failed probes of live members: the rate per member and period, and the total."""
    cluster = swim(seed, n, indirect_checks=k, suspicion_mult=1000, buddy_system=False)
    cluster.conditions(loss=loss)
    before = sum(machine.stats.probes_failed for machine in cluster.machines.values())
    cluster.run(periods * cluster.config.probe_interval)
    failed = sum(machine.stats.probes_failed for machine in cluster.machines.values()) - before
    return failed / (n * periods), failed


def false_detections_by_formula(loss: float, k: int) -> float:
    """Return SWIM's bound on false detections: (1 - q^2) (1 - q^4)^k e/(e - 1), q = 1 - loss.

    On average each member is probed once per period, so the expected rate is the bound without the
    factor e/(e - 1). That factor accounts for members that are probed more than once.
    """
    q = 1 - loss
    return float((1 - q**2) * (1 - q**4) ** k * FIRST_DETECTION)


# --- Lifeguard


@frozen
class Anomaly:
    """The parameters of the paper's interval experiment, in which members stop handling messages.

    Attributes:

        members: The number of members that stop at the same time (C).
        stopped: The duration of each anomaly in seconds (D). The members' timers keep running.
        between: The seconds of normal operation after each anomaly (I).
        total: The duration of the experiment in seconds.
    """

    members: int
    stopped: float
    between: float
    total: float = 120.0


@frozen
class Outcome:
    """The false positives and message load of one configuration in one experiment."""

    false_positives: int = 0
    at_healthy: int = 0
    verdicts: int = 0
    messages: int = 0
    size: int = 0

    def __add__(self, other: Outcome) -> Outcome:
        return Outcome(
            self.false_positives + other.false_positives,
            self.at_healthy + other.at_healthy,
            self.verdicts + other.verdicts,
            self.messages + other.messages,
            self.size + other.size,
        )


def suffer(variant: str, anomaly: Anomaly, *, n: int, seed: int) -> Outcome:
    """Apply an anomaly to a cluster repeatedly, and count false positives and messages.

    The paper does not say how message processing was blocked. Here, incoming and outgoing packets
    are queued during the anomaly and delivered afterwards, as if a lock were held.
    """
    config = Config.lan(**(LIFEGUARD | VARIANTS[variant]))
    # In the paper, members accept a dead message immediately. Shoal normally gives the subject time
    # to refute the message, so disable that delay.
    with patch.object(Membership, "_could_refute", lambda *_: True):
        return _suffer(config, anomaly, n=n, seed=seed)


def _suffer(config: Config, anomaly: Anomaly, *, n: int, seed: int) -> Outcome:
    cluster = Cluster(seed=seed, config=config, trace=False, check=False, buffer=1 << 16)
    cluster.start(n)
    cluster.run(15.0)
    messages, size = cluster.messages, cluster.bytes + cluster.connections.bytes
    stopped = Random(seed).sample(sorted(cluster.machines), anomaly.members)
    end = cluster.now + anomaly.total
    while cluster.now < end:
        for name in stopped:
            cluster.pause(name, timers=True)
        cluster.run(anomaly.stopped)
        for name in stopped:
            cluster.resume(name)
        cluster.run(anomaly.between)
    return Outcome(
        cluster.false_positives,
        cluster.false_positives_at_healthy,
        cluster.false_verdicts,
        cluster.messages - messages,
        cluster.bytes + cluster.connections.bytes - size,
    )


def share(part: float, whole: float) -> float:
    """Return `part` as a percentage of `whole`, or 0 if `whole` is 0."""
    return 100 * part / whole if whole else 0.0


# --- the table

Row = tuple[str, str, str]


@frozen
class Effort:
    """The sample sizes and seed of a run."""

    sizes: tuple[int, ...]
    samples: int
    periods: int
    losses: tuple[tuple[float, int, int], ...]
    members: int
    anomalies: tuple[Anomaly, ...]
    seed: int


def effort(*, quick: bool, seed: int, members: int) -> Effort:
    """Return the sample sizes of a full run, or about a tenth of them if `quick` is true."""
    if quick:
        anomalies: tuple[Anomaly, ...] = (Anomaly(8, 32.0, 60.0),)
        losses: tuple[tuple[float, int, int], ...] = (
            (0.05, 1, 300),
            (0.10, 1, 100),
            (0.10, 3, 300),
        )
        return Effort((8, 32, 128), 60, 10, losses, members, anomalies, seed)
    anomalies = tuple(
        Anomaly(c, d, i) for c in (4, 16, 32) for d, i in ((13.0, 60.0), (32.0, 60.0), (32.0, 1.0))
    )
    losses = ((0.01, 1, 2000), (0.05, 1, 600), (0.05, 3, 2000), (0.10, 1, 300), (0.10, 3, 600))
    return Effort((8, 32, 128, 512), 300, 30, losses, members, anomalies, seed)


def detection_rows(todo: Effort) -> Iterator[Row]:
    """Yield SWIM's first detection for each size."""
    for n in todo.sizes:
        found = first_detections(n, todo.samples, seed=todo.seed)
        mean = statistics.fmean(found)
        error = statistics.stdev(found) / math.sqrt(len(found))
        name = f"first detection, {n} members, periods"
        finite = first_detection_expected(n)
        yield name, f"{mean:.2f} ± {error:.2f}", f"{FIRST_DETECTION:.2f} ({finite:.2f} for this n)"


def load_rows(todo: Effort) -> Iterator[Row]:
    """Yield the load of one member for each size."""
    for n in (*todo.sizes, 28):
        mean, few = load(n, todo.periods, seed=todo.seed)
        yield (
            f"load, {n} members, messages per member and period (share of periods with < 5)",
            f"{mean:.2f} ({100 * few:.1f} %)",
            "2.0 (99 %)" if n == 28 else "2.0",
        )


def dissemination_rows(todo: Effort) -> Iterator[Row]:
    """Yield dissemination times, with piggybacking alone and with gossip."""
    for n in todo.sizes:
        found = [spread(n, seed=todo.seed + each, gossip=False) for each in range(5)]
        half, everybody = (
            statistics.median(getattr(one, what) for one in found) for what in ("half", "everybody")
        )
        name = f"dissemination on probes, {n} members, periods to half / all"
        yield name, f"{half:.1f} / {everybody:.1f}", f"ln(n) = {math.log(n):.1f}"
    for n in todo.sizes:
        one = spread(n, seed=todo.seed, gossip=True)
        name = f"dissemination with gossip, {n} members, rounds of 0.2 s to half / all"
        yield name, f"{5 * one.half:.0f} / {5 * one.everybody:.0f}", "-"
    for n in todo.sizes:
        missing = statistics.fmean(uninfected(n, 1.2, seed=todo.seed + each) for each in range(10))
        yield (
            f"not yet reached after 1.2 ln(n) periods, {n} members",
            f"{100 * missing:.1f} %",
            f"<= {100 * uninfected_by_formula(n, 1.2):.1f} %",
        )


def loss_rows(todo: Effort) -> Iterator[Row]:
    """Yield the measured false detection rate under packet loss, and SWIM's bound and rate."""
    for loss, k, periods in todo.losses:
        rate, count = false_detections(loss, k, n=64, periods=periods, seed=todo.seed)
        bound = false_detections_by_formula(loss, k)
        yield (
            f"false detections, loss {100 * loss:.0f} %, k = {k}, per member and period",
            f"{rate:.2e} ({count} seen)",
            f"<= {bound:.2e} (rate {bound / FIRST_DETECTION:.2e})",
        )


def lifeguard_rows(todo: Effort) -> Iterator[Row]:
    """Yield the Lifeguard paper's table: each configuration's totals over all experiments.

    A wrong dead message counts as a false positive at every member that accepts it. The paper's low
    percentage at healthy members suggests that the paper counted only the member that originated
    the message, so that count has a separate row.
    """
    base = Outcome()
    for variant, paper in PAPER.items():
        total = Outcome()
        for anomaly in todo.anomalies:
            total += suffer(variant, anomaly, n=todo.members, seed=todo.seed)
        base = total if variant == "SWIM" else base
        ours = (
            share(total.false_positives, base.false_positives),
            share(total.at_healthy, base.at_healthy),
            share(total.messages, base.messages),
            share(total.size, base.size),
        )
        what = ("false positives", "at healthy members", "messages", "bytes")
        counts = (total.false_positives, total.at_healthy, total.messages, total.size)
        for name, mine, theirs, count in zip(what, ours, paper, counts, strict=True):
            yield f"{variant}: {name}, % of SWIM", f"{mine:.2f} ({count})", f"{theirs:.2f}"
        verdicts = share(total.verdicts, base.verdicts)
        yield (
            f"{variant}: local false verdicts, % of SWIM",
            f"{verdicts:.2f} ({total.verdicts})",
            "-",
        )


PARTS = {
    "detection": detection_rows,
    "load": load_rows,
    "dissemination": dissemination_rows,
    "loss": loss_rows,
    "lifeguard": lifeguard_rows,
}


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks.papers", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="fewer samples, about a minute")
    parser.add_argument("--seed", type=int, default=1, help="(default: %(default)s)")
    parser.add_argument("--members", type=int, default=128, help="of Lifeguard's table (128)")
    parser.add_argument("--only", choices=sorted(PARTS), help="one part of the table")
    options = parser.parse_args(arguments)
    todo = effort(quick=options.quick, seed=options.seed, members=options.members)
    print(f"{'what':78} {'ours':>24} {'paper':>34}")
    for part, rows in PARTS.items():
        if options.only in (None, part):
            for what, ours, paper in rows(todo):
                print(f"{what:78} {ours:>24} {paper:>34}", flush=True)


if __name__ == "__main__":
    main()
