"""Entries and snapshots on a slow link: they fill it, and heartbeats still pass."""

from random import Random

import pytest

from raft import AddLearner, Config, RoleChanged, SendMessage
from raft.messages import AppendEntries, Heartbeat, HeartbeatResponse
from raft.server.window import WINDOW_MIN, Window
from raft.testing import Cluster, Journal, make_raft

RATE = 125_000


class Large(Journal):
    def snapshot(self):
        return super().snapshot() + Random(1).randbytes(500_000)

    def restore(self, data):
        assert data[-500_000:] == Random(1).randbytes(500_000)
        super().restore(data[:-500_000])


def started(make=make_raft, **options):
    cluster = Cluster(make, seed=1, latency=(0.025, 0.025), check=False, **options)
    cluster.start(3)
    cluster.elect("n1")
    cluster.run(0.5)
    cluster.trace.clear()
    return cluster


def longest_heartbeat(cluster, until, within):
    """Run until the condition holds; return the longest round trip of a heartbeat."""
    sent, delays = {}, []

    def on_output(_, output):
        if type(output) is SendMessage and type(output.message) is Heartbeat:
            sent.setdefault(output.message.round, cluster.now)

    def on_input(_, method, arguments):
        if method == "receive" and type(arguments[0]) is HeartbeatResponse:
            delays.append(cluster.now - sent.get(arguments[0].round, cluster.now))

    cluster._on_output, cluster._on_input = on_output, on_input
    assert cluster.run_until(until, within)
    assert cluster.events(RoleChanged, at="n2") == []
    return max(delays)


def test_a_burst_of_proposals_delays_no_heartbeat():
    cluster = started()
    cluster.throttle("n1", RATE, queue_size=1 << 22)

    cluster.propose(*[bytes(1000)] * 300)

    assert longest_heartbeat(cluster, cluster.agreed, 1.5 * 600_000 / RATE) < 0.5
    assert cluster.links["n1"][0].bytes < 1.1 * 600_000


def test_a_usual_batch_of_proposals_travels_in_one_message():
    cluster = started()
    for _ in range(5):
        sent = []
        cluster._on_output = lambda _, output, sent=sent: sent.append(output)
        cluster.propose(*[bytes(1000)] * 100)
        assert cluster.run_until(cluster.agreed, 1.0)

    messages = [output.message for output in sent if type(output) is SendMessage]
    sizes = [each.entries.size for each in messages if type(each) is AppendEntries]
    assert [size for size in sizes if size] == [100_000] * 2


def saturate(cluster, seconds, size=4000):
    """Keep 50 kB of commands uncommitted; return the commits and the largest lag, in bytes."""
    applications = [cluster.application(name) for name in ("n1", "n2", "n3")]
    leader, until, lag = applications[0], cluster.now + seconds, 0
    first = proposed = leader.count
    while cluster.now < until:
        while (proposed - leader.count) * size < 50_000:
            cluster.propose(bytes(size))
            proposed += 1
        cluster.run(0.03)
        lag = max(lag, leader.count - min(each.count for each in applications))
    return (leader.count - first) * size, lag * size


@pytest.mark.slow
@pytest.mark.parametrize("size", [3000, 4000, 7500])
def test_followers_that_share_a_saturated_uplink_stay_level(size):
    cluster = started()
    cluster.throttle("n1", RATE, queue_size=1 << 22)

    committed, lag = saturate(cluster, 20, size)

    assert lag < RATE / 2
    assert committed > 0.9 * 20 * RATE / 2


@pytest.mark.slow
def test_a_follower_with_a_backlog_takes_about_half_of_the_uplink():
    cluster = started()
    cluster.throttle("n1", RATE, queue_size=1 << 22)
    cluster.partition(["n3"])
    saturate(cluster, 10)
    cluster.heal()

    committed, _ = saturate(cluster, 15)

    assert 0.4 < committed / (15 * RATE) < 0.6


@pytest.mark.slow
def test_a_follower_on_a_slow_link_of_its_own_delays_no_commit_or_heartbeat():
    cluster = started()
    cluster.throttle("n3", RATE, queue_size=1 << 22)

    cluster.propose(*[bytes(1000)] * 500)

    assert cluster.run_until(lambda: cluster.application("n2").count == 500, 0.5)
    assert longest_heartbeat(cluster, cluster.agreed, 1.2 * 500_000 / RATE) < 0.5


def add_learner(cluster):
    cluster.propose(b"x")
    cluster.run(0.5)
    cluster.compact("n1")
    cluster.add("n4")
    cluster.change(AddLearner("n4"))
    return lambda: cluster.application("n4").count == 1


@pytest.mark.parametrize("streaming", [False, True])
@pytest.mark.parametrize("queue_size", [1 << 14, 1 << 22])
def test_a_snapshot_fills_the_link_and_delays_no_heartbeat(streaming, queue_size):
    cluster = started(application=Large, config=Config(trailing_entries=0), streaming=streaming)
    cluster.throttle("n1", RATE, queue_size=queue_size)

    assert longest_heartbeat(cluster, add_learner(cluster), 1.5 * 500_000 / RATE) < 0.5
    assert cluster.links["n1"][0].bytes < 1.15 * 500_000


def test_a_snapshot_resumes_after_a_partition():
    cluster = started(application=Large, config=Config(trailing_entries=0))
    has_arrived = add_learner(cluster)
    cluster.throttle("n4", RATE)
    cluster.run(3.0)
    assert cluster.links["n4"][1].bytes > 250_000

    cluster.partition(["n4"])
    cluster.run(20.0)
    cluster.heal()

    assert cluster.run_until(has_arrived, 8.0)
    assert cluster.links["n4"][1].bytes < 1.15 * 500_000


def test_a_long_path_is_not_taken_for_a_queue():
    window = Window()
    for now, delay in enumerate([0.01, 0.45, 0.45, 0.45, 0.45]):
        window.sent(now + 1, window.size, now)
        window.acknowledged(now + 1, now + delay, 1.0)
    smallest = window.size

    for now in range(5, 100):
        window.sent(now + 1, window.size, now)
        window.acknowledged(now + 1, now + 0.45, 1.0)

    assert smallest < 2 * WINDOW_MIN
    assert window.size > 5 * WINDOW_MIN


def test_a_queue_of_another_followers_data_is_not_taken_for_a_long_path():
    window = Window()
    window.size = before = 4 * WINDOW_MIN
    window.heartbeat_sent(1, 0.0)
    window.heartbeat_answered(1, 0.05)

    window.sent(1, window.size, 1.0)
    window.acknowledged(1, 1.3, 1.0)

    assert window.size < before


def test_one_slow_round_trip_does_not_raise_the_delay_target():
    window = Window()
    window.observe(0.05)
    window.sent(1, window.size, 0.0)
    window.acknowledged(1, 0.5, 1.0)

    window.sent(2, window.size, 1.0)
    window.acknowledged(2, 1.4, 1.0)

    assert window.size == WINDOW_MIN
