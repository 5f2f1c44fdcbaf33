"""`Settings.sessions_max`, also beside servers of the last release."""

from random import Random

import msgpack
import pytest

import raft.statemachine
import raft.wal
from raft.sessions import Command, Register, encode_request
from raft.statemachine import SessionsEvicted, Settings
from raft.testing import SimulatedDisk
from raft.testing.group_cluster import GroupCluster
from tests.raft.statemachine.timed import Hosts
from tests.support.released_packages import released

pytestmark = pytest.mark.slow

DEFAULT, RAISED = 4096, 8192
#: How a server runs: the last release, or this one without the setting or with it.
OLD, PLAIN, LARGE = None, DEFAULT, 5000


class Counter:
    value = 0

    def apply(self, index, command):
        self.value += 1
        return self.snapshot()

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


class Unsnapshotted(Counter):
    """Its servers only ever see the log; see `Cluster.boot`."""


class Durable(Counter):
    def __init__(self, database):
        self.database = database
        self.value = database.get("value", 0)

    def load_checkpoint(self):
        return self.database.get("checkpoint")

    def save_checkpoint(self, checkpoint):
        self.database |= {"value": self.value, "checkpoint": checkpoint}

    def append_checkpoint(self, increment):
        self.save_checkpoint(self.database["checkpoint"] + increment)


class Cluster(Hosts):
    """Servers of either release, which restart from their logs."""

    def __init__(self, *kinds, application=Counter, settings=(), **options):
        self.kinds, self.code, self.settings = dict(zip("abc", kinds)), application, dict(settings)  # noqa: B905
        self.databases, self.events, self.own = {}, [], options
        super().__init__(lambda: None, list(self.kinds))
        self.run(0.5)

    def start(self, name, _):
        self.boot(name, self.kinds[name])

    def boot(self, name, kind):
        api = released("raft", "statemachine", "wal") if kind is OLD else raft
        disk = self.disks.setdefault(name, SimulatedDisk(self.rng))
        disk.crash()
        database = [self.databases.setdefault(name, {})] if self.code is Durable else []
        limit = {} if kind is OLD else {"sessions_max": kind}
        self.offsets[name] = 0.0
        self.servers[name] = server = api.statemachine.InlineStateMachine(
            self.code(*database),
            name,
            rng=Random(self.rng.random()),
            now=self.now,
            storage=api.wal.WalStorage(disk, log_id=bytes(16)),
            settings=api.statemachine.Settings(**self.settings, **limit),
            initial=list(self.kinds) if name in self.kinds else [],
            **self.own,
        )
        if self.code is Unsnapshotted:
            server._snapshots.start = lambda *_: None
        self.pump(name)

    def pump(self, name):
        def send(to, data):
            if not self.isolated & {name, to}:
                self.network.append((to, data))

        self.outcomes += self.servers[name].pump(self.now, send, handle=self.events.append)

    def deploy(self, kind, names="abc"):
        for name in names:
            self.boot(name, kind)
            self.run(4.0)

    @property
    def leader(self):
        return next(name for name, each in self.servers.items() if each.raft.leader == name)

    def lead(self, name):
        if self.leader != name:
            self.call(self.leader, "transfer", name)
            self.run(1.0)
        assert self.leader == name

    def execute(self, requests):
        leader, first = self.leader, len(self.outcomes)
        for request in requests:
            self.servers[leader].execute(encode_request(request), self.now)
        self.pump(leader)
        self.run(0.3)
        assert len(self.outcomes) - first == len(requests)
        return [each.result for each in self.outcomes[first:]]

    def register(self, count):
        return [each.session for each in self.execute([Register()] * count)]

    def limit(self, name):
        return msgpack.unpackb(self.servers[name].applier.sessions.export())[1]

    def check(self, limit, names=None):
        """Overfill a table of the default size, and compare the replicas."""
        self.register(DEFAULT + 10)
        servers = [self.servers[name] for name in names or self.servers]
        assert {self.limit(name) for name in names or self.servers} == {limit}
        assert len({each.applier.sessions.export() for each in servers}) == 1
        assert (len(servers[0].applier.sessions) > DEFAULT) == (limit > DEFAULT)
        assert not any(each.problem for each in servers)

    def payloads(self, name):
        raft = self.servers[name].raft
        return raft.entries(raft.first_index, raft.last_index).payloads


applications = pytest.mark.parametrize("application", [Counter, Durable])


@pytest.mark.parametrize("value", [0, 4095, (1 << 28) + 1])
def test_a_limit_that_cannot_take_effect_is_refused(value):
    with pytest.raises(ValueError, match="sessions_max must be"):
        Settings(sessions_max=value)


@pytest.mark.parametrize("forwarding", [True, False])
def test_the_limit_rises_to_the_lowest_setting_and_never_falls(forwarding):
    cluster = Cluster(20_000, LARGE, 10_000, settings={"forwarding": forwarding})
    cluster.check(RAISED)

    cluster.deploy(20_000, "b")
    assert cluster.limit("a") == cluster.servers["a"].control.sessions_max == 3 * DEFAULT

    cluster.deploy(PLAIN)
    cluster.check(3 * DEFAULT)
    assert cluster.servers["a"].applier.sessions.sessions_max == 3 * DEFAULT


