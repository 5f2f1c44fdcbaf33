"""A host that has a group stops a second group of that generation whose `create` names it."""

import pytest

from raft.groups.identity import Fence
from raft.groups.removal.fences import Fenced
from tests.raft.groups.support import Hosts

ABC = ["a", "b", "c"]


def failed(hosts):
    return "".join(sorted(host for host, groups in hosts.machines.items() if groups.failed))


def with_second_group():
    """Return hosts on which b and c have served a second group while a was down."""
    hosts = Hosts("a")
    hosts.crash("a")
    hosts.do("b", "create", ABC)
    hosts.do("b", "submit", b"second")
    hosts.run(120.0)
    hosts.restart("a")
    hosts.run(10.0)
    return hosts


def test_a_longer_list_fails_and_names_the_host_with_the_data():
    hosts = Hosts("a")

    for call in [hosts.request(host, "create", "g", ABC) for host in "bc"]:
        assert "the hosts ['a'] already have generation 1" in hosts.wait(call).outcome.reason

    assert list(hosts.replicas("g")) == ["a"]
    assert hosts.do("a", "query", b"") == [b"first"]


@pytest.mark.parametrize(("successor", "generation"), [("", 1), ("other", 1), ("other", 2)])
def test_a_fenced_replica_is_to_be_saved_before_it_is_dropped(successor, generation):
    fence = Fence("subject", generation, successor, ("a",))

    before, drop, _ = str(Fenced.by(fence, 1)).partition("`drop`")

    assert drop
    assert "first save" in before


def test_the_second_group_stays_stopped_until_the_first_grows_in_its_place():
    hosts = with_second_group()
    assert failed(hosts) == "bc"
    for host in ABC:
        hosts.restart(host)
    assert (failed(hosts), hosts.is_silent()) == ("bc", True)

    hosts.do("b", "drop", generation=1)
    for host in "bc":
        hosts.do("a", "add_replica", host)

    assert (hosts.settles_on("abc"), failed(hosts)) == (True, "")
    assert hosts.do("c", "query", b"") == [b"first"]


def test_a_higher_generation_replaces_the_second_group_and_fences_the_first():
    hosts = with_second_group()

    hosts.do("b", "create", ["b", "c"], generation=2)

    assert (hosts.settles_on("bc"), failed(hosts)) == (True, "a")
    assert hosts.do("c", "query", b"") == []


def test_a_group_forms_while_one_of_its_hosts_is_down():
    hosts = Hosts("")
    hosts.crash("a")
    hosts.do("b", "create", ABC)
    hosts.do("b", "submit", b"kept")

    hosts.restart("a")

    assert (hosts.settles_on("abc"), failed(hosts)) == (True, "")


def test_a_namesake_that_never_formed_stops_nothing():
    hosts = Hosts("")
    hosts.crash("e")
    hosts.ask("a", "create", ["a", "e"], timeout=5.0)

    hosts.do("b", "create", ABC)
    hosts.run(20.0)

    assert (hosts.do("b", "submit", b"x"), failed(hosts)) == (b"1", "")


@pytest.mark.parametrize(("method", "arguments"), [("add_replica", "d"), ("move", "cd")])
def test_a_change_that_meets_a_namesake_stops_neither_group(method, arguments):
    hosts = Hosts()
    hosts.do("d", "create", ["d"])

    hosts.ask("a", method, *arguments)
    hosts.run(20.0)

    assert [hosts.do(host, "query", b"") for host in "ad"] == [[b"first"], []]
    assert failed(hosts) == ""


def test_a_fenced_group_stops_nothing():
    hosts = with_second_group()

    hosts.do("d", "create", ["b", "d", "e"])
    hosts.run(20.0)

    assert failed(hosts) == "bc"
