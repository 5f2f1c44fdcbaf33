"""Clients, empty servers and later restores, after a restore has replaced a cluster."""

from random import Random

import msgpack
import pytest
from attrs import evolve

import kvstore as kv
from raft import Configuration
from raft.sessions import CommandFailed, RemoteClient, encode_reply
from raft.sessions.lineage import is_among, read_lineage
from raft.statemachine import advance_backup
from raft.statemachine.replicated.backups import read_backup, write_backup
from tests.raft.discovery.hosts import Hosts
from tests.raft.discovery.interrupted import Servers


def cluster(seed, backup=None, initial=("a",)):
    servers = Servers(seed)
    servers.form("a", initial=initial, initial_state=backup)
    return servers


def backup_of(servers):
    return servers["a"].applier.backup()


def without_lineage(backup):
    header, state = read_backup(iter([backup]))
    return b"".join(write_backup(evolve(header, lineage=()), state))


def reply(servers, attempt):
    outcome = servers.outcome("a", servers["a"].execute(attempt.data, servers.now))
    return encode_reply(attempt.data, outcome, "a")


class Client:
    """A client whose only address leads to one cluster after another."""

    def __init__(self):
        self.remote, self.now = RemoteClient(["a"], rng=Random(1), request_timeout=2), 0.0

    def execute(self, servers, transport=bytes):
        self.remote.submit(b"remote", self.now)
        while not hasattr(output := self.remote.poll(), "outcome"):
            if output is not None:
                self.remote.receive(output, transport(reply(servers, output)), self.now)
            self.now += 0.1
            self.remote.handle_timeout(self.now)
        return output.result()


@pytest.mark.parametrize("convert", [bytes, without_lineage])
def test_a_client_refuses_every_predecessor(convert):
    client, first = Client(), cluster(1)
    second = cluster(2, convert(backup_of(first)))
    third = cluster(3, backup_of(second))
    client.execute(third)
    sessions = len(third["a"].applier.sessions)

    for old in first, second:
        with pytest.raises(CommandFailed, match=r"had no effect.*replaced by a restore"):
            client.execute(old)
        assert b"remote" not in old["a"].application.commands
    client.execute(third)
    assert len(third["a"].applier.sessions) == sessions


@pytest.mark.parametrize("convert", [bytes, without_lineage])
def test_a_client_moves_between_restores_even_with_one_cluster_id(convert):
    initial = Configuration(["a"], cluster_id="production")
    client, old = Client(), cluster(1, None, initial)
    one, other = (cluster(seed, convert(backup_of(old)), initial) for seed in (2, 3))
    for each in old, one, other, one, cluster(4):
        client.execute(each)

    with pytest.raises(CommandFailed):
        client.execute(old)


def test_a_late_result_from_the_replaced_cluster_is_no_success():
    client, old = Client(), cluster(1)
    client.execute(old)
    restored = cluster(2, backup_of(old))
    client.remote.submit(b"late", client.now)
    attempt = client.remote.poll()
    client.execute(restored)
    client.remote.receive(attempt, reply(old, attempt), client.now)

    with pytest.raises(CommandFailed, match="a restore has replaced"):
        client.remote.poll().result()


@pytest.mark.slow
def test_a_reply_without_a_lineage_is_accepted():
    restored, client = cluster(2, backup_of(cluster(1))), Client()
    client.execute(restored)

    assert client.execute(cluster(3), lambda data: msgpack.packb(msgpack.unpackb(data)[:5]))


@pytest.mark.parametrize("value", [1, (1,), (("a", -1),), (("a", True),), (("a" * 65, 1),)])
def test_a_malformed_lineage_is_unknown(value):
    assert read_lineage(value) == ()
    assert not is_among(read_lineage(value), [("a", 0)])


def two_clusters():
    """Return an old server "a", a restored one "b", and an empty one "c" that has seen both."""
    servers = Servers()
    servers.form("a", expect=1)
    backup = backup_of(servers)
    servers.crash("a")
    servers.form("b", expect=1, backup=lambda: backup)
    servers.start("a").run(2)
    servers.start("c", expect=0).views["c"] = dict(servers.registry)
    servers.run(3)
    servers.start("c").views["c"] = dict(servers.registry)
    servers.run(3)
    return servers


def test_an_empty_server_joins_once_the_old_cluster_has_stopped():
    servers = two_clusters()
    assert not servers["c"].raft.cluster_id
    assert "['a'] and ['b'] belong to different" in servers.discoveries["c"].problems[0]
    assert "a restore has replaced" in servers.discoveries["b"].problems[0]

    servers.crash("a")
    assert servers.commit("c", b"new")
    assert servers["c"].raft.cluster_id == servers["b"].raft.cluster_id
    assert not servers.discoveries["c"].problems


def test_an_empty_server_waits_while_the_restored_cluster_is_down():
    servers = two_clusters()
    servers.crash("b")
    servers.run(10)
    assert not servers["c"].raft.cluster_id
    assert "restart this server to join anyway" in servers.discoveries["c"].problems[0]

    assert servers.start("c").commit("c", b"new")


@pytest.mark.parametrize("later", "ab")
def test_an_empty_server_tells_which_of_two_restores_came_later(later):
    backup, servers = backup_of(cluster(1)), Servers()
    for name in "ab":
        epoch = 1_800_000_000 + 60 * (name == later)
        servers.form(name, expect=1, backup=lambda: backup, epoch=epoch)
        servers.crash(name)
    servers.start("a").start("b").run(2)
    servers.start("c", expect=0).views["c"] = dict(servers.registry)
    servers.run(3)
    servers.crash(later)
    servers.run(10)

    assert not servers["c"].raft.cluster_id


def test_an_empty_server_counts_a_cluster_that_has_no_leader_yet():
    old, new = Hosts("a", expect=1).settle(), Hosts("xyz")
    new.run_until(lambda: "founding" in new.registry.get("x", ""))
    old.start("c", expect=0)
    old.views["c"]["x"] = new.registry["x"]
    old.run(5)
    assert not old.servers["c"].raft.cluster_id
    assert "['a'] and ['x'] belong to different" in old.discoveries["c"].problems[0]

    del old.views["c"]["x"]
    old.settle()


def test_advanced_backups_repeat_no_session_or_fencing_token():
    def start(backup):
        return Servers().start("a", make=kv.Replica, expect=1, backup=backup and (lambda: backup))

    def call(servers, command):
        request = servers["a"].submit(kv.encode_command(command), servers.now)
        return kv.decode_result(servers.outcome("a", request).result)

    original = start(None)
    call(original, kv.Put("setting", b"good"))
    older = backup_of(original)
    call(original, kv.Put("setting", b"bad"))
    backup, sessions, tokens = backup_of(original), [], []
    for _ in range(3):
        restored = start(backup)
        sessions.append(call(restored, kv.SessionOpen(ttl=kv.seconds(60))).session.id)
        tokens.append(call(restored, kv.Lock("lock", sessions[-1])).fencing.revision)
        backup = advance_backup(older, past=backup)

    assert len(set(sessions)) == 3
    assert tokens[0] + 2**31 < tokens[1] < tokens[2] - 2**31
    assert restored["a"].application.store.get("setting").value == b"good"
    for damaged, past in (older[:-1], older), (older, older[:-1]), (b"a snapshot", older):
        with pytest.raises(ValueError, match="damaged"):
            advance_backup(damaged, past=past)
