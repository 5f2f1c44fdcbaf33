"""How the servers of a `Replica` agree on its feature level."""

from random import Random

import pytest

import kvstore as kv
from raft import Config
from raft.statemachine import Extended, InlineStateMachine, MemoryStorage
from raft.statemachine.health import Health
from tests.raft.statemachine.support import Ledger

pytestmark = pytest.mark.slow


class Earlier(kv.Replica):
    """Stands for a release without levels."""

    feature_level_max = None


def asking():
    return kv.Replica(feature_level=5)


class Servers:
    def __init__(self, *makers, **options):
        self.now, self.network, self.outcomes = 0.0, [], {}
        self.servers, self.disks = {}, {}
        names = [*"abc"[: len(makers)]]
        for name, make in zip(names, makers, strict=True):
            self.start(name, make, initial=names, **options)

    def start(self, name, make, **options):
        storage = self.disks.setdefault(name, MemoryStorage())
        options |= {"rng": Random(f"{name}{self.now}"), "now": self.now, "storage": storage}
        self.servers[name] = InlineStateMachine(make(), name, Config(trailing_entries=1), **options)

    def deploy(self, make, names="abc"):
        for name in names:
            self.start(name, make)
            self.run(4)

    def run(self, seconds):
        for _ in range(round(seconds * 20)):
            self.now += 0.05
            arriving, self.network = self.network, []
            for to, data in arriving:
                self.servers[to].receive(data, self.now)
            for name, server in self.servers.items():
                for end in server.pump(self.now, lambda *sent: self.network.append(sent)):
                    self.outcomes[name, end.request] = end

    def request(self, name, method, *arguments):
        request = getattr(self.servers[name], method)(*arguments, self.now)
        for _ in range(400):
            self.run(0.05)
            if (name, request) in self.outcomes:
                break
        return self.outcomes.pop((name, request))

    def submit(self, command):
        return kv.decode_result(self.request("a", "submit", kv.encode_command(command)).result)

    @property
    def leader(self):
        return self.servers["a"].raft.leader

    def levels(self):
        self.run(1)
        replicas = [server.application for server in self.servers.values()]
        assert len({replica.store.digest() for replica in replicas}) == 1
        return {replica.feature_level for replica in replicas}


def existing():
    cluster = Servers(Earlier, Earlier, Earlier)
    cluster.submit(kv.Put("old"))
    return cluster


class Digested(Ledger):
    state_digest = Ledger.snapshot


@pytest.mark.parametrize("make", [kv.Replica, lambda: Extended(kv.Replica(), Digested())])
def test_a_new_cluster_has_the_highest_level_at_its_first_command(make):
    cluster = Servers(make, make, make)

    assert cluster.submit(kv.Reconfigure(depth_max=2))
    assert cluster.levels() == {5}
    server = cluster.servers["b"]
    assert (server.feature_level, server.unused_feature_level) == (5, 0)
    assert server.control.version("application") == 1


def test_a_new_cluster_can_stay_at_level_4():
    cluster = Servers(*[lambda: kv.Replica(feature_level=4)] * 3)
    cluster.submit(kv.Put("a"))
    cluster.deploy(kv.Replica)

    assert cluster.levels() == {4}


def test_a_new_cluster_gets_its_level_once_its_last_member_supports_it():
    cluster = Servers(kv.Replica, kv.Replica, Earlier)
    cluster.run(0.1)
    cluster.servers["a"].campaign(cluster.now)
    assert cluster.submit(kv.Put("a"))
    assert (cluster.levels(), cluster.servers["a"].unused_feature_level) == ({4}, 0)

    cluster.deploy(kv.Replica)

    assert cluster.levels() == {5}


def test_an_existing_cluster_keeps_its_level_and_its_rollback():
    cluster = existing()
    cluster.deploy(kv.Replica)
    assert cluster.submit(kv.Reconfigure(depth_max=2)).code == "unsupported"
    server = cluster.servers["a"]
    assert (server.feature_level, server.unused_feature_level) == (4, 5)

    cluster.deploy(Earlier)

    assert cluster.submit(kv.Put("new"))
    assert cluster.levels() == {4}


def test_the_level_waits_for_every_member_and_for_the_end_of_a_hold():
    cluster = existing()
    cluster.deploy(asking, "ab")
    assert cluster.levels() == {4}
    cluster.request(cluster.leader, "hold_versions", True)
    cluster.deploy(asking, "c")
    assert cluster.levels() == {4}

    cluster.request(cluster.leader, "hold_versions", False)

    assert cluster.levels() == {5}


def test_each_entry_replays_under_its_original_level():
    cluster = existing()
    cluster.deploy(kv.Replica)
    assert cluster.submit(kv.SetToken(kv.Token("long", expires=10**12)))
    cluster.deploy(asking)
    assert not cluster.submit(kv.SetToken(kv.Token("refused", expires=10**12)))

    cluster.deploy(lambda: kv.Replica(feature_level=4))

    assert cluster.levels() == {5}
    assert [*cluster.servers["c"].application.store.acl.tokens] == ["long"]


def test_an_earlier_release_halts_at_the_activation_and_recovers_when_it_is_upgraded():
    cluster = Servers(kv.Replica, kv.Replica, kv.Replica)
    cluster.submit(kv.Put("a"))
    cluster.deploy(Earlier, "c")
    assert "kvstore" in cluster.servers["c"].problem
    assert [cluster.servers["a"].may_promote(name) for name in "bc"] == [True, False]
    health = Health(cluster.servers[cluster.leader])
    assert any("version 5" in problem.text for problem in health.problems())

    cluster.deploy(kv.Replica, "c")

    assert cluster.levels() == {5}


@pytest.mark.parametrize(("make", "level"), [(Earlier, 4), (kv.Replica, 5)])
@pytest.mark.parametrize("kind", ["backup", "snapshot"])
def test_restored_data_keeps_its_level(make, level, kind):
    old = Servers(make)
    old.submit(kv.Put("old"))
    applier = old.servers["a"].applier
    data = applier.backup() if kind == "backup" else applier.application.snapshot()

    cluster = Servers(kv.Replica, kv.Replica, initial_state=data)

    assert cluster.submit(kv.Get("old")).entry
    assert cluster.levels() == {level}
    assert cluster.servers["b"].feature_level == level


def test_a_backup_has_an_activation_that_its_server_has_yet_to_apply():
    cluster = existing()
    cluster.request(cluster.leader, "hold_versions", True)
    cluster.deploy(asking)
    cluster.servers[cluster.leader].hold_versions(False, cluster.now)
    server = cluster.servers["a"]
    for _ in range(100):
        cluster.run(0.05)
        if b"kvstore" in (backup := server.applier.backup()):
            break
    assert server.feature_level == 4

    assert Servers(kv.Replica, initial_state=backup).submit(kv.Reconfigure(depth_max=2))


def test_a_wrapper_must_be_able_to_raise_the_level():
    class Wrapper(Ledger):
        feature_level_max = 5

    with pytest.raises(TypeError, match="raise_feature_level"):
        Servers(Wrapper)
