"""A restore replaces a group only once it has succeeded, and a failed replica harms no other."""

from random import Random

import pytest

from raft import Configuration
from raft.groups import GroupOutput, PersistGroups, ReplicaFailed
from raft.groups.identity import Record, View, rank
from raft.groups.notices import Invite, Members, encode_notices, with_disk_id
from raft.statemachine import Applier, ReplicatedStateMachine, RequestFailed, Task, advance_backup
from raft.testing.group_cluster import Ledger
from raft.wal import WalDamaged
from tests.raft.groups.support import CONFIG, Hosts, Lone, make, new_storage
from tests.raft.vocabulary import drain, of

ABC = ["a", "b", "c"]


class Text(Ledger):
    def restore(self, data):
        data.decode()
        super().restore(data)


class Versioned(Ledger):
    supported_versions = (1, 2)

    def apply(self, index, command, _version):
        return super().apply(index, command)

    def upgrade(self, _version):
        self.commands.append(b"migrated")


def commands(hosts, host):
    return hosts.replicas("g")[host].applier.application.commands


def failures(hosts):
    return [(host, each.replica) for host, each in hosts.events if type(each) is ReplicaFailed]


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
@pytest.mark.parametrize("backup", [{"state": b"\xff"}, {"state": b"later", "version": 3}])
def test_a_state_that_cannot_be_restored_keeps_the_last_replica(backup, streaming):
    hosts = Hosts(application=Text, streaming=streaming)
    hosts.crash("b")
    hosts.crash("c")

    failure = hosts.ask("a", "create", ["a", "d", "e"], generation=2, **backup)

    assert ("has failed" in failure.reason, failure.indeterminate) == (True, False)
    assert (commands(hosts, "a"), hosts.lives("d")) == ([b"first"], [])
    hosts.restart("a")
    assert (commands(hosts, "a"), hosts.machines["a"].failed) == ([b"first"], {})
    hosts.do("a", "create", ["a", "d", "e"], generation=2, state=b"good")
    assert hosts.do("e", "query", b"") == [b"good"]


def test_a_restart_before_a_failed_restore_keeps_the_last_replica():
    host = Lone(make=lambda *arguments: make(*arguments, application=Text))
    host.groups.create("g", ["a"], 0.0, state=b"old")
    host.pump()
    host.groups.create("g", ["a"], 0.0, generation=2, state=b"\xff")
    host.storage.write(of(PersistGroups, drain(host.groups)))

    host = Lone(storage=host.storage, make=lambda *arguments: make(*arguments, application=Text))

    assert of(ReplicaFailed, host.pump())
    assert host.groups["g"].applier.application.commands == [b"old"]


@pytest.mark.parametrize("streaming", [False, True])
def test_a_damaged_backup_is_refused_before_anything_changes(streaming):
    hosts = Hosts(streaming=streaming)
    backup, files = hosts.replicas("g")["a"].applier.backup(), hosts._disks["a"][1].names()

    with pytest.raises(ValueError, match="truncated or damaged"):
        hosts.request("a", "create", "g", ABC, generation=2, state=backup[:-1])

    assert hosts._disks["a"][1].names() == files
    assert hosts.do("a", "query", b"") == [b"first"]


def test_a_replica_with_its_own_thread_is_silent_until_it_has_restored_the_state():
    host = Lone(
        make=lambda _, server, stored, now: ReplicatedStateMachine(
            server, CONFIG, rng=Random(1), now=now, stored=stored
        )
    )
    host.groups.create("g", ["a", "b"], 0.0, state=b"slow")
    [task] = [each.output for each in of(GroupOutput, host.pump()) if isinstance(each.output, Task)]
    host.groups["g"].campaign(0.0)

    assert not [each for now in range(5) for each in host.pump(now) if hasattr(each, "to")]
    host.groups["g"].finished(task, Applier(Ledger()).run(task), 5.0)
    assert [each for now in range(5, 9) for each in host.pump(now) if hasattr(each, "to")]


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
def test_dropping_restores_that_never_formed_resumes_every_suspended_replica(restarts, streaming):
    hosts = Hosts(hosts="abcdef", streaming=streaming)
    hosts.do("b", "take_snapshot")
    hosts.partition(["a", "b"])
    for generation in (2, 3):
        hosts.ask("a", "create", [*"abdef"], generation=generation, state=b"new", timeout=2.0)
    assert hosts.raft("b").id == "b#g3r1"
    for host in "ab" if restarts else "":
        hosts.restart(host)

    for generation in (3, 2):
        hosts.ask("a", "drop", generation=generation, timeout=2.0)
    hosts.heal()

    assert hosts.settles_on("abc")
    assert [hosts.do(host, "query", b"") for host in "ab"] == [[b"first"]] * 2


