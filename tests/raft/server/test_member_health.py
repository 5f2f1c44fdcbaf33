"""What a leader knows about a member that lost its log, or that is down while the group sleeps."""

from raft import (
    Config,
    DemoteVoter,
    FollowerRegressed,
    PromoteLearner,
    Stored,
)
from raft.messages import HeartbeatResponse
from tests.raft.vocabulary import led, of


def regressed(servers, leader):
    return [peer.id for peer in servers[leader].status().peers if peer.regressed]


def test_every_leader_reports_a_voter_that_lost_its_log_until_it_is_repaired():
    servers = led()
    servers.advance(0.2)
    servers.start("c", Stored())
    servers.advance(1.0)
    servers["a"].receive(HeartbeatResponse("a", "c", 2, 1), servers.now)  # from before the loss
    assert of(FollowerRegressed, servers.events["a"]) == [FollowerRegressed("c")]
    assert regressed(servers, "a") == ["c"]

    servers["a"].transfer("b", servers.now)
    servers.advance(1.0)
    assert of(FollowerRegressed, servers.events["b"]) == [FollowerRegressed("c")]

    for change in (DemoteVoter("c"), PromoteLearner("c")):
        servers["b"].change([change], servers.now)
        servers.advance(0.5)
    assert regressed(servers, "b") == []


def asleep_without_c():
    servers = led(config=Config(quiescence=True))
    del servers.machines["c"]
    servers["a"].propose(b"x", servers.now)
    servers.advance(2.0)
    assert not servers["a"].quiesce(servers.now)
    servers["a"].unreachable("c", servers.now)
    assert servers["a"].quiesce(servers.now)
    servers.deliver()
    return servers


def test_a_group_sleeps_while_a_member_is_down():
    servers = asleep_without_c()

    assert [servers[name].next_timeout() for name in "ab"] == [None, None]
    assert [peer.waiting_for for peer in servers["a"].status().peers] == [
        "",
        "the member has not responded within the election timeout",
    ]


def test_a_voter_that_returns_wakes_the_group_and_catches_up():
    servers = asleep_without_c()
    servers.restart("c")

    servers.advance(3.0)

    assert (servers.leaders(), servers.applied["c"]) == (["a"], [(3, b"x")])


def test_reachable_wakes_the_leader_only_for_a_member_that_was_down():
    servers = asleep_without_c()
    servers.restart("c")
    servers["a"].unreachable("unknown", servers.now)
    for peer in ("b", "unknown"):
        servers["a"].reachable(peer, servers.now)
    assert servers["a"].status().quiescent

    servers["a"].reachable("c", servers.now)
    servers.deliver()

    assert servers.applied["c"] == [(3, b"x")]


def test_a_leader_without_a_quorum_wakes_and_steps_down():
    servers = asleep_without_c()
    servers.isolate("b")

    servers["a"].unreachable("b", servers.now)

    assert not servers["a"].quiesce(servers.now)
    servers.advance(2.0)
    assert servers.leaders() == []


def test_a_new_leader_remembers_the_reports_that_it_received_as_a_follower():
    servers = led(config=Config(quiescence=True))
    del servers.machines["a"]
    for name in "bc":
        servers[name].unreachable("a", servers.now)

    servers.advance(5.0)

    [leader] = servers.leaders()
    assert servers[leader].quiesce(servers.now)
