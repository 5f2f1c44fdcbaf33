"""Compare simulated events and queries in clusters of up to 1,000 members with formulas.

`python -m tests.benchmarks.serf_figures` prints its tables in a few minutes. The output is
deterministic for a given seed. Each member is a `SerfAgent` (membership, events and coordinates) in
memberlist's simulator. Gossip uses Serf's LAN profile, with one round to 3 members every 200 ms.
Compression and invariant checks are disabled.

Events: random members fire ten events, two seconds apart. The number of rounds is the time from
`fire` to delivery, divided by the gossip interval. The column `all` is the mean number of rounds
until the last member received an event. The formula for push gossip with fan-out f is log(n) /
log(f + 1) + ln(n) / f (Pittel 1987, generalised to a fan-out). The first term covers the growth of
the informed group, and the second covers reaching the last members. The formula assumes synchronous
rounds. Here an idle member forwards an event after `first_round_delay_max` at the
latest. The column `Serf` is the number of rounds to reach 99 % in the model of Serf's convergence
simulator, where a fraction 1 / (1 + (n + 1) e^(-f x / 2)) is informed after x rounds.

Each member sends a payload at most k = 4 ceil(log10(n + 1)) times, so gossip misses a fraction of
about e^-k of the members. Those members receive the event in the next push/pull, which can be half
a minute or more later. A member that has not received an event after three times the formula's
number of rounds is counted as missed, and is excluded from the other columns.

Queries: each query is gossiped to all members and requests an acknowledgement and a response, each
of which is sent directly in one packet. The network loses 2 % of all packets, including gossip.
With relay factor r, each response is also relayed through r members. A response is lost only if the
direct packet is lost and each of the r relay paths loses one of its two packets. The table shows
the fraction of acknowledgements and responses that arrive within the default timeout, counting all
members including the originator.

Small clusters (`--small` prints only these): 1,000 events, two seconds apart, among five and nine
members without periodic state exchanges; the table counts those that missed some member. Then one
of ten members fires as fast as `fire` accepts events. The rate is that of the 100 seconds that
follow the first 100, in which the queues fill.

Pools (only with `--pools`): random members send two events of 100 bytes and two queries a
second, with and without 2 % packet loss. The table has a cell for each of three seeds. An event's
time ends when all members have it, and is infinite if one still lacks it 90 seconds after the last
event. A query is incomplete if a response is missing at its timeout. Responses are not repeated, so
with loss the formula is 1 - 0.98^(n - 1).
"""

from __future__ import annotations

import argparse
import gc
import math
import statistics
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import serfevents
from memberlist.testing import Birth, Cluster
from serfevents import QueryFinished, QueryReceived, QueueFull, UserEventReceived
from shoal.serf.agent import SerfAgent

SIZES = (10, 30, 100, 300, 1000)
FAN_OUT = 3
EVENTS = 10
QUERIES = 3
POOL_SIZES = (5, 9, 30, 40)
LOSS = 0.02


def rounds_by_formula(n: int, fan_out: int = FAN_OUT) -> float:
    """Return the expected number of gossip rounds for an event to reach all n members."""
    return math.log(n, fan_out + 1) + math.log(n) / fan_out


def rounds_by_serf(n: int, share: float = 0.99, fan_out: int = FAN_OUT) -> float:
    """Return the gossip rounds after which Serf's model has informed `share` of n members."""
    return 2 / fan_out * math.log((n + 1) * share / (1 - share))


def missed_by_formula(n: int, mult: int = 4) -> float:
    """Return the expected fraction of members that gossip misses, given the retransmit limit."""
    return math.exp(-mult * math.ceil(math.log10(n + 1)))


def share_by_formula(n: int, loss: float, relay_factor: int) -> float:
    """Return the expected fraction of responses that arrive. The local response is never lost."""
    lost = loss * (1 - (1 - loss) ** 2) ** relay_factor
    return 1 - lost * (n - 1) / n


def make_agent(birth: Birth) -> SerfAgent:
    """Return one member."""
    return SerfAgent(
        birth.name,
        birth.address,
        birth.config,
        serfevents.Config(gossip_interval=birth.config.gossip_interval),
        rng=birth.rng,
        now=birth.now,
        incarnation=birth.incarnation,
        known=birth.known,
        entropy=birth.rng.randbytes,
    )


