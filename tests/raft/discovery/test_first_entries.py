"""The entries of term 1 survive the failure of a cluster's first leader."""

import pytest

from raft import Configuration
from raft.membership.changes import MEMBERS_MAX, Change, RemoveMember
from tests.raft.discovery.interrupted import BACKED_UP, Servers, backup_with_commands
from tests.raft.groups.support import Hosts


def has_part(raft):
    return raft.snapshot is not None and raft.last_index == raft.snapshot.index


def has_voted(raft):
    return raft.voted_for is not None and not raft.last_index


@pytest.mark.parametrize(
    ("backup", "moment"),
    [(backup_with_commands, has_part), (backup_with_commands, has_voted), (None, has_voted)],
)
def test_founders_continue_without_their_first_leader(backup, moment):
    servers = Servers().start("abc", expect=3, backup=backup)
    servers.slow = dict.fromkeys("bc", 3)
    assert servers.run(3, lambda: all(moment(servers[name].raft) for name in "bc"))
    servers.crash("a")
    servers.messages.clear()

    assert servers.commit("b", b"new")
    assert servers["b"].application.commands[-3:] == [*(BACKED_UP if backup else ()), b"new"]


def test_servers_with_a_part_of_the_initial_state_wait_for_the_rest():
    servers = Servers().start("a", initial=list("abc"), initial_state=backup_with_commands())
    assert servers.start("bc").run(5, lambda: all(has_part(servers[name].raft) for name in "bc"))
    servers.crash("a")
    servers.messages.clear()

    failure = servers.outcome("b", servers.start("bc").write("b", b"early"))
    assert "only a part of the initial state" in failure.reason
    assert servers.start("a").commit("b", b"new")
    assert servers["b"].application.commands[-3:] == [*BACKED_UP, b"new"]


def test_hosts_with_a_part_of_a_group_wait_until_one_repeats_the_creation():
    hosts, state = Hosts(""), backup_with_commands()
    hosts.request("a", "create", "g", list("abc"), state=state)
    for _ in range(50_000):
        hosts.run(0.0002)
        if "b" in hosts.replicas("g") and has_part(hosts.raft("b")):
            break
    hosts.crash("a")
    hosts.run(10)
    assert has_part(hosts.raft("b"))

    hosts.do("b", "create", list("abc"), state=state)
    hosts.do("b", "submit", b"new")
    assert hosts.replicas("g")["b"].application.commands[-3:] == [*BACKED_UP, b"new"]


def test_predecessors_outlast_any_number_of_removals():
    removed = list(map(str, range(MEMBERS_MAX)))
    first = Configuration(list("abc"), predecessors=[("old", 7)], removed=removed)
    last = first.successor(Change([RemoveMember("b"), RemoveMember("c")])).successor(Change([]))

    found = Configuration.decode(last.encode())
    assert (found.predecessors, found.removed) == (first.predecessors, last.removed)


def test_a_negative_index_is_refused():
    with pytest.raises(ValueError, match="an integer from 0"):
        Configuration(bootstrap_index=-1)
