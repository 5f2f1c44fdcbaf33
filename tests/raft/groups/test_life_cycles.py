"""Creations, moves and drops that are interrupted, repeated or concurrent."""

from contextlib import suppress
from random import Random

import pytest

from raft import Configuration, Entries, Raft, Stored
from raft.groups import CompactionNeeded, GroupOutput, PersistGroups, ReplicaCreated
from raft.groups.identity import DROPPED, Record, View
from raft.groups.notices import Invite, Members
from raft.groups.removal.announcements import Announcements
from raft.statemachine import RequestCompleted, RequestFailed
from raft.testing import DiskStopped, SimulatedDisk
from raft.wal import GroupStorage, WalStorage
from raft.wal.groups import DISK, all_records
from tests.raft.groups.support import CONFIG, Hosts, Lone, make
from tests.raft.vocabulary import drain, of

ABC = ["a", "b", "c"]


def bare(_group, server, stored, now):
    return Raft(server, CONFIG, rng=Random(1), now=now, stored=stored)


def cut_power_after(hosts, call, writes):
    """Restart all hosts after they have made `writes` writes; return whether `call` was pending."""
    left, write = writes, hosts._write

    def counted(*arguments):
        nonlocal left
        left -= 1
        if left >= 0:
            write(*arguments)

    hosts._write = counted
    hosts.run_until(lambda: left < 0 or call.outcome is not None, 30.0, every=0.02)
    del hosts._write
    for host in list(hosts.machines):
        hosts.restart(host)
    return call.outcome is None


@pytest.mark.slow
@pytest.mark.parametrize("source", "ab")
def test_a_move_can_be_repeated_on_its_source_after_a_power_cut(source):
    for writes in range(0, 100, 5):
        hosts = Hosts()
        hosts.lead("a")
        was_pending = cut_power_after(
            hosts, hosts.request(source, "move", "g", source, "d"), writes
        )
        hosts.run(5.0)

        hosts.do(source, "move", source, "d")

        assert hosts.settles_on(sorted({*"abcd"} - {source}))
        assert hosts.do("d", "query", b"") == [b"first"]
        if not was_pending:
            break
    assert 10 < writes < 95


def test_a_host_whose_replica_was_removed_cannot_move_others():
    hosts = Hosts()
    hosts.do("a", "move", "a", "d")

    assert hosts.ask("a", "move", "b", "e").reason == "this host's replica was removed"
    assert hosts.ask("a", "move", "a", "e").reason == "this host's replica was removed"
    assert hosts.settles_on("bcd")


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
def test_a_restore_can_be_repeated_after_a_power_cut(streaming):
    backup = {"generation": 2, "state": b"backup"}
    for writes in range(0, 100, 3):
        hosts = Hosts(streaming=streaming)
        was_pending = cut_power_after(
            hosts, hosts.request("a", "create", "g", ABC, **backup), writes
        )

        hosts.do("a", "create", ABC, **backup)

        assert hosts.settles_on("abc")
        assert hosts.do("c", "query", b"") == [b"backup"]
        if not was_pending:
            break
    assert 4 < writes < 99


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
def test_a_power_cut_leaves_a_host_with_the_old_generation_or_the_new_state(streaming):
    def start(log, files):
        def made(group, server, stored, now):
            snapshots = storage.snapshots(group) if streaming else None
            return make(group, server, stored, now, snapshots=snapshots)

        storage = GroupStorage(WalStorage(log, log_id=bytes(16)), files if streaming else None)
        return Lone(storage=storage, make=made)

    def contents(host):
        host.pump(10.0)
        host.groups["g"].query(b"", 10.0)
        [answer] = of(RequestCompleted, [each.output for each in of(GroupOutput, host.pump(10.0))])
        return answer.result

    survivors = set()
    for seed in range(100):
        log, files = SimulatedDisk(Random(seed)), SimulatedDisk(Random(seed))
        host = start(log, files)
        host.groups.create("g", ["a"], 0.0, state=b"old")
        host.pump()
        log.stop_at = log.operations + seed % 16
        with suppress(DiskStopped):
            host.groups.create("g", ["a"], 0.0, generation=2, state=b"new" * 2000)
            host.pump(3.0)
            host.pump(6.0)
            assert len(files.names()) == streaming, seed
        log.crash()
        files.crash()

        host = start(log, files)

        assert "g" in host.groups, seed
        survivors.add((host.groups["g"].raft.id, *contents(host)))
        assert len(files.names()) == streaming, seed
    assert survivors == {("a#g1r1", b"old"), ("a#g2r1", b"new" * 2000)}


