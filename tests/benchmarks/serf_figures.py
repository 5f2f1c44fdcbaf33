"""Events and queries in small pools, in virtual time.

Each member is a `SerfAgent` (membership, events and coordinates) in memberlist's simulator. Gossip
uses Serf's LAN profile. Compression and invariant checks are disabled.

Random members send two events of 100 bytes and two queries a second, with and without 2 % packet
loss. An event's time ends when all members have it, and is infinite if one still lacks it 90
seconds after the last event. A query is incomplete if a response is missing at its timeout.
Responses are not repeated, so with loss the share should be 1 - 0.98^(n - 1). Each cell is the
worst of three seeds.

For the highest rate, one member fires events of 100 bytes as fast as `fire` accepts them. The rate
is that of the 50 seconds that follow the first 100, in which the queues fill.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Any

import serfevents
from memberlist.testing import Birth, Cluster
from serfevents import QueryFinished, QueryReceived, QueueFull, UserEventReceived
from shoal.serf.agent import SerfAgent
from tests.benchmarks.tables import rounded

LOSS = 0.02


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
        complete: Whether each finished query of any member was complete.
    """

    def __init__(self, members: int, seed: int) -> None:
        super().__init__(
            make_agent,
            seed=seed,
            config=SerfAgent.CONFIG.changed(compression=False),
            view=lambda agent: agent.membership,
            trace=False,
            check=False,
            on_event=self.hear,
        )
        self.told: dict[str, list[float]] = {}
        self.complete: list[bool] = []
        self.start(members)
        self.run(2.0)

    def hear(self, name: str, event: Any) -> None:
        if type(event) is UserEventReceived:
            self.told.setdefault(event.name, []).append(self.now)
        elif type(event) is QueryReceived:
            self.call(name, "respond", event.query, b"ok")
        elif type(event) is QueryFinished:
            self.complete.append(event.complete)


def sustained_rate(crowd: Crowd, filling: int, seconds: int) -> float:
    """Return the events a second that `fire` accepts once the queues are full."""
    interval, start, times = crowd.config.gossip_interval, crowd.now + filling, []
    while crowd.now < start + seconds:
        with suppress(QueueFull):
            while True:
                crowd.call("n1", "fire", "load", bytes(100))
                times.append(crowd.now)
        crowd.run(interval)
    delivered = len(crowd.told["load"]) / len(crowd.machines)
    assert delivered > len(times) / 2, "most events have not arrived"
    return sum(at >= start for at in times) / seconds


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


def worst(members: int, count: int, loss: float, seeds: list[int]) -> tuple[str, str]:
    """Return the cells of an event's 99th percentile, and of the incomplete queries."""
    runs = []
    for seed in seeds:
        (crowd := Crowd(members, seed)).conditions(loss=loss)
        times, incomplete = mixed_load(crowd, count)
        runs.append((times[count * 99 // 100], incomplete))
    seconds, incomplete = map(max, zip(*runs, strict=True))
    return "over 90" if seconds == math.inf else rounded(
        seconds
    ), f"{100 * incomplete / count:.0f} %"


def table(is_quick):
    events = "Seconds until all have an event, p99", "With 2 % loss"
    yield "Members", *events, "Incomplete queries", "With 2 % loss", "Events a second, at most"
    seeds, periods = ([1], (10, 5)) if is_quick else ([1, 2, 3], (100, 50))
    for members, count in [(5, 5)] if is_quick else [(5, 300), (30, 100), (40, 100)]:
        clean, lossy = (worst(members, count, loss, seeds) for loss in (0.0, LOSS))
        rate = sustained_rate(Crowd(members, 1), *periods)
        yield str(members), clean[0], lossy[0], clean[1], lossy[1], rounded(rate)
