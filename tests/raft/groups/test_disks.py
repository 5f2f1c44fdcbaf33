"""A host that returns with an empty disk does not vote, does not count, and is reported."""

import pytest

from raft import Role
from raft.groups import ReplicaMissing, UnknownGroup
from raft.groups.notices import Disks
from tests.raft.groups.support import Hosts, Lone

ABC = ["a", "b", "c"]
LOST = ReplicaMissing("g", "c#g1r1", "its host has lost its disk")


def led_by_a(**options):
    hosts = Hosts(**options)
    hosts.lead("a")
    hosts.run(3.0)
    return hosts


def test_an_empty_host_is_reported_and_can_be_added_again():
    hosts = led_by_a()
    hosts.lose_disk("c")

    assert "lost its disk" in hosts.ask("b", "add_replica", "c").reason

    assert "c" not in hosts.replicas("g")
    assert ("c", UnknownGroup("g", "a#g1r1")) in hosts.events
    assert [host for host, event in hosts.events if event == LOST] == ["a", "b"]
    assert [hosts.machines[host].hosts("g") for host in "ab"] == [["a", "b"]] * 2
    assert hosts.is_silent()
    hosts.do("a", "remove_replica", "c")
    hosts.do("a", "add_replica", "c")
    assert hosts.do("c", "query", b"") == [b"first"]


@pytest.mark.slow
@pytest.mark.parametrize(("restarted", "idle_timeout"), [("ab", 1.0), ("b", None)])
def test_an_empty_host_does_not_count_after_its_peers_restart(restarted, idle_timeout):
    hosts = led_by_a(idle_timeout=idle_timeout)
    hosts.lose_disk("c")
    hosts.do("a", "submit", b"second")

    for host in restarted:
        hosts.restart(host)
    hosts.run(12.0)

    assert [hosts.machines[host].hosts("g") for host in "ab"] == [["a", "b"]] * 2


def test_an_empty_host_that_creates_the_group_again_cannot_elect_a_stale_follower():
    hosts = led_by_a()
    hosts.partition(["b"])
    hosts.do("a", "submit", b"second")
    hosts.partition(["a"])
    hosts.restart("b")
    hosts.lose_disk("c")

    assert "another disk" in hosts.ask("c", "create", ABC).reason

    hosts.run(10.0)
    assert (hosts.raft("b").role is Role.LEADER, list(hosts.machines["c"].failed)) == (False, ["g"])
    hosts.heal()
    assert hosts.do("b", "query", b"") == [b"first", b"second"]
    hosts.do("b", "move", "c", "d")
    assert hosts.run_until(lambda: not hosts.machines["c"].failed, 10.0)


@pytest.mark.parametrize("adds_again", [False, True])
def test_two_empty_hosts_cannot_overwrite_or_remove_the_last_replica(adds_again):
    hosts = led_by_a()
    hosts.partition(["a"])
    for host in "bc":
        hosts.lose_disk(host)
    hosts.do("b", "create", ABC)
    hosts.do("b", "submit", b"second history")
    hosts.do("b", "remove_replica", "a")
    if adds_again:
        hosts.request("b", "add_replica", "g", "a")
        hosts.run(2.0)

    hosts.heal()
    hosts.run(20.0)

    assert hosts.replicas("g")["a"].applier.application.commands == [b"first"]
    assert list(hosts.replicas("g")) == ["a"]
    hosts.do("a", "create", ABC, generation=2, state=hosts.replicas("g")["a"].applier.backup())
    assert hosts.do("c", "query", b"") == [b"first"]


def test_a_new_group_on_the_empty_host_reveals_the_loss_to_idle_groups():
    hosts = led_by_a(detector=False)
    hosts.wait(hosts.request("d", "create", "without c", ["a", "d"]))
    hosts.lose_disk("c")

    assert hosts.wait(hosts.request("a", "create", "new", ["a", "c"])).succeeded

    hosts.run(1.0)
    assert ("a", LOST) in hosts.events


