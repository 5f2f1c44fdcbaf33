"""Requests that involve a foreign, misnamed or removed server fail promptly, with the cause."""

from random import Random

import pytest

from raft import Config
from raft.groups import Groups
from raft.messages import Heartbeat, ProposeResponse
from raft.statemachine import InlineStateMachine, RequestCompleted
from raft.statemachine.cluster.membership import Mode
from tests.raft.statemachine.timed import Deferred, Hosts, Untimed


@pytest.mark.parametrize("caller", "ab")
@pytest.mark.parametrize("initial", ["d", "abcd"])
def test_adding_a_server_of_another_cluster(caller, initial):
    hosts = Hosts(Untimed)
    hosts.start("d", Untimed(), initial=list(initial))
    hosts.run(2.0)

    failure = hosts.request(caller, "add_server", "d", within=2.0)

    assert failure.reason.startswith("d belongs to another cluster")
    assert hosts.servers["a"].raft.configuration.members == ("a", "b", "c")
    del hosts.disks["d"]
    hosts.start("d", Untimed(), initial=())
    assert type(hosts.request(caller, "add_server", "d")) is RequestCompleted


@pytest.mark.parametrize("receiver", "ace")
def test_adding_a_server_under_another_id(receiver):
    hosts = Hosts(Untimed)
    hosts.start("e", Untimed(), initial=())
    hosts.servers["d"], hosts.offsets["d"] = hosts.servers[receiver], hosts.offsets[receiver]
    hosts.call("b", "add_server", "absent")

    failure = hosts.request("b", "add_server", "d", within=2.5)

    assert failure.reason.startswith("messages for d reach a server with another ID")
    assert hosts.outcomes == [failure]
    assert hosts.servers["a"].raft.configuration.learners == ("absent",)


def test_a_rejection_of_another_clusters_leader_is_ignored():
    hosts = Hosts(Untimed)
    hosts.call("a", "add_server", "d")
    hosts.run(2.0)
    hosts.call("a", "receive", ProposeResponse("a", "d", 0, Mode.FOREIGN, cluster_id="other"))
    hosts.run(1.0)
    assert not hosts.outcomes


def test_a_server_that_responds_is_added_although_another_gets_its_messages_too():
    hosts = Hosts(Untimed)
    hosts.start("d", Untimed(), initial=())
    hosts.call("a", "add_server", "d")
    cluster_id = hosts.servers["a"].raft.cluster_id
    for _ in range(30):
        rejection = ProposeResponse("a", "d", 0, Mode.MISADDRESSED, cluster_id=cluster_id)
        hosts.call("a", "receive", rejection)
        hosts.run(0.05)

    assert list(map(type, hosts.outcomes)) == [RequestCompleted]


def test_groups_send_no_rejection():
    groups = Groups(idle_timeout=None)
    groups.add("g", InlineStateMachine(Untimed(), "a", rng=Random(1), now=0.0), 0.0)
    groups["g"].receive(Heartbeat("d", "b", 2), 0.0)

    assert [each.output.reason for each in iter(groups.poll, None)] == ["not for us"]


REQUESTS = [("submit", b"x"), ("query", b"x"), ("add_server", "d")]


@pytest.mark.parametrize("call", REQUESTS)
def test_a_removed_server_refuses_requests(call):
    hosts = Hosts(Untimed)
    assert type(hosts.request("c", "remove_server", "c")) is RequestCompleted

    failure = hosts.request("c", *call, within=0)

    assert ("was removed" in failure.reason, failure.indeterminate) == (True, False)
    hosts.run(11.0)
    assert hosts.outcomes[1:] == [failure]


@pytest.mark.parametrize("call", REQUESTS)
def test_a_server_that_missed_its_removal_learns_it_from_the_voters(call):
    hosts = Hosts(Untimed)
    hosts.isolated = {"c"}
    hosts.request("a", "remove_server", "c")
    hosts.isolated = set()

    assert "was removed" in hosts.request("c", *call, within=2.1).reason


def test_a_removal_fails_the_pending_requests():
    hosts = Hosts(Untimed)
    hosts.call("c", "add_server", "absent", context="pending")
    hosts.request("a", "remove_server", "c")

    [failure] = [each for each in hosts.outcomes if each.context == "pending"]
    assert ("was removed" in failure.reason, failure.indeterminate) == (True, True)


def test_a_server_whose_id_is_reused_serves_again():
    hosts = Hosts(Untimed, config=Config(reuse_ids=True))
    hosts.request("a", "remove_server", "c")
    hosts.request("a", "add_server", "c")

    assert type(hosts.request("c", "submit", b"x")) is RequestCompleted


def test_abandoning_a_server_fails_the_query_that_its_application_runs():
    hosts = Hosts(Untimed, "a", kind=Deferred)
    request = hosts.call("a", "query", b"")

    [failure] = hosts.servers["a"].abandon("removed", hosts.clock("a"))

    assert (failure.request, failure.reason) == (request, "removed")
