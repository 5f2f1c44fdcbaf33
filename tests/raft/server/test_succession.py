"""A leader gives up leadership when its disk stalls, or when a follower has a higher priority."""

import pytest

from raft import (
    AddLearner,
    Cause,
    Config,
    LogIds,
    ProposalsExpired,
    RoleChanged,
    TransferFinished,
    TransferOutcome,
)
from tests.raft.vocabulary import Servers, led, of


@pytest.mark.parametrize(("config", "limit"), [(Config(), 4.0), (Config(disk_timeout=9), 9.0)])
def test_a_leader_whose_disk_hangs_hands_over_after_the_disk_timeout(config, limit):
    servers = led(config=config)
    servers.slow.add("a")
    stuck = servers["a"].propose(b"x", servers.now)

    servers.advance(limit - 0.1)
    assert servers.leaders() == ["a"]
    servers.advance(0.4)

    assert servers.leaders() == ["b"]
    assert servers.event("a", RoleChanged).cause is Cause.DISK_STALLED
    assert servers.event("a", ProposalsExpired).ids == LogIds(stuck.term, stuck.index, stuck.index)
    servers["b"].propose(b"y", servers.now)
    servers.advance(30.0)
    assert servers.leaders() == ["b"]
    assert [payload for _, payload in servers.applied["b"]] == [b"x", b"y"]


def test_a_disk_that_hangs_right_after_the_election_ends_the_leadership_too():
    servers = Servers("a", "b", "c")
    servers["a"].campaign(servers.now)

    def hang(message):
        if type(message).__name__ == "RequestVoteResponse":
            servers.slow.add("a")
        return True

    servers.deliver(hang)
    servers.advance(5.0)

    assert servers.leaders() == ["b"]
    assert not of(ProposalsExpired, servers.events["a"])


def test_a_slow_disk_that_makes_progress_keeps_the_leader():
    servers = led()
    servers.slow.add("a")
    for _ in range(5):
        servers["a"].propose(b"x", servers.now)
        servers.advance(3.0)
        servers["a"].persisted(servers.waiting["a"].pop(0).seq, servers.now)

    assert servers.leaders() == ["a"]


def test_a_leader_gets_more_time_to_write_a_large_snapshot():
    servers = led()
    servers.slow.add("a")
    servers["a"].compact(servers["a"].applied_index, bytes(20_000_000), servers.now)
    servers["a"].propose(b"x", servers.now)

    servers.advance(5.9)
    assert servers.leaders() == ["a"]
    servers.advance(0.4)

    assert servers.leaders() == ["b"]


def test_the_leader_stays_if_the_others_cannot_commit_without_its_disk():
    servers = led()
    servers.slow |= {"a", "b"}
    servers["a"].propose(b"x", servers.now)

    servers.advance(10.0)

    assert servers.leaders() == ["a"]


def led_by_the_lowest(**options):
    """Return servers of which a is the leader, although b and c have higher priorities."""
    servers = led(configs={"a": Config(**options)})
    servers["b"].reload(Config(priority=1), servers.now)
    servers["c"].reload(Config(priority=2), servers.now)
    return servers


def test_leadership_returns_to_the_highest_priority_each_time_that_server_is_back():
    servers = led_by_the_lowest()
    servers.advance(2.9)
    assert servers.leaders() == ["a"]
    assert [peer.priority for peer in servers["a"].status().peers] == [1, 2]
    servers.advance(0.5)
    assert servers.leaders() == ["c"]

    servers.isolate("c")
    servers.advance(10.0)
    assert servers.leaders() == ["b"]
    servers.heal()
    for _ in range(40):
        [leader] = servers.leaders()
        servers[leader].propose(b"x", servers.now)
        servers.advance(0.1)

    assert servers.leaders() == ["c"]


def test_priority_transfer_can_be_switched_off():
    servers = led_by_the_lowest(priority_transfer=False)

    servers.advance(10.0)

    assert servers.leaders() == ["a"]


@pytest.mark.parametrize("fault", ["lagging", "silent", "learner"])
def test_a_server_that_cannot_lead_well_is_passed_over(fault):
    servers = led_by_the_lowest()
    servers.advance(0.5)
    if fault == "lagging":
        servers.slow.add("c")
        servers["a"].propose(b"x", servers.now)
    elif fault == "silent":
        servers.isolate("c")
    else:
        servers["a"].change([AddLearner("c")], servers.now)

    servers.advance(10.0)

    assert servers.leaders() == ["b"]
    assert [event.to for event in of(TransferFinished, servers.events["a"])] == ["b"]


def test_failed_transfers_become_rarer():
    servers = led_by_the_lowest()
    for _ in range(300):
        servers.advance(0.1, deliver=False)
        servers.deliver(lambda message: type(message).__name__ != "TimeoutNow")

    outcomes = [event.outcome for event in of(TransferFinished, servers.events["a"])]
    assert outcomes == [TransferOutcome.EXPIRED] * 3  # after 3, 9 and 21 seconds


def test_a_group_does_not_sleep_before_leadership_has_returned():
    config = Config(quiescence=True)
    servers = Servers(
        "a", "b", "c", config=config, configs={"c": Config(quiescence=True, priority=1)}
    )
    servers.elect("a")

    assert not servers["a"].quiesce(servers.now)
    servers.advance(4.0)
    assert servers["c"].quiesce(servers.now)