class Crowd(Cluster):
    """A converged cluster that records event deliveries and responds to every query.

    Attributes:

        told: Event name -> the times at which members received the event.
        finished: Query number -> the query's `QueryFinished` output.
        complete: Whether each finished query of any member was complete.
    """

    def __init__(self, members: int, seed: int, **changes: Any) -> None:
        super().__init__(
            make_agent,
            seed=seed,
            config=SerfAgent.CONFIG.changed(compression=False, **changes),
            view=lambda agent: agent.membership,
            trace=False,
            check=False,
            on_event=self.hear,
        )
        self.told: dict[str, list[float]] = {}
        self.finished: dict[int, QueryFinished] = {}
        self.complete: list[bool] = []
        self.start(members)
        self.run(2.0)

    def hear(self, name: str, event: Any) -> None:
        if type(event) is UserEventReceived:
            self.told.setdefault(event.name, []).append(self.now)
        elif type(event) is QueryReceived:
            self.call(name, "respond", event.query, b"ok")
        elif type(event) is QueryFinished:
            self.finished[event.query] = event
            self.complete.append(event.complete)


def spread(crowd: Crowd, events: int = EVENTS) -> list[list[float]]:
    """Return, for each event, the rounds until each member received it, in ascending order."""
    names = list(crowd.machines)
    begins = []
    for number in range(events):
        begins.append(crowd.now)
        crowd.call(crowd.rng.choice(names), "fire", f"event-{number}", b"payload")
        crowd.run(2.0)
    crowd.run(3.0)
    interval = crowd.config.gossip_interval
    return [
        [(at - begin) / interval for at in crowd.told[f"event-{number}"]]
        for number, begin in enumerate(begins)
    ]


def answered(
    crowd: Crowd, relay_factor: int, loss: float, queries: int = QUERIES
) -> list[QueryFinished]:
    """Run queries sequentially from random members, and return their `QueryFinished` outputs."""
    names = list(crowd.machines)
    crowd.conditions(loss=loss)
    outcomes = []
    for _ in range(queries):
        asker = crowd.rng.choice(names)
        number = crowd.call(asker, "query", "load", b"?", ack=True, relay_factor=relay_factor)
        crowd.finished.clear()
        crowd.run_until(lambda: number in crowd.finished, within=60.0)  # noqa: B023
        outcomes.append(crowd.finished[number])
    crowd.conditions(loss=0.0)
    return outcomes


def sustained_rate(crowd: Crowd, size: int, seconds: int = 100) -> float:
    """Return the events a second that `fire` accepts once the queues are full."""
    interval, fired = crowd.config.gossip_interval, [0]
    for _ in range(2):
        fired.append(fired[-1])
        for _ in range(round(seconds / interval)):
            with suppress(QueueFull):
                while True:
                    crowd.call("n1", "fire", "load", bytes(size))
                    fired[-1] += 1
            crowd.run(interval)
    return (fired[2] - fired[1]) / seconds


def mixed_load(crowd: Crowd, count: int) -> tuple[list[float], int]:
    """Return the sorted seconds until all members had each event, and the incomplete queries."""
    names, fired_at = list(crowd.machines), {}
    for number in range(count):
        fired_at[f"e{number}"] = crowd.now
        crowd.call(crowd.rng.choice(names), "fire", f"e{number}", bytes(100))
        crowd.run(crowd.rng.expovariate(4))
        crowd.call(crowd.rng.choice(names), "query", "load", b"?")
        crowd.run(crowd.rng.expovariate(4))
    crowd.run_until(lambda: all(len(it) == len(names) for it in crowd.told.values()), 90.0)
    assert crowd.run_until(lambda: len(crowd.complete) == count, 60.0)
    times = [
        told[-1] - fired_at[name] if len(told) == len(names) else math.inf
        for name, told in crowd.told.items()
    ]
    return sorted(times), crowd.complete.count(False)


