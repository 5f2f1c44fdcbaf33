"""Simulated transfers over a link of 128 kbit/s, with a round trip of 50 ms.

Each transfer has as many bytes as the link carries in 30 seconds. The table has the time from the
request to its end, as the worst of three seeds.
"""

from random import Random

from raft.testing import GroupCluster
from tests.memberlist.state_pool import Pool

SECONDS = 30
#: Bytes per second, and seconds.
RATE, ROUND_TRIP = 16_000, 0.05


def timed(cluster, host, start, is_done):
    cluster.conditions(latency=(ROUND_TRIP / 2, ROUND_TRIP / 2))
    cluster.throttle(host, RATE)
    began = cluster.now
    start()
    assert cluster.run_until(is_done, 10 * SECONDS)
    return cluster.now - began


def member_state(seed):
    """A new member fetches the states of five members."""
    pool = Pool(seed, checked=False, compression=False, state_size_max=8 << 20)
    cluster, size = pool.cluster, SECONDS * RATE // 5
    for name in cluster.start(5):
        pool.write(name, "data", Random(name).randbytes(size))
    pool.converge()
    cluster.add("new")
    return timed(cluster, "new", lambda: cluster.join("new", "n1"), pool.has_converged)


def replicas(count, method, *hosts):
    def measure(seed):
        cluster, calls = GroupCluster(seed, "abcd"), []
        groups, state = [f"g{number}" for number in range(count)], b"x" * (SECONDS * RATE // count)
        for call in [cluster.request("a", "create", it, list("abc"), state=state) for it in groups]:
            assert cluster.wait(call).succeeded
        cluster.run(5.0)
        return timed(
            cluster,
            "d",
            lambda: calls.extend(cluster.request("a", method, it, *hosts) for it in groups),
            lambda: all(call.succeeded for call in calls),
        )

    return measure


TRANSFERS = {
    "the states of five members": member_state,
    "one snapshot": replicas(1, "add_replica", "d"),
    "moves of 20 replicas, requested together": replicas(20, "move", "c", "d"),
}


def table(is_quick):
    yield "Transfer", "Seconds"
    for title, transfer in TRANSFERS.items():
        yield title, f"{max(map(transfer, [1] if is_quick else [1, 2, 3])):.0f}"
