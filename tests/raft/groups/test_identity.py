"""A dropped group's tombstone deletes no other group of the same name."""

import pytest

from raft import Configuration
from raft.groups.identity import View, rank
from tests.raft.groups.support import Hosts

pytestmark = pytest.mark.slow


def test_a_move_to_a_host_of_a_dropped_namesake_keeps_the_group():
    hosts = Hosts(hosts="abcdef")
    hosts.give("a", "drop", ("g",), generation=1)
    assert hosts.settles_on("")
    hosts._histories.clear()
    hosts.do("d", "create", ["d", "e", "f"])
    hosts.do("d", "submit", b"kept")

    hosts.ask("d", "move", "f", "a")
    hosts.run(20.0)

    assert hosts.do("d", "query", b"") == [b"kept"]


def test_dropping_a_generation_that_never_formed_keeps_the_earlier_one():
    hosts = Hosts()
    hosts.partition(["d"])
    hosts.ask("d", "create", ["a", "b", "d"], generation=2, state=b"backup", timeout=5.0)

    hosts.give("d", "drop", ("g",), generation=2)
    hosts.run(5.0)
    hosts.heal()
    hosts.run(60.0)

    assert hosts.do("a", "query", b"") == [b"first"]


@pytest.mark.parametrize(("number", "is_excluded"), [(6, True), (7, True), (8, False)])
def test_a_view_excludes_the_replicas_that_were_numbered_up_to_its_index(number, is_excluded):
    view, server = View(0, 7, Configuration(voters=["a"], cluster_id="c")), f"b#g0r{number}"

    assert rank(server) == (0, number)
    assert view.excludes(server, "c") == is_excluded
