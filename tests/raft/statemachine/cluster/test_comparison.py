"""The comparison of digests that a server awaits after a restart."""

from itertools import count

import pytest

from raft import Config, Configuration
from raft.statemachine import Settings
from tests.raft.statemachine.timed import DAY, Deferred, Hosts

WAITING = "the digests have not been compared"
WITNESS = {"initial": Configuration(voters=["a", "b", "c"], witnesses=["c"])}
NO_CHECKS = {"settings": Settings(digest_interval=DAY)}


class Undigested:
    fee = 1
    value = digests = 0

    def apply(self, index, command, version=1):
        self.value += self.fee
        return self.snapshot()

    def query(self, query):
        return self.value

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


class Same(Undigested):
    def state_digest(self):
        self.digests += 1
        return self.snapshot()


class Changed(Same):
    fee = 2


class Unordered(Undigested):
    """Each instance has its own digest, as if it iterated over a set."""

    seeds = count()

    def __init__(self):
        self.seed = next(self.seeds)

    def state_digest(self):
        return b"instance %d" % self.seed


def cluster(application=Same, names="abc", *, dead="", **options):
    hosts = Hosts(application, names, **options)
    hosts.submit("a", b"")
    hosts.run(0.5)
    hosts.isolated.update(dead)
    return hosts


def wait(hosts, name, within):
    """Return the server's first answer other than `WAITING`."""
    end = hosts.now + within
    while hosts.servers[name].readiness_problem == WAITING and hosts.now < end:
        hosts.run(0.05)
    return hosts.servers[name].readiness_problem


def restart(hosts, name, application, within=3, **options):
    hosts.start(name, application(), **options)
    assert hosts.servers[name].readiness_problem
    return wait(hosts, name, within)


CLUSTERS = {
    "three": {},
    "two": {"names": "ab"},
    "witness": WITNESS,
    "dead": {"dead": "c"},
    "two-dead": {"names": "abcde", "dead": "de"},
    "quiescent": {"config": Config(quiescence=True)},
    "no-periodic-checks": NO_CHECKS,
    "no-forwarding": {"settings": Settings(forwarding=False)},
}


@pytest.mark.slow
@pytest.mark.parametrize("name", "ab")
@pytest.mark.parametrize("options", CLUSTERS.values(), ids=CLUSTERS)
def test_only_unchanged_results_become_ready_in_an_idle_cluster(options, name):
    hosts = cluster(**options)
    if "config" in options:
        assert hosts.call("a", "quiesce")
        hosts.run(1)
    assert restart(hosts, name, Same, within=5) == ""

    assert "roll back first" in restart(hosts, name, Changed, within=15)
    hosts.run(15)
    assert "roll back first" in hosts.servers[name].readiness_problem

    restart(hosts, name, Same)
    hosts.run(4)
    assert hosts.servers[name].readiness_problem == ""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["three", "witness", "dead", "two-dead"])
def test_a_crash_loop_does_not_hide_a_forgotten_version(kind):
    hosts = cluster(**CLUSTERS[kind])
    for _ in range(6):  # more than the record's checks
        assert restart(hosts, "b", Changed, within=15) not in ("", WAITING)

    restart(hosts, "b", Same)
    hosts.run(4)
    assert hosts.servers["b"].readiness_problem == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "within"),
    [
        ({}, 3),
        ({"names": "abcde", "dead": "de"}, 15),
        ({"names": "abcd", "initial": Configuration(voters=[*"abcd"], witnesses=["d"])}, 3),
    ],
    ids=["three", "two-dead", "witness"],
)
def test_peers_that_differ_from_each_other_do_not_excuse_a_mismatch(options, within):
    hosts = cluster(Unordered, **options, **NO_CHECKS)
    for name in "bbc":
        assert "differs from that of 'a'" in restart(hosts, name, Unordered, within)


