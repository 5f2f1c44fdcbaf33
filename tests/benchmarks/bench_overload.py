"""A service under overload, in virtual time: `python -m tests.benchmarks.bench_overload`.

Three `ReplicatedStateMachine`s have default settings, and `apply` takes 5 ms. Each load lasts 40 s,
and half of the capacity follows. Goodput is measured over the load's last 15 s. Recovery lasts
from the end of the load or the stall until every new call succeeds within a second and four syncs.
"""

from tests.raft.statemachine.loads import Callers, Cluster

CAPACITY = 200


def measure(factor, *, sync=0.001, stall=0, clients=0, **options):
    cluster = Cluster(apply=1 / CAPACITY, sync=sync)
    callers = Callers(cluster.clients(clients) or cluster.all, **options)
    callers.offer(factor * CAPACITY, 40)
    cluster.run(5)
    cluster.stalled_until = cluster.now + stall
    cluster.run(35)
    goodput = callers.goodput() / (min(factor, 1) * CAPACITY)
    ended_at = cluster.stalled_until if stall else cluster.now
    callers.offer(CAPACITY / 2, 20)
    cluster.run(30)
    return f"{100 * goodput:.0f} % | {callers.recovery(ended_at, 1 + 4 * sync):.0f} s"


def main():
    for load, factor, options in (
        ("twice the capacity", 2, {}),
        ("ten times", 10, {}),
        (
            "half; disks stall for 10 s; callers wait 2 s and try three times",
            0.5,
            {"stall": 10, "patience": 2, "tries": 3},
        ),
        (
            "the same, but their requests are not cancelled",
            0.5,
            {"stall": 10, "patience": 2, "tries": 3, "cancels": False},
        ),
        ("twice; callers wait 2 s and try three times", 2, {"patience": 2, "tries": 3}),
        (
            "the same, but their requests are not cancelled",
            2,
            {"patience": 2, "tries": 3, "cancels": False},
        ),
        ("twice; a sync takes 0.6 s", 2, {"sync": 0.6}),
        ("twice, from 20 `RemoteClient`s", 2, {"clients": 20}),
    ):
        print(f"| {load} | {measure(factor, **options)} |", flush=True)


if __name__ == "__main__":
    main()
