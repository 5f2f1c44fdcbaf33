"""The simulated network: datagram delivery, faults and paused processes."""

import pytest

from memberlist.outputs import SendDatagram
from memberlist.testing import Network
from tests.memberlist.toy import toys


def test_a_datagram_arrives_within_the_latency_and_is_answered() -> None:
    cluster = toys(2, idle=True, latency=(0.01, 0.02))

    cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"ping"))
    cluster.run(1.0)

    [asked] = cluster.machine("n2").times(b"ping")
    [answered] = cluster.machine("n1").times(b"ack")
    assert 0.01 <= asked <= 0.02
    assert 0.01 <= answered - asked <= 0.02
    assert cluster.machine("n1").heard[-1][1] == cluster.address("n2")
    assert (cluster.messages, cluster.bytes) == (2, 7)


def test_a_deadline_fires_exactly_on_time_and_is_armed_again() -> None:
    cluster = toys(2)

    cluster.run(10.0)

    first, *_, last = times = cluster.machine("n1").times("timeout")
    assert len(times) in (10, 11)
    assert last - first == pytest.approx(len(times) - 1)


def test_a_deadline_that_moves_away_or_comes_nearer_is_met_where_it_is() -> None:
    cluster = toys(2, idle=True)
    cluster.call("n1", "wake_at", 5.0)
    cluster.call("n1", "wake_at", 7.0)
    cluster.run(6.0)
    cluster.call("n2", "wake_at", 50.0)
    cluster.call("n2", "wake_at", 7.5)

    cluster.run(2.0)

    assert cluster.machine("n1").times("timeout") == [7.0, 8.0]
    assert cluster.machine("n2").times("timeout") == [7.5]


@pytest.mark.slow
def test_loss_duplication_and_reordering_happen_as_often_as_asked() -> None:
    cluster = toys(2, idle=True, latency=(0.01, 0.01))
    counts = {}
    for condition in ("loss", "duplication", "reordering"):
        cluster.conditions(loss=0.0, duplication=0.0, reordering=0.0)
        cluster.conditions(**{condition: 0.25})  # type: ignore[arg-type] # a float for each
        cluster.machine("n2").heard.clear()
        for _ in range(1000):
            cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"x"))
        sent_at = cluster.now
        cluster.run(1.0)
        times = cluster.machine("n2").times(b"x")
        counts[condition] = len(times), sum(time > sent_at + 0.011 for time in times)

    assert counts["loss"][0] == pytest.approx(750, abs=60)
    assert counts["duplication"][0] == pytest.approx(1250, abs=60)
    assert counts["reordering"] == (1000, pytest.approx(250, abs=60))


def test_latency_can_change_while_it_runs() -> None:
    cluster = toys(2, idle=True)
    cluster.conditions(latency=(0.5, 0.5))

    cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"x"))
    cluster.run(1.0)

    assert cluster.machine("n2").times(b"x") == [0.5]


def test_a_cut_is_one_way_and_heals() -> None:
    cluster = toys(2, idle=True)
    cluster.cut("n1", "n2")

    def both_say() -> tuple[int, int]:
        for name, other in (("n1", "n2"), ("n2", "n1")):
            cluster.call(name, "say", SendDatagram(cluster.address(other), b"x"))
        cluster.run(1.0)
        return len(cluster.machine("n1").times(b"x")), len(cluster.machine("n2").times(b"x"))

    assert both_say() == (1, 0)

    cluster.heal()

    assert both_say() == (2, 1)
    assert list(cluster.disturbed) == ["n1", "n2"]


def test_a_partition_separates_its_groups_and_the_rest() -> None:
    cluster = toys(4)
    cluster.partition(["n1"], ["n2", "n3"])

    reach = {(a, b) for a in cluster.machines for b in cluster.machines if cluster.reaches(a, b)}

    assert reach - {(name, name) for name in cluster.machines} == {("n2", "n3"), ("n3", "n2")}
    assert list(cluster.disturbed) == ["n1", "n2", "n3", "n4"]


def test_a_slow_member_is_late_in_both_directions_until_it_is_not() -> None:
    cluster = toys(2, idle=True, latency=(0.0, 0.0))
    cluster.slow("n2", 0.3)
    cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"ping"))
    cluster.run(1.0)
    slow = cluster.machine("n1").times(b"ack")
    cluster.slow("n2", 0.0)

    cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"ping"))
    cluster.run(1.0)

    assert slow == [0.6]
    assert cluster.machine("n1").times(b"ack") == [0.6, 1.0]


def test_a_resumed_process_handles_its_late_timeout_and_then_its_queued_inputs() -> None:
    cluster = toys(2, idle=True, buffer=3)
    cluster.call("n2", "wake_at", 1.0)
    cluster.pause("n2")
    cluster.pause("n2")
    for _ in range(5):
        cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"x"))
    cluster.run(5.0)
    assert cluster.machine("n2").kinds() == ["armed", "armed"]

    cluster.resume("n2")

    assert cluster.machine("n2").kinds()[2:] == ["timeout", b"x", b"x", b"x"]
    assert cluster.machine("n2").times("timeout") == [5.0]
    cluster.run(2.0)
    assert cluster.machine("n2").times("timeout") == [5.0, 6.0, 7.0]


def test_a_blocked_process_keeps_its_timers_while_packets_wait_both_ways() -> None:
    cluster = toys(2, idle=True)
    cluster.call("n2", "wake_at", 1.5)
    cluster.pause("n2", timers=True)
    cluster.call("n1", "say", SendDatagram(cluster.address("n2"), b"x"))
    cluster.run(3.0)
    assert cluster.machine("n2").times("timeout") == [1.5, 2.5]
    assert cluster.machine("n1").times(b"ping") == []

    cluster.resume("n2")
    cluster.run(0.4)

    assert cluster.machine("n2").times(b"x") == [3.0]
    assert len(cluster.machine("n1").times(b"ping")) == 2


def test_resuming_a_node_that_is_not_paused_does_nothing() -> None:
    cluster = toys(1)

    cluster.resume("n1")

    assert cluster.machine("n1").kinds() == []


def test_a_command_returns_its_handle_or_waits_for_a_paused_member() -> None:
    cluster = toys(2, idle=True)

    handle = cluster.call("n1", "connect", cluster.address("n2"), timeout=1.0)
    cluster.pause("n1")
    waits = cluster.call("n1", "become", 3)

    assert (handle, waits) == (2, None)
    cluster.resume("n1")
    assert cluster.machine("n1").incarnation == 3


def test_run_until_polls_its_condition_and_returns_the_outcome() -> None:
    cluster = toys(1)
    asked: list[float] = []

    def late() -> bool:
        asked.append(cluster.now)
        return cluster.now > 0.45

    assert cluster.run_until(late, 2.0)
    assert asked == pytest.approx([0.0, 0.1, 0.2, 0.3, 0.4, 0.5])
    assert not cluster.run_until(lambda: False, 1.0, every=10.0)
    assert cluster.now == pytest.approx(1.5)


def test_the_network_kernel_leaves_outputs_to_subclasses() -> None:
    network = Network(1, latency=(0.0, 0.0), buffer=1)
    toy = toys(1).machine("n1")
    network.enter("n1", toy)
    network.stepped("n1", toy)

    with pytest.raises(NotImplementedError):
        network.give("n1", "say", ("x",))
    with pytest.raises(AssertionError, match="n1 is already running"):
        network.enter("n1", toy)