def test_a_rollout_stops_at_the_second_server_if_the_first_had_nothing_to_replay():
    hosts = cluster(**NO_CHECKS)
    for name in "abc":
        hosts.request(name, "take_snapshot")
    assert restart(hosts, "c", Changed) == ""
    hosts.submit("a", b"")
    hosts.run(0.5)
    hosts.request("b", "take_snapshot")
    hosts.submit("a", b"")

    assert "roll back first" in restart(hosts, "b", Changed)
    assert [hosts.application(name).value for name in "abc"] == [3, 4, 5]
    hosts.request("b", "query", b"")  # Its read index must not restart the wait.
    assert hosts.servers["b"].digest_comparison.has_failed

    for name in "bc":
        restart(hosts, name, Same)
        hosts.run(2)
        assert hosts.servers[name].readiness_problem == ""
    assert [hosts.application(name).value for name in "abc"] == [3, 3, 3]


def test_a_dispute_among_the_first_reports_does_not_end_the_wait():
    hosts = cluster(names="abcde", dead="de")
    hosts.start("c", Unordered())
    assert restart(hosts, "b", Changed) == WAITING

    hosts.isolated.clear()
    assert "differs from the majority's" in wait(hosts, "b", 3)


def test_a_diverged_peer_does_not_excuse_a_mismatch():
    hosts = cluster()
    restart(hosts, "c", Unordered)

    assert "differs from that of 'a'" in restart(hosts, "b", Changed)


@pytest.mark.slow
@pytest.mark.parametrize("order", ["abc", "cba"])
@pytest.mark.parametrize("kind", ["three", "witness", "two-dead"])
def test_two_rollouts_replace_a_nondeterministic_digest(kind, order):
    hosts = cluster(Unordered, settings=Settings(digest_interval=1), **CLUSTERS[kind])
    hosts.run(5)
    assert "roll back first" in restart(hosts, "b", Same, within=15)

    for application in Undigested, Same:
        for name in order:
            hosts.start(name, application())
            assert wait(hosts, name, 20) == ""
            hosts.submit("b", b"")
            assert not hosts.servers["b"].control.diverged
    hosts.run(5)

    assert [hosts.servers[name].readiness_problem for name in "abc"] == ["", "", ""]
    assert not hosts.servers["b"].control.disputed
    assert hosts.application("b").value == 7


@pytest.mark.slow
def test_a_server_that_a_wrong_digest_has_outvoted_recovers_with_the_corrected_one():
    hosts = cluster()
    assert "differs from the majority's" in restart(hosts, "c", Unordered)

    for application in Undigested, Same:
        assert "differs from the majority's" in hosts.servers["c"].readiness_problem
        for name in "ab":
            hosts.start(name, application())
            assert wait(hosts, name, 20) == ""
        hosts.start("c", application())
        hosts.run(5)

    assert hosts.servers["c"].readiness_problem == ""


@pytest.mark.slow
@pytest.mark.parametrize("leader", "ab")
@pytest.mark.parametrize("kind", ["three", "witness"])
def test_a_corrected_digest_is_deployed_after_a_rollback_to_none(kind, leader):
    hosts = cluster(Unordered, settings=Settings(digest_interval=1), **CLUSTERS[kind])
    hosts.run(5)
    for name in "abc":
        hosts.start(name, Same() if name == "b" else Undigested())
    hosts.elect(leader)
    assert hosts.servers["b"].control.disputed

    assert wait(hosts, "b", 15) == ""
    assert restart(hosts, "a", Same, within=5) == ""


def test_a_new_cluster_a_witness_and_a_server_without_a_digest_do_not_wait():
    hosts = cluster(**WITNESS)
    hosts.start("b", Undigested())
    hosts.start("c", Same())

    assert [each.readiness_problem for each in hosts.servers.values()] == ["", "", ""]
    assert hosts.application("a").digests == 0


def test_a_single_server_computes_no_digest():
    hosts = cluster(names="a")

    assert restart(hosts, "a", Changed) == ""
    assert hosts.application("a").digests == 0


@pytest.mark.slow
@pytest.mark.parametrize("names", ["abc", "abcdefg"])
def test_servers_that_restart_together_share_their_checks(names):
    hosts = cluster(names=names)
    for name in names:
        hosts.start(name, Changed())

    assert {wait(hosts, name, 3) for name in names} == {""}
    assert max(hosts.application(name).digests for name in names) <= 2


def test_a_check_from_before_the_restart_does_not_count():
    hosts = Hosts(Same)
    hosts.isolated.add("b")
    hosts.run(11)
    assert hosts.application("a").digests == 1
    hosts.submit("a", b"")
    hosts.isolated.clear()

    assert "differs from the majority's" in restart(hosts, "b", Changed)