@pytest.mark.parametrize("last", [OLD, PLAIN])
@pytest.mark.parametrize("leader", "ac")
def test_one_member_without_the_setting_keeps_the_limit(last, leader):
    cluster = Cluster(LARGE, LARGE, last)
    cluster.lead(leader)
    cluster.check(DEFAULT)


@applications
def test_a_rolling_upgrade_raises_the_limit_with_its_last_server(application):
    cluster = Cluster(OLD, OLD, OLD, application=application)
    cluster.deploy(LARGE, "ab")
    cluster.check(DEFAULT)

    cluster.deploy(LARGE, "c")
    cluster.check(RAISED)


def test_a_server_that_is_rolled_back_withdraws_its_setting():
    cluster = Cluster(LARGE, LARGE, OLD)
    cluster.deploy(OLD, "b")
    cluster.deploy(LARGE, "c")
    cluster.check(DEFAULT)


@applications
def test_all_servers_can_be_rolled_back_under_a_hold(application):
    cluster = Cluster(OLD, OLD, OLD, application=application)
    cluster.request("a", "hold_versions", True)
    cluster.deploy(LARGE)
    cluster.check(DEFAULT)
    cluster.deploy(OLD)
    cluster.check(DEFAULT)

    cluster.deploy(LARGE)
    cluster.request(cluster.leader, "hold_versions", False)
    cluster.run(0.5)
    cluster.check(RAISED)


def test_a_checkpoint_keeps_the_limit_without_the_log():
    cluster = Cluster(LARGE, LARGE, PLAIN, application=Durable)
    cluster.deploy(LARGE, "c")
    cluster.register(3)

    applier = raft.statemachine.Applier(Durable(cluster.databases["a"]))
    assert applier.sessions.sessions_max == RAISED


def test_a_replay_without_a_snapshot_or_the_setting_reaches_the_same_limit():
    cluster = Cluster(LARGE, LARGE, LARGE, application=Unsnapshotted)
    cluster.register(DEFAULT + 10)
    cluster.deploy(PLAIN, "c")

    assert cluster.servers["c"].raft.snapshot is None
    cluster.check(RAISED)


@pytest.mark.parametrize(("kind", "limit"), [(OLD, DEFAULT), (PLAIN, DEFAULT), (LARGE, RAISED)])
def test_a_restored_backup_starts_at_the_default(kind, limit):
    cluster = Cluster(LARGE)
    cluster.submit("a", b"x")

    restored = Cluster(kind, initial_state=cluster.servers["a"].applier.backup())
    assert restored.submit("a", b"x") == 2
    restored.check(limit)


@pytest.mark.parametrize("kind", [OLD, PLAIN])
def test_a_backup_keeps_the_commands_after_an_unapplied_activation(kind):
    cluster = Cluster(PLAIN, PLAIN, LARGE)
    cluster.servers["c"]._run_inline = lambda _: None  # It stores entries, and applies no more.
    cluster.deploy(LARGE, "ab")
    if cluster.leader == "c":
        cluster.lead("a")
    sessions = cluster.register(DEFAULT + 100)
    cluster.execute([Command(session, 1, 1, b"x") for session in sessions])
    assert cluster.limit("c") == DEFAULT

    restored = Cluster(kind, initial_state=cluster.servers["c"].applier.backup())
    assert restored.submit("a", b"x") == len(sessions) + 1
    assert restored.limit("a") == DEFAULT


def test_each_group_raises_its_limit_and_keeps_it_through_a_move_and_a_restart():
    cluster = GroupCluster(seed=1, hosts="abcd", settings=Settings(sessions_max=LARGE))
    groups = [f"g{number}" for number in range(5)]
    for group in groups:
        assert cluster.wait(cluster.request("a", "create", group, ["a", "b", "c"])).succeeded
        assert cluster.wait(cluster.request("a", "move", group, "c", "d")).succeeded
    cluster.restart("b")
    cluster.run(30.0)

    replicas = [cluster.machines[host].replicas[group] for host in "abd" for group in groups]
    assert {each.machine.applier.sessions.sessions_max for each in replicas} == {RAISED}
    assert all(each.raft.is_quiescent for each in replicas)


def warnings(cluster):
    return [each for each in cluster.events if isinstance(each, SessionsEvicted)]


def call(cluster, sessions):
    cluster.execute([Command(session, 1, 1, b"x") for session in sessions])


@pytest.mark.parametrize(("kind", "limit"), [(PLAIN, DEFAULT), (LARGE, RAISED)])
def test_too_many_clients_cause_one_event_a_minute(kind, limit):
    cluster = Cluster(kind)
    evicted = cluster.register(limit + 100)[:100]
    for count in 1, 1, 2:
        call(cluster, evicted)
        assert warnings(cluster) == [SessionsEvicted(limit)] * count
        cluster.run(35.0)
        cluster.register(100)


def test_short_lived_clients_cause_no_event():
    cluster = Cluster(PLAIN)
    for _ in range(5):
        call(cluster, cluster.register(1000))

    assert not warnings(cluster)


def test_sessions_that_were_lost_in_a_restore_cause_no_event():
    cluster = Cluster(PLAIN)
    call(cluster, range(10_000, 11_000))
    cluster.register(1000)

    assert not warnings(cluster)