@pytest.mark.parametrize("streaming", [False, True])
def test_a_restart_keeps_a_suspended_replica_on_a_host_that_had_left_the_group(streaming):
    hosts = Hosts(streaming=streaming)
    hosts.do("b", "move", "a", "d")
    hosts.do("b", "move", "d", "a")
    hosts.do("a", "take_snapshot")
    replica = hosts.raft("a").id
    hosts.partition(["a"])
    hosts.ask("a", "create", ABC, generation=2, state=b"new", timeout=1.0)

    hosts.restart("a")
    hosts.ask("a", "drop", generation=2, timeout=1.0)

    assert "g" in hosts.machines["a"]
    assert (hosts.raft("a").id, commands(hosts, "a")) == (replica, [b"first"])


def test_a_suspended_replica_can_be_dropped():
    hosts = Hosts()
    hosts.crash("d")
    hosts.ask("a", "create", ["a", "d"], generation=2, timeout=1.0)

    hosts.do("a", "drop", generation=1)

    assert hosts.lives("a") == ["+a#g1r1", "-a#g1r1", "+a#g2r1"]
    assert list(hosts.replicas("g")) == ["a"]


def test_a_host_whose_replica_has_moved_away_can_still_restore_the_group():
    hosts = Hosts()
    hosts.do("a", "move", "a", "d")

    hosts.do("a", "create", ["a", "e"], generation=2)

    assert hosts.settles_on("ae")


def test_a_backup_keeps_its_version_and_a_snapshot_without_one_is_refused():
    hosts = Hosts(application=Versioned, streaming=True)
    applier = hosts.replicas("g")["a"].applier
    backup, files = applier.backup(), hosts._disks["a"][1].names()

    with pytest.raises(ValueError, match="pass `version`"):
        hosts.request("a", "create", "g", ABC, generation=2, state=b"raw")
    assert hosts._disks["a"][1].names() == files
    hosts.do("a", "create", ABC, generation=2, state=backup)
    hosts.run(3.0)
    assert sorted(hosts.do("b", "query", b"")) == [b"first", b"migrated"]


def with_a_restarted_survivor(**options):
    hosts = Hosts(**options)
    hosts.do("a", "submit", b"last")
    hosts.crash("b")
    hosts.crash("c")
    hosts.restart("a")
    assert commands(hosts, "a") == [b"first"]
    return hosts


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
def test_the_backup_of_a_restarted_survivor_has_its_last_write(streaming):
    hosts = with_a_restarted_survivor(streaming=streaming)

    hosts.do("a", "create", [*"ade"], generation=2, state=hosts.backup("a"))

    assert hosts.do("e", "query", b"") == [b"first", b"last"]


def test_a_snapshot_of_a_restarted_survivor_gives_a_warning():
    hosts = with_a_restarted_survivor()

    with pytest.warns(RuntimeWarning, match="not applied its last commands") as caught:
        hosts.machines["a"].create("g", ["a"], hosts.now, generation=2, state=b"first")

    assert caught[0].filename == __file__


def test_a_backup_whose_last_command_fails_keeps_the_survivor(monkeypatch):
    hosts = with_a_restarted_survivor()
    apply = Ledger.apply
    monkeypatch.setattr(Ledger, "apply", lambda *each: 1 / (each[2] != b"last") and apply(*each))

    failure = hosts.ask("a", "create", [*"ade"], generation=2, state=hosts.backup("a"))

    assert ("ZeroDivisionError" in failure.reason, hosts.raft("a").id) == (True, "a#g1r1")