def test_each_prefix_of_a_restore_holds_a_replica_and_the_last_holds_the_tombstone():
    class Log:
        def __init__(self, records=()):
            self.records = list(records)

        def load(self):
            entries = Entries(1, ((1, 1),), tuple(self.records)) if self.records else Entries.of([])
            return Stored(entries=entries)

        def write(self, persists):
            self.records += [record for _, record in persists[0].entries.commands()]

    log = Log()
    host = Lone(storage=GroupStorage(log))
    host.groups.create("g", ["a"], 0.0, state=b"old")
    host.pump()
    before = len(log.records)

    host.groups.create("g", ["a"], 0.0, generation=2, state=b"new")
    for now in range(4):
        host.pump(now)

    for count in range(before, len(log.records) + 1):
        storage = GroupStorage(Log(log.records[:count]))
        restarted = Lone(storage=storage)
        restarted.pump()
        assert restarted.groups["g"].applier.application.commands in ([b"old"], [b"new"]), count
        restarted.pump(5.0)
        assert all_records(storage).keys() == {DISK, "g"}, count
    record = Record.decode(storage.records["g"])
    assert (record.replica, record.tombstones[0].replica) == ("a#g2r1", "a#g1r1")


@pytest.mark.slow
@pytest.mark.parametrize("creator", "ad")
def test_the_old_generation_survives_a_restore_that_is_never_stored(creator):
    hosts = Hosts(idle_timeout=None)
    hosts.do("a", "add_replica", "d")
    hosts.crash("c")
    if creator == "d":
        hosts.do("a", "remove_replica", "d")
        hosts.run(5.0)
    sync, hosts.sync = hosts.sync, (1000.0, 1000.0)
    hosts.request(creator, "create", "g", [creator], generation=2, state=b"backup")
    hosts.sync = sync
    for frame in [frame for frame in hosts.frames if frame[1] == creator]:
        hosts.replay(frame)
    hosts.run(5.0)

    hosts._unwritten[creator].clear()
    hosts.restart(creator)
    hosts.restart("c")
    hosts.run(10.0)

    assert hosts.lives("b") == ["+b#g1r1"]
    assert hosts.do("a", "query", b"") == [b"first"]


def test_a_restore_that_make_rejects_keeps_the_old_generation():
    def old_only(group, server, stored, now):
        if server != "a#g1r1":
            raise OSError("the application's disk is full")
        return make(group, server, stored, now)

    host = Lone(make=old_only)
    host.groups.create("g", ["a"], 0.0, state=b"old")
    host.pump()
    host.pump()  # the first election

    with pytest.raises(OSError, match="is full"):
        host.groups.create("g", ["a"], 0.0, generation=2, state=b"new")

    assert host.pump() == []
    assert (host.groups["g"].raft.id, host.storage.groups) == ("a#g1r1", ["g"])


def test_a_restore_that_is_dropped_at_once_gives_way_to_the_old_generation():
    hosts = Hosts("a", streaming=True)
    hosts.request("a", "create", "g", ["a"], generation=2, state=b"new")
    hosts.give("a", "drop", ("g",), generation=2)

    assert hosts.settles_on("a")
    assert hosts.lives("a") == ["+a#g1r1", "-a#g2r1", "+a#g1r1"]
    assert hosts.do("a", "query", b"") == [b"first"]


@pytest.mark.slow
def test_a_backup_is_restored_twice_while_a_host_is_down():
    hosts = Hosts("")
    hosts.do("a", "create", ABC, state=b"backup")
    hosts.do("c", "submit", b"old")
    hosts.crash("c")
    hosts.do("a", "create", ABC, state=b"backup", generation=2)
    hosts.do("a", "submit", b"new")
    hosts.crash("a")
    hosts.restart("b")
    hosts.restart("c")

    hosts.run(10.0)
    assert hosts.do("c", "query", b"") == [b"backup", b"new"]


