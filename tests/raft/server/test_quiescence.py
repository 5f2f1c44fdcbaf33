"""Quiescence: when an idle group sleeps, and which inputs wake it."""

from __future__ import annotations

import pytest

from raft import (
    AddLearner,
    Change,
    Config,
    QuiescenceChanged,
    Transition,
)
from raft.messages import (
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    RequestVote,
)
from tests.raft.vocabulary import Servers, led

SLEEPY = Config(quiescence=True)


def asleep() -> Servers:
    servers = led(config=SLEEPY)
    servers.advance(0.5)
    assert servers["a"].quiesce(servers.now)
    servers.deliver()
    return servers


def test_a_sleeping_group_has_no_timers_and_sends_nothing() -> None:
    servers = asleep()

    assert [server.next_timeout() for server in servers.machines.values()] == [None] * 3
    assert servers.event("b", QuiescenceChanged).quiescent
    servers.advance(1000.0)
    assert servers.leaders() == ["a"]
    assert servers["a"].quiesce(servers.now)


def test_a_sleeping_leader_reports_an_unreachable_follower_and_stays_asleep() -> None:
    servers = asleep()

    servers["a"].unreachable("b", servers.now)

    assert servers["a"].quiesce(servers.now)


def test_a_late_timeout_does_not_wake_a_group() -> None:
    servers = asleep()

    for server in servers.machines.values():
        server.handle_timeout(servers.now + 100.0)

    assert all(server.status().quiescent for server in servers.machines.values())


def test_a_proposal_wakes_the_group() -> None:
    servers = asleep()

    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers.advance(5.0)

    assert servers.applied["c"] == [(3, b"x")]
    assert not any(server.status().quiescent for server in servers.machines.values())
    assert servers.leaders() == ["a"]


@pytest.mark.parametrize(
    "stir",
    [
        lambda servers: servers["b"].wake(servers.now),
        lambda servers: servers["b"].read(servers.now),
        lambda servers: servers["b"].unreachable("a", servers.now),
        lambda servers: servers["a"].wake(servers.now),
        lambda servers: servers["b"].receive(RequestVote("b", "x", 9, 1, 1), servers.now),
        lambda servers: servers["a"].receive(
            AppendEntriesResponse("a", "b", 2, True, 2), servers.now
        ),
    ],
)
def test_any_activity_wakes_the_group_without_a_leader_change(stir: object) -> None:
    servers = asleep()
    servers.advance(1000.0)

    stir(servers)  # type: ignore[operator]
    servers.deliver()
    servers.advance(3.0)

    assert (servers.leaders(), servers["a"].term, servers["a"].stats.rejected) == (["a"], 2, {})
    assert not servers["c"].status().quiescent


def test_a_sleeping_group_elects_a_leader_once_notified_that_its_leader_died() -> None:
    servers = asleep()
    servers.isolate("a")

    servers["b"].unreachable("a", servers.now)
    servers["c"].unreachable("a", servers.now)
    servers.advance(5.0)

    assert set(servers.leaders()) - {"a"} != set()


def test_late_answers_do_not_wake_a_group() -> None:
    servers = asleep()

    servers["a"].receive(HeartbeatResponse("a", "b", 2, 1), servers.now)
    servers["a"].receive(AppendEntriesResponse("a", "b", 2, False, 2), servers.now)
    servers["b"].receive(Heartbeat("b", "a", 2, 2, 2, 0, True), servers.now)

    assert all(server.status().quiescent for server in servers.machines.values())


def test_a_follower_that_its_leader_wakes_does_not_wake_the_leader_later() -> None:
    servers = asleep()

    # Both messages arrive after the leader has quiesced again.
    servers["b"].receive(Heartbeat("b", "a", 2, 2, 2, 1), servers.now)
    assert not servers["b"].status().quiescent
    servers["b"].receive(Heartbeat("b", "a", 2, 2, 2, 0, True), servers.now)
    servers.deliver()

    assert servers["a"].stats.rejected == {}
    assert all(server.status().quiescent for server in servers.machines.values())


def test_a_follower_that_a_delayed_heartbeat_wakes_then_wakes_its_leader() -> None:
    servers = asleep()

    servers["b"].receive(Heartbeat("b", "a", 2, 2, 2, 1), servers.now)
    servers.advance(0.45)
    assert servers["a"].is_quiescent
    servers.advance(0.1)

    assert not servers["a"].is_quiescent


def test_a_follower_that_a_dead_leader_has_woken_responds_once_and_campaigns() -> None:
    servers = asleep()
    servers.isolate("a")

    for name in "bc":
        servers[name].receive(Heartbeat(name, "a", 2, 2, 2, 1), servers.now)
    servers.advance(2.1)

    assert set(servers.leaders()) - {"a"} != set()


def test_a_follower_owes_no_response_to_a_former_leader() -> None:
    servers = asleep()
    servers["b"].receive(Heartbeat("b", "a", 2, 2, 2, 1), servers.now)

    servers["b"].receive(AppendEntriesResponse("b", "c", 3, True, 2), servers.now)

    assert servers["b"].leader is None
    assert (servers["b"].next_timeout() or 0) >= servers.now + 1


def test_a_group_sleeps_again_after_a_short_disconnect() -> None:
    servers = asleep()
    for name, other in (("a", "b"), ("b", "a")):
        servers[name].unreachable(other, servers.now)
    servers.deliver()
    assert not servers["a"].status().quiescent

    servers.advance(1.0)

    assert servers["a"].quiesce(servers.now)


def test_a_group_that_is_not_idle_does_not_sleep() -> None:
    servers = led(config=SLEEPY)
    servers["a"].propose(b"x", servers.now)
    assert not servers["a"].quiesce(servers.now)
    servers.deliver()
    assert servers["a"].quiesce(servers.now)


def test_a_leader_does_not_sleep_before_its_disk_has_everything() -> None:
    servers = led(config=SLEEPY)
    servers.slow.add("a")
    servers["a"].compact(2, b"state", servers.now)
    assert not servers["a"].quiesce(servers.now)  # before it is written
    servers.pump()
    assert not servers["a"].quiesce(servers.now)  # while it is

    servers.sync("a")

    assert servers["a"].quiesce(servers.now)


def test_a_group_does_not_sleep_between_two_configurations_or_leaders() -> None:
    servers = led(config=SLEEPY)
    servers["a"].change(Change((AddLearner("c"),), Transition.EXPLICIT), servers.now)
    servers.deliver()
    assert not servers["a"].quiesce(servers.now)
    servers["a"].change(Change.leave_joint(), servers.now)
    servers.deliver()
    assert servers["a"].quiesce(servers.now)

    servers["a"].transfer("b", servers.now)

    assert not servers["a"].quiesce(servers.now)


def test_only_a_leader_puts_a_group_to_sleep_and_only_if_configured() -> None:
    assert not led()["a"].quiesce(100.0)
    assert not led(config=SLEEPY)["b"].quiesce(100.0)


def test_a_follower_that_is_not_configured_to_sleep_stays_awake() -> None:
    servers = led(config=SLEEPY, configs={"c": Config()})
    servers["a"].quiesce(servers.now)
    servers.deliver()

    assert not servers["c"].status().quiescent
    servers.advance(5.0)
    assert servers.leaders() == ["a"]


def test_a_follower_that_lacks_entries_stays_awake() -> None:
    servers = led(config=SLEEPY)

    servers["b"].receive(Heartbeat("b", "a", 2, 1, 1, 0, True), servers.now)

    assert not servers["b"].status().quiescent