@pytest.mark.slow
@pytest.mark.parametrize("replica", ["runs", "has failed", "has moved"])
def test_a_second_restore_is_refused_unless_the_backup_is_advanced(replica, monkeypatch):
    hosts = Hosts()
    backup = hosts.backup("a")
    hosts.do("a", "create", ABC, generation=2, state=backup)
    hosts.do("a", "submit", b"second")
    used = hosts.raft("a").last_index
    if replica == "has moved":
        hosts.do("a", "move", "a", "d")
        hosts.run(3.0)
    elif replica == "has failed":
        with monkeypatch.context() as patch:
            break_make(hosts, patch)
            hosts.restart("a")

    with monkeypatch.context() as patch:
        break_make(hosts, patch)  # The refusal must precede `make`, which may open a database.
        with pytest.raises(ValueError, match="advance_backup"):
            hosts.request("a", "create", "g", ABC, generation=3, state=backup)

    hosts.do("a", "create", ABC, generation=3, state=advance_backup(backup, past=backup))
    assert hosts.raft("a").first_index > used


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
def test_a_group_keeps_an_index_that_came_from_the_clock(streaming):
    hosts, index = Hosts(streaming=streaming), 1_800_000_000_000_001
    backup = hosts.backup("a")
    hosts.do("a", "create", ABC, generation=2, state=backup, first_index=index)
    hosts.do("a", "move", "a", "d")
    hosts.run(3.0)
    for host in "abcd":
        hosts.restart(host)
    hosts.do("d", "submit", b"second")

    assert commands(hosts, "d") == [b"first", b"second"]
    assert index < hosts.raft("d").last_index < index + 100
    with pytest.raises(ValueError, match="advance_backup"):
        hosts.request("a", "create", "g", ABC, generation=3, state=backup, first_index=index)


def test_a_restore_that_never_formed_has_used_no_index():
    hosts = Hosts()
    backup = hosts.backup("a")
    hosts.crash("d")
    hosts.ask("a", "create", ["a", "d"], generation=2, state=backup, first_index=2**40, timeout=1.0)

    hosts.do("a", "create", ABC, generation=3, state=backup)


def test_a_snapshot_of_an_application_that_tracks_restores_is_refused():
    class Locks(Ledger):
        def backup_restored(self, index):
            pass

    hosts = Hosts(application=Locks)

    with pytest.raises(ValueError, match="fencing tokens: pass an `Applier"):
        hosts.machines["a"].create("g", ABC, hosts.now, generation=2, state=b"first")

    assert hosts.raft("a").id == "a#g1r1"


# --- replicas that cannot start


class Fragile(Ledger):
    is_broken = False

    def apply(self, index, command):
        if Fragile.is_broken and command == b"first":
            raise OSError("the database is damaged")
        return super().apply(index, command)


def break_application(hosts, monkeypatch):
    monkeypatch.setattr(Fragile, "is_broken", True)


def break_make(hosts, monkeypatch):
    def check(group, _server):
        if group == "g":
            raise OSError("the checkpoint is ahead of the log")

    monkeypatch.setattr(hosts, "_check_not_removed", check)


def delete_snapshot(hosts, _monkeypatch):
    hosts.do("c", "take_snapshot")
    hosts._storages["c"].snapshots("g").delete_all_but(())
    hosts._disks["c"][1].sync_directory()
    with pytest.raises(WalDamaged):
        hosts._storages["c"].stored("g")


@pytest.mark.parametrize("damage", [break_application, break_make, delete_snapshot])
def test_a_replica_that_cannot_start_is_set_aside_and_can_be_replaced(damage, monkeypatch):
    hosts = Hosts(application=Fragile, streaming=True)
    hosts.lead("a")
    hosts.do("a", "submit", b"second")
    hosts.wait(hosts.request("c", "create", "healthy", ["c"]))
    with monkeypatch.context() as patch:
        damage(hosts, patch)
        hosts.restart("c")
    hosts.do("a", "submit", b"third")

    assert (failures(hosts), list(hosts.machines["c"].failed)) == ([("c", "c#g1r1")], ["g"])
    assert hosts.wait(hosts.request("c", "submit", "healthy", b"x")).succeeded
    assert "has failed" in hosts.ask("c", "create", ABC).reason
    assert "not running" in hosts.ask("c", "move", "c", "d").reason
    assert "has failed" in hosts.ask("a", "add_replica", "c").reason

    if damage is break_make:
        hosts.give("c", "remove", ("g",))
        hosts.run(1.0)
        assert "has removed it" in hosts.ask("a", "add_replica", "c").reason
    hosts.do("a", "remove_replica", "c")
    hosts.do("a", "add_replica", "c")
    assert hosts.do("c", "query", b"") == [b"first", b"second", b"third"]


