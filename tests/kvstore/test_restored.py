"""The sessions, watches and tokens of a `Replica` whose cluster was restored or has been idle."""

from functools import partial

import pytest
from attrs import evolve

import kvstore as kv
from tests.raft.statemachine.timed import Hosts
from tests.support.released_packages import released

pytestmark = pytest.mark.slow

OLD = "0.6.0"


def old_replica():
    return released("kvstore", "replica", release=OLD).replica.Replica()


def old_server(disks, application, name, *, storage, config, settings, **options):
    api = released("raft", "statemachine.inline", "wal.storage", release=OLD)
    storage = api.wal.storage.WalStorage(disks[name][0], log_id=bytes(16))
    return api.statemachine.inline.InlineStateMachine(application, name, storage=storage, **options)


class Cluster(Hosts):
    """The servers in `old` run release `OLD`."""

    def __init__(self, names="a", *, old="", **options):
        self.old = old
        super().__init__(lambda: None, names, **options)

    def start(self, name, _application=None, **options):
        if name not in self.old:
            return super().start(name, kv.Replica(), **options)
        return super().start(name, old_replica(), kind=partial(old_server, self.disks), **options)

    def do(self, command, method="submit", actor=None, at="a"):
        data = kv.encode_command(command, actor=actor)
        return kv.decode_result(self.request(at, method, data).result)

    def holder(self, key="job"):
        return self.do(kv.Get(key), "query").entry.lock_session

    def backup(self):
        return self.servers["a"].applier.backup()


def with_lock(names="a", **options):
    cluster = Cluster(names, **options)
    cluster.do(kv.SessionOpen("alice", ttl=kv.seconds(10), lock_delay=0))
    cluster.do(kv.Lock("job", "alice"))
    return cluster


def digests(cluster):
    return {cluster.application(name).state_digest() for name in cluster.servers}


@pytest.mark.parametrize("old", ["", "a"], ids=["backup of this release", "backup of 0.6"])
def test_a_session_cannot_be_renewed_and_its_lock_lasts_one_ttl(old):
    source = with_lock(old=old)
    source.do(kv.SessionOpen("forever"))
    source.run(8)
    cluster = Cluster("abc", initial_state=source.backup())

    assert cluster.do(kv.SessionRenew(("alice", "forever"))).missing == ("alice",)
    cluster.run(9)
    assert cluster.holder() == "restored:alice"
    cluster.run(1.5)
    assert not cluster.holder()
    assert len(digests(cluster)) == 1


def test_the_ttl_restarts_at_the_time_of_the_backup_and_not_of_the_last_command():
    source = Cluster()
    source.do(kv.SessionOpen("alice", ttl=kv.seconds(60)))
    source.do(kv.Lock("job", "alice"))
    source.run(55)
    cluster = Cluster(initial_state=source.backup())
    cluster.run(59)

    assert cluster.holder()


@pytest.mark.parametrize("old", ["", "abc"])
def test_a_session_that_the_trailing_commands_open_cannot_be_renewed(old):
    source = with_lock("abc", old=old)
    source.isolated.add("a")
    for command in (kv.SessionOpen("bob", ttl=kv.seconds(10)), kv.Lock("other", "bob")):
        source.call("a", "submit", kv.encode_command(command))
    assert not source.application("a").store.session("bob")
    cluster = Cluster(initial_state=source.backup())

    assert cluster.do(kv.SessionRenew(("bob",))).missing == ("bob",)
    assert cluster.holder("other") == "restored:bob"


def test_a_restart_revokes_no_session_of_the_new_cluster():
    cluster = Cluster(initial_state=with_lock().backup())
    cluster.do(kv.SessionOpen("bob", ttl=kv.seconds(10)))
    before = digests(cluster)
    cluster.start("a")
    cluster.elect("a")

    assert digests(cluster) == before
    assert cluster.do(kv.SessionRenew(("alice", "bob"))).missing == ("alice",)


def test_a_snapshot_as_initial_state_keeps_its_sessions():
    cluster = Cluster(initial_state=with_lock().application("a").snapshot())

    assert not cluster.do(kv.SessionRenew(("alice",))).missing


def test_a_log_that_0_6_restored_replays_as_before():
    cluster = Cluster(old="a", initial_state=with_lock(old="a").backup())
    assert not cluster.do(kv.SessionRenew(("alice",))).missing
    before, cluster.old = digests(cluster), ""
    cluster.start("a")
    cluster.elect("a")

    assert digests(cluster) == before
    assert not cluster.do(kv.SessionRenew(("alice",))).missing


def test_a_watch_continues_from_a_read_but_not_from_the_old_cluster():
    source = with_lock()
    backup = source.backup()
    later = source.do(kv.Put("job", b"lost")).entry.mod_revision
    cluster = Cluster(initial_state=backup)
    watches = cluster.application("a").watches
    revision = cluster.do(kv.Range("job"), "query").revision
    for start in (later + 1, revision + 1):
        watches.watch(kv.WatchSpec(key="job", from_revision=start), 0.0)

    assert cluster.do(kv.Put("job", b"new")).entry.mod_revision > later
    assert [(each.kind, len(each.events)) for each in watches.drain(0.0)] == [
        ("lost", 0),
        ("events", 1),
    ]


def test_a_restore_revokes_sessions_under_access_control_and_with_counted_revisions():
    source = with_lock()
    source.do(kv.SetToken(kv.Token("root", management=True)))
    config = source.application("a").store.config
    assert source.do(kv.Configure(evolve(config, acl=kv.AclMode.DENY, counted_from=1)))
    cluster = Cluster(initial_state=source.backup())

    assert cluster.do(kv.SessionRenew(("alice",)), actor="root").missing == ("alice",)


def test_a_token_that_is_timed_after_a_noop_has_its_whole_lifetime():
    cluster = Cluster("abc")
    store = cluster.application("b").store
    cluster.do(kv.SetToken(kv.Token("root", management=True)))
    cluster.do(kv.Configure(evolve(store.config, acl=kv.AclMode.DENY)))
    cluster.run(60)
    assert cluster.do(kv.Noop(), actor="root", at="b")
    token = kv.Token("new", management=True, expires=store.clock + kv.seconds(30))
    cluster.do(kv.SetToken(token), actor="root", at="b")

    cluster.run(29)
    assert not isinstance(cluster.do(kv.Get("k"), "query", "new"), kv.Refusal)
    cluster.run(1.5)
    assert isinstance(cluster.do(kv.Get("k"), "query", "new"), kv.Refusal)
