"""Servers of 0.5.0, which has no cluster time, beside those of this release."""

from functools import partial

import pytest

from raft.statemachine import InlineStateMachine
from tests.raft.statemachine.timed import Durable, Hosts, Leases, Untimed, Upgraded
from tests.support.released_packages import released

pytestmark = pytest.mark.slow


def old_raft():
    lazy = ("statemachine.inline", "statemachine.driver")
    return released("raft", *lazy, release="0.5.0")


def old_server(application, name, *, rng, now, initial, initial_state=None, **_):
    api = old_raft().statemachine
    options = {"rng": rng, "now": now, "initial": initial, "initial_state": initial_state}
    server = api.inline.InlineStateMachine(application, name, **options)
    server.pump = partial(api.driver.pump, server, storage=None)
    return server


def mixed(application, old):
    def kind(application, name, **options):
        return (old_server if name in old else InlineStateMachine)(application, name, **options)

    return Hosts(application, kind=kind)


@pytest.mark.parametrize("old", ["a", "b", "bc"])
def test_an_application_that_does_not_ask_for_time_is_unchanged(old):
    hosts = mixed(Untimed, old)
    for name in "abc" * 20:
        hosts.servers[name].submit(name.encode(), hosts.clock(name))
    hosts.run(1.0)

    assert [each.result for each in hosts.outcomes] == [b"None"] * 60
    assert len({hosts.application(name).snapshot() for name in "abc"}) == 1


@pytest.mark.parametrize("application", [Leases, Upgraded])
def test_an_old_follower_halts_when_the_time_starts(application):
    hosts = mixed(application, "c")

    assert hosts.submit("b", b"x") > 0
    assert "install the release" in hosts.servers["c"].problem
    assert hosts.application("c").history == []


def test_an_old_leader_does_not_activate_a_version_with_time():
    hosts = mixed(Upgraded, "a")
    hosts.run(2.0)
    assert hosts.submit("b", b"x") == 0.0
    assert hosts.servers["a"].control.active == {}

    hosts.call("a", "transfer", "b")
    hosts.run(1.0)

    assert hosts.submit("c", b"y") > 0
    assert hosts.servers["a"].problem
    assert hosts.application("a").history == [["x", 0.0]]


def test_an_old_server_halts_at_a_snapshot_with_time():
    hosts = mixed(Leases, "d")
    hosts.submit("a", b"x")
    hosts.start("d", Leases(), initial=())
    hosts.call("a", "add_server", "d")
    hosts.run(1.0)

    assert "run a release" in hosts.servers["d"].problem
    assert hosts.application("d").history == []


def test_an_old_server_refuses_a_checkpoint_and_a_backup_with_time():
    hosts = Hosts(Durable, "a")
    hosts.submit("a", b"x")

    assert old_raft().statemachine.applier.Applier(Durable(hosts.application("a").saved)).halted
    with pytest.raises(ValueError, match="later release"):
        Hosts(kind=old_server, initial_state=hosts.servers["a"].applier.backup())


def test_an_old_leader_drops_the_rejection_of_a_foreign_server():
    hosts = mixed(Untimed, "a")
    hosts.start("d", Untimed(), initial=["d"])
    hosts.call("a", "add_server", "d")
    hosts.run(2.0)

    assert set(hosts.servers["a"].raft.stats.rejected) == {"no term"}
    assert hosts.submit("b", b"x") is None