def test_a_loss_before_the_upgrade_from_frames_without_disk_ids_is_reported(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("raft.groups.batches.with_disk_id", lambda frame, _: frame)
        hosts = led_by_a()
    hosts.crash("c")
    hosts.lose_disk("c")

    hosts.do("a", "submit", b"second")

    assert ("a", LOST) in hosts.events


def test_a_host_that_is_down_still_counts():
    hosts = led_by_a()
    hosts.crash("c")

    hosts.do("a", "add_replica", "c")

    assert hosts.machines["a"].hosts("g") == ABC


def test_restarts_and_old_frames_raise_no_alarm():
    hosts = Hosts()
    hosts.do("a", "move", "c", "d")
    for host in "abcd":
        hosts.restart(host)
    for frame in list(hosts.frames):
        hosts.replay(frame)

    assert hosts.settles_on("abd")
    assert not [event for _, event in hosts.events if type(event) is ReplicaMissing]


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_former_sole_voter_that_is_created_again_fails(has_moved):
    hosts = Hosts()
    for host in "ab":
        hosts.do("c", "remove_replica", host)
    if has_moved:
        hosts.do("c", "move", "c", "e")
    assert hosts.settles_on("e" if has_moved else "c")
    hosts.run(10.0)
    hosts.lose_disk("c")

    assert "was the only voter, and has lost its log" in hosts.ask("c", "create", ABC).reason

    assert list(hosts.machines["c"].failed) == ["g"]
    if has_moved:
        hosts.do("c", "drop", generation=1)
        hosts.do("e", "add_replica", "c")
        assert hosts.do("c", "query", b"") == [b"first"]


def emptied(*moves):
    """Return hosts of which a has lost its disk after these moves."""
    hosts = led_by_a()
    hosts.restart("f")
    for source, target in moves:
        hosts.do("a", "move", source, target)
    hosts.run(10.0)
    hosts.lose_disk("a")
    return hosts


def test_an_emptied_former_host_learns_of_its_removal_and_cannot_drop_the_group():
    hosts = emptied("ad")

    hosts.do("a", "create", ABC)

    assert hosts.settles_on("bcd")
    assert not hosts.machines["a"].failed
    hosts.restart("a")
    with pytest.raises(KeyError, match="has had no replica"):
        hosts.request("a", "drop", "g", generation=1)
    hosts.do("a", "create", ABC)
    hosts.do("b", "move", "d", "a")
    assert hosts.do("a", "query", b"") == [b"first"]


@pytest.mark.slow
@pytest.mark.parametrize("moves", [[], ["ad"], ["bd", "ce", "af"]])
@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_drop_on_an_emptied_host_spares_the_group(moves, is_cut_off):
    hosts = emptied(*moves)
    hosts.partition(["a"] if is_cut_off else [])
    hosts.request("a", "create", "g", ABC)
    hosts.run(5.0)

    if is_cut_off or not moves:  # Otherwise, it has already deleted its replica.
        drop = hosts.request("a", "drop", "g", generation=1)
        hosts.heal()
        assert hosts.wait(drop).succeeded

    assert hosts.is_silent()
    assert ("a" in hosts.replicas("g"), hosts.machines["a"].failed) == (False, {})
    if not moves:
        hosts.do(hosts.leader, "remove_replica", "a")
    hosts.do(hosts.leader, "add_replica", "a")
    assert hosts.do("a", "query", b"") == [b"first"]


def test_a_replica_that_has_missed_the_whole_life_of_its_group_can_drop_it():
    hosts = Hosts("")
    hosts.partition(["a"])
    hosts.request("a", "create", "g", ABC)
    hosts.do("b", "create", ABC)
    hosts.do("b", "move", "b", "d")
    hosts.do("c", "move", "c", "e")
    drop = hosts.request("a", "drop", "g", generation=1)

    hosts.heal()

    assert hosts.wait(drop).succeeded
    assert not hosts.replicas("g")


@pytest.mark.parametrize(("disk", "is_withdrawn"), [("?", False), ("another disk", True)])
def test_only_the_record_of_another_disk_withdraws_a_drop(disk, is_withdrawn):
    host = Lone()
    host.groups.create("g", ABC, 0.0)
    host.pump()
    cluster_id = host.groups["g"].raft.cluster_id
    host.groups.drop("g", 0.0, generation=1)
    host.pump()

    host.notify(Disks("g", "a#g1r1", "b#g1r1", cluster_id, ("a#g1r1",), (disk,)))

    assert (host.groups.next_timeout() is None) is is_withdrawn


def retire(hosts, source, target):
    hosts.do(source, "move", source, target)
    hosts.run(5.0)
    hosts.crash(source)


@pytest.mark.slow
@pytest.mark.parametrize("caller", "bd")
def test_a_drop_does_not_wait_for_a_retired_inviter(caller):
    hosts = led_by_a(detector=False)
    retire(hosts, "a", "d")

    hosts.do(caller, "drop", generation=1)

    assert not hosts.replicas("g")
    assert hosts.is_silent()


def test_a_drop_on_a_former_host_does_not_wait_for_a_host_that_was_retired_since():
    hosts = led_by_a(detector=False)
    hosts.do("a", "move", "a", "d")
    retire(hosts, "b", "e")

    hosts.do("a", "drop", generation=1)

    assert not hosts.replicas("g")
    assert hosts.is_silent()


def test_an_empty_host_and_one_that_never_ran_the_group_cannot_overwrite_its_last_replica():
    hosts = Hosts(first_hosts="")
    hosts.partition(["c"])
    hosts.do("a", "create", ABC)
    hosts.do("a", "submit", b"first")
    hosts.run(3.0)
    hosts.partition(["b"])
    hosts.lose_disk("a")
    hosts._losses["g"] = 2  # The simulator expects a second history only after two lost disks.
    hosts.do("a", "create", ABC)
    hosts.do("a", "submit", b"second history")

    hosts.heal()
    hosts.run(20.0)

    assert list(hosts.replicas("g")) == ["b"]
    hosts.do("b", "create", ABC, generation=2, state=hosts.backup("b"))
    assert hosts.do("c", "query", b"") == [b"first"]