def test_a_creation_fails_when_a_later_generation_replaces_it():
    host = Lone()
    host.groups.create("g", ["a", "b"], 0.0)
    host.pump()
    cluster_id = host.groups["g"].raft.cluster_id

    outputs = host.notify(Invite("g", "a#g2r1", "b#g2r1", "later", (cluster_id,)))

    [failure] = of(RequestFailed, [each.output for each in of(GroupOutput, outputs)])
    assert "later generation" in failure.reason
    assert failure.code == "group_dropped"


@pytest.mark.slow
def test_a_waiting_move_does_not_shorten_the_move_in_progress():
    hosts = Hosts()
    hosts.lead("a")
    hosts.crash("b")
    hosts.request("c", "move", "g", "b", "d")
    last = hosts.raft("a").last_index
    assert hosts.run_until(lambda: hosts.raft("a").last_index > last, 1.0, every=0.0005)
    hosts.request("a", "move", "g", "c", "e", timeout=0.001)
    hosts.restart("c")  # The caller no longer repeats its deadline.
    hosts.restart("b")

    assert hosts.settles_on("acd")


@pytest.mark.slow
def test_failed_moves_to_a_dead_host_leave_one_notice():
    hosts = Hosts(detector=False)
    hosts.crash("d")
    for _ in range(3):
        assert "rolled back" in hosts.ask("a", "move", "c", "d", timeout=1.0).reason

    assert len(hosts.machines["a"]._replicas.removals.announcements._hosts["d"].notices) == 1


def test_the_newest_notice_is_repeated_until_its_own_acknowledgement():
    sent = []
    announcements = Announcements(sent.append, ())
    dropped, older = (
        Members("g", to, "a#g1r1", "id", View(1, index, Configuration()))
        for to, index in (("d#g1r5", DROPPED), ("d#g1r9", 10))
    )
    announcements.add(dropped, 0.0)
    announcements.add(older, 0.0)
    announcements.acknowledged("g", "id", older.to)
    sent.clear()

    announcements.handle_timeout(1.0)

    assert sent == [dropped]


def test_a_group_that_skipped_a_snapshot_is_asked_again_when_its_log_grows():
    host = Lone(make=bare, log_bytes_max=100_000)
    host.groups.create("g", ["a"], 0.0)
    for now in range(5):
        host.pump(now)

    for _ in range(2):
        host.groups["g"].propose(bytes(200_000), 5.0)
        assert host.pump(5.0).count(GroupOutput("g", CompactionNeeded())) == 1


def test_an_invitation_of_another_cluster_removes_nothing():
    host = Lone()
    host.groups.create("g", ["a"], 0.0)
    host.pump()
    host.pump()  # the first election

    for server in ("a#g1r9", "a#g2r1"):
        host.notify(Invite("g", server, "b#g1r1", "other", ("its predecessor",)))

    assert host.groups["g"].raft.id == "a#g1r1"


def test_a_view_that_removes_nothing_leaves_no_tombstone():
    host = Lone()
    view = View(1, 1, Configuration(voters=["a#g1r1"], cluster_id="id"))

    assert host.notify(Members("g", "a#g1r1", "b#g1r1", "id", view)) == []
    assert host.storage.records == {}


def test_an_acknowledgement_leaves_the_notices_of_other_groups():
    announcements = Announcements(lambda _: None, ())
    for group in "gh":
        view = View(1, DROPPED, Configuration())
        announcements.add(Members(group, "d#g1r1", "a#g1r1", "id", view), 0.0)

    announcements.acknowledged("g", "id", "d#g1r1")

    assert announcements.due == 1.0


def test_an_invitation_is_ignored_until_the_deletion_is_durable():
    host = Lone(log_bytes_max=None)
    host.groups.create("g", ["a"], 0.0)
    host.pump()
    host.groups.remove("g", 0.0)
    invite = Invite("g", "a#g2r1", "b#g2r1", "later")

    assert not of(ReplicaCreated, host.notify(invite))
    assert of(ReplicaCreated, host.notify(invite))


def test_a_growing_log_does_not_postpone_its_compaction():
    host = Lone(make=bare, log_bytes_max=100_000)
    host.groups.create("g", ["a"], 0.0)
    for now in range(5):
        host.pump(now)
    writes = []
    for _ in range(2):
        host.groups["g"].propose(bytes(200_000), 5.0)
        writes += of(PersistGroups, drain(host.groups))

    host.groups.persisted(host.storage.write(writes[:1]), 5.0)

    assert GroupOutput("g", CompactionNeeded()) in drain(host.groups)