@pytest.mark.slow
@pytest.mark.parametrize(("application", "is_ready"), [(Same, True), (Changed, False)])
def test_a_server_that_joins_is_compared(application, is_ready):
    hosts = cluster(settings=Settings(starts_empty=True))
    hosts.start("d", application(), initial=())
    hosts.request("a", "add_server", "d")

    assert (wait(hosts, "d", 1) == "") == is_ready
    assert hosts.application("d").digests == 1


@pytest.mark.parametrize("forwarding", [True, False])
def test_the_wait_for_peers_without_a_digest_is_bounded(forwarding):
    hosts = cluster(Undigested, settings=Settings(forwarding=forwarding))

    assert restart(hosts, "b", Same, within=8) == WAITING
    assert wait(hosts, "b", 3) == ""
    assert hosts.servers["b"].digest_comparison.has_timed_out


def test_a_mismatch_after_the_timeout_ends_the_readiness():
    hosts = cluster(dead="b", **WITNESS)
    assert restart(hosts, "a", Changed, within=13) == ""

    hosts.isolated.clear()
    hosts.run(2)
    assert "differs from that of 'b'" in hosts.servers["a"].readiness_problem


def test_a_mismatch_outlasts_the_other_server_and_a_restart():
    hosts = cluster(settings=Settings(digest_interval=0.5), **WITNESS)
    assert "differs from that of 'b'" in restart(hosts, "a", Changed, within=5)
    hosts.isolated.add("b")
    hosts.run(15)

    assert "differs from that of 'b'" in hosts.servers["a"].readiness_problem
    assert "differed earlier" in restart(hosts, "a", Changed, within=15)


def test_a_rollback_of_the_other_server_resolves_a_mismatch():
    hosts = cluster(**WITNESS, **NO_CHECKS)
    restart(hosts, "b", Changed)
    assert "differs from that of 'b'" in restart(hosts, "a", Same, within=5)

    assert restart(hosts, "b", Same, within=5) == ""
    assert hosts.servers["a"].readiness_problem == ""


def test_a_diverged_peer_is_no_evidence():
    hosts = cluster()
    restart(hosts, "c", Changed)
    hosts.isolated.add("b")

    assert restart(hosts, "a", Same, within=20) == ""


def test_time_without_a_leader_does_not_count_and_a_lost_check_is_repeated():
    hosts = cluster(**NO_CHECKS)
    hosts.start("b", Changed())
    while hosts.servers["b"].raft.leader is None:
        hosts.run(0.05)
    hosts.isolated.add("b")
    assert wait(hosts, "b", 20) == WAITING
    assert hosts.application("a").digests == 0

    hosts.isolated.clear()
    assert "differs from the majority's" in wait(hosts, "b", 3)


@pytest.mark.slow
def test_a_slow_digest_extends_the_wait_and_is_computed_once():
    hosts = cluster(kind=Deferred, **NO_CHECKS)
    hosts.start("b", Changed())
    for stalled in "abc", "ac":
        for name, server in hosts.servers.items():
            server.is_stalled = name in stalled
        assert wait(hosts, "b", 20) == WAITING

    hosts.servers["a"].is_stalled = hosts.servers["c"].is_stalled = False
    assert "differs from the majority's" in wait(hosts, "b", 1)
    assert [hosts.application(name).digests for name in "abc"] == [1, 1, 1]


def test_the_wait_does_not_end_while_reports_are_unapplied():
    hosts = cluster(kind=Deferred, **NO_CHECKS)
    hosts.start("b", Changed())
    while not hosts.application("b").digests:
        hosts.run(0.05)
    hosts.servers["b"].is_stalled = True

    assert wait(hosts, "b", 20) == WAITING


def test_no_digest_is_computed_at_an_unsupported_version():
    class Later(Same):
        supported_versions = (2, 2)

    hosts = Hosts(Same, kind=Deferred)
    hosts.start("b", Later())
    hosts.servers["b"].is_stalled = True
    assert wait(hosts, "b", 1) == WAITING

    hosts.servers["b"].is_stalled = False
    assert wait(hosts, "b", 1) == ""
    assert hosts.application("b").digests == 0