def test_a_failed_replica_starts_again_with_its_host(monkeypatch):
    hosts = Hosts()
    hosts.lead("a")
    with monkeypatch.context() as patch:
        break_make(hosts, patch)
        hosts.restart("c")
    hosts.do("a", "submit", b"second")
    assert hosts.machines["a"].hosts("g") == ["a", "b"]

    hosts.restart("c")

    assert hosts.do("c", "query", b"") == [b"first", b"second"]
    assert hosts.machines[hosts.leader].hosts("g") == ABC


@pytest.mark.parametrize("has_predecessor", [False, True])
def test_an_invitation_never_raises_what_make_raises(has_predecessor):
    def old_only(group, server, stored, now):
        if server != "a#g1r1":
            raise OSError("the application's disk is full")
        return make(group, server, stored, now)

    host, predecessors = Lone(make=old_only), ()
    if has_predecessor:
        host.groups.create("g", ["a"], 0.0, state=b"old")
        host.pump()
        predecessors = (host.groups["g"].raft.cluster_id,)

    assert of(ReplicaFailed, host.notify(Invite("g", "a#g2r1", "b#g2r1", "new", predecessors)))
    host = Lone(storage=host.storage, make=old_only)
    host.groups.remove("g", 0.0)
    host.pump()

    assert (host.groups.failed, "g" in host.groups) == ({}, has_predecessor)


def test_a_replica_that_fails_for_a_new_group_leaves_nothing():
    hosts = Hosts("", application=Text)

    assert isinstance(hosts.ask("a", "create", ABC, state=b"\xff"), RequestFailed)

    assert (hosts._storages["a"].groups, hosts.machines["a"].failed) == ([], {})
    hosts.do("a", "create", ABC, state=b"good")


def test_a_replica_can_be_dropped_while_it_resumes():
    hosts = Hosts("a")
    hosts.crash("b")
    hosts.ask("a", "create", ["a", "b"], generation=2, timeout=1.0)

    for generation in (2, 1):
        hosts.machines["a"].drop("g", hosts.now, generation=generation)
    hosts.pump("a")
    hosts.run(1.0)
    hosts.restart("a")

    assert (list(hosts.machines["a"]), hosts._storages["a"].groups) == ([], [])
    assert "dropped" in hosts.ask("a", "create", ["a"]).reason


def test_a_drop_by_a_replica_that_has_missed_the_election_leaves_the_formed_groups_tombstone():
    hosts = Hosts("", detector=False)
    hosts.partition(["c"])
    hosts.request("c", "create", "g", ABC, timeout=1.0)
    hosts.do("a", "create", ABC)
    hosts.run(3.0)
    hosts.give("c", "drop", ("g",), generation=1)
    hosts.run(0.5)
    hosts.heal()
    hosts.cut("a", "c")
    hosts.cut("b", "c")

    assert hosts.settles_on("")
    assert "dropped" in hosts.ask("a", "create", ["a"]).reason


@pytest.mark.parametrize(("server", "disk"), [("a", "b's old disk"), ("a#g1r1", "b's new disk")])
def test_a_failed_replica_is_kept_if_its_removal_is_doubtful(server, disk):
    """An unnumbered ID may have been added again, and an empty host proves nothing."""

    def fail(*_):
        raise OSError

    source, storage = server.replace("a", "b"), new_storage()
    record = Record(server * (server != "a"), "id", disks={source: "b's old disk"})
    storage.write([PersistGroups(1, (), (), (("g", record.encode()),))])
    host = Lone(storage=storage, make=fail)
    members = Configuration(voters=[source], cluster_id="id", removed=["a"])
    notice = Members("g", server, source, "id", View(rank(server)[0], 9, members, 9, 2))

    host.groups.receive(with_disk_id(encode_notices([notice], 999)[0], disk), 0.0)

    assert notice.view.excludes(server, "id")
    assert list(host.groups.failed) == ["g"]