def print_pools(sizes: Sequence[int], count: int, seed: int) -> None:
    print(f"\n{count} events and queries, with seeds {seed} to {seed + 2}")
    titles = "p99 seconds", "slowest", "incomplete %"
    print(f"{'members':>8} {'loss':>5}", *(f"{title:>20}" for title in titles))
    for loss in (0.0, LOSS):
        for members in sizes:
            rows = []
            for each in range(seed, seed + 3):
                crowd = Crowd(members, each)
                crowd.conditions(loss=loss)
                times, incomplete = mixed_load(crowd, count)
                rows.append((times[count * 99 // 100], times[-1], 100 * incomplete / count))
            cells = (" ".join(f"{it:6.3g}" for it in cell) for cell in zip(*rows, strict=True))
            print(f"{members:8} {loss:5.0%}", *cells, flush=True)


def print_small(seed: int) -> None:
    print("\nsmall clusters")
    for members in (5, 9):
        told = spread(Crowd(members, seed, push_pull_interval=0), 1000)
        missed = sum(len(rounds) < members for rounds in told)
        print(f"{members:8} members: {missed} of {len(told)} events missed some member")
    for size in (100, 400):
        rate = sustained_rate(Crowd(10, seed), size)
        print(f"{10:8} members: {rate:.1f} events of {size} bytes a second")


def print_events(sizes: Sequence[int], seed: int) -> None:
    print("event dissemination: gossip rounds of 0.2 s to 3 members")
    print(
        f"{'members':>8} {'half':>6} {'99 %':>6} {'Serf':>6} {'all':>6} {'worst':>6} "
        f"{'formula':>8} {'missed':>9} {'formula':>9}"
    )
    for members in sizes:
        begin = time.process_time()
        told = spread(Crowd(members, seed))
        limit = 3 * rounds_by_formula(members)
        told = [[each for each in rounds if each <= limit] for rounds in told]
        half, most, everybody = (
            statistics.fmean(rounds[int(share * (len(rounds) - 1))] for rounds in told)
            for share in (0.5, 0.99, 1.0)
        )
        worst = max(rounds[-1] for rounds in told)
        missed = 1 - sum(map(len, told)) / len(told) / members
        print(
            f"{members:8} {half:6.1f} {most:6.1f} {rounds_by_serf(members):6.1f} "
            f"{everybody:6.1f} {worst:6.1f} "
            f"{rounds_by_formula(members):8.1f} {missed:9.4%} {missed_by_formula(members):9.4%}"
            f"   ({time.process_time() - begin:.0f} s CPU)",
            flush=True,
        )
        gc.collect()


def print_queries(members: int, factors: Sequence[int], seed: int) -> None:
    print(f"\n{QUERIES} queries to {members} members with acks, {LOSS:.0%} loss")
    print(f"{'relays':>8} {'acked':>9} {'answered':>9} {'formula':>9} {'packets':>9}")
    crowd = Crowd(members, seed)
    for factor in factors:
        sent, begin = crowd.messages, time.process_time()
        outcomes = answered(crowd, factor, LOSS)
        acks = sum(each.acks for each in outcomes) / sum(each.expected for each in outcomes)
        shares = sum(each.responses for each in outcomes) / sum(each.expected for each in outcomes)
        print(
            f"{factor:8} {acks:9.3%} {shares:9.3%} "
            f"{share_by_formula(members, LOSS, factor):9.3%} "
            f"{(crowd.messages - sent) // len(outcomes):9}   "
            f"({time.process_time() - begin:.0f} s CPU)",
            flush=True,
        )


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks.serf_figures")
    parser.add_argument("--seed", type=int, default=1, help="(default: %(default)s)")
    parser.add_argument("--sizes", type=int, nargs="*", help="sizes for table 1 or 4")
    parser.add_argument("--members", type=int, default=1000, help="size for table 2; 0 skips it")
    parser.add_argument("--small", action="store_true", help="print only table 3")
    parser.add_argument("--pools", action="store_true", help="print only table 4")
    parser.add_argument("--count", type=int, default=300, help="events for each cell of table 4")
    options = parser.parse_args(arguments)
    if options.pools:
        print_pools(options.sizes or POOL_SIZES, options.count, options.seed)
        return
    if options.small:
        print_small(options.seed)
        return
    print_events(SIZES if options.sizes is None else options.sizes, options.seed)
    if options.members:
        print_queries(options.members, (0, 1, 2, 3), options.seed)
    print_small(options.seed)


if __name__ == "__main__":
    main()
