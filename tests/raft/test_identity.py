"""Cluster IDs keep clusters apart, and the IDs of removed servers are not used again."""

import copy
from random import Random

import msgpack
import pytest

from raft import (
    AddLearner,
    AddVoter,
    ChangeRefusal,
    ChangeRefused,
    Config,
    Configuration,
    ElectionFailed,
    Entries,
    HardState,
    MessageRejected,
    Persist,
    Refusal,
    RemoveMember,
    SetClusterId,
    Snapshot,
    Stored,
)
from raft.codec import DecodeError, decode, encode
from raft.messages import AppendEntries, Heartbeat, InstallSnapshot, RequestVote
from raft.testing import SimulatedDisk
from raft.wal import WalStorage
from tests.raft.vocabulary import Servers, founding, led, of, voters
from tests.support.raft.messages import MESSAGES

NAMED = Configuration(voters=["a", "b"], cluster_id="blue", removed=["y", "x"])


def bootstrapped(*configurations, config=None, now=100.0):
    servers = Servers(config=config)
    servers.now = now
    for configuration in configurations:
        for name in configuration.voters:
            servers.start(name, Stored()).bootstrap(configuration, servers.now)
        servers.pump()
        servers[configuration.voters[0]].campaign(servers.now)
        servers.deliver()
    return servers


@pytest.mark.parametrize("compacts", [False, True])
def test_a_server_of_another_cluster_rejects_the_leader_also_after_a_restart(compacts):
    servers = bootstrapped(voters("a"), voters("b"), config=Config(trailing_entries=0))
    for name in "ab":
        servers[name].propose(name.encode(), servers.now)
        servers.pump()
        if compacts:
            servers[name].compact(3, name.encode(), servers.now)
            servers.pump()
        servers.restart(name)
    servers["a"].campaign(servers.now)
    servers.pump()

    servers["a"].change([AddLearner("b")], servers.now)
    servers.advance(0.5)

    assert servers["b"].last_index == 3
    assert {e.reason for e in of(MessageRejected, servers.events["b"])} == {"another cluster"}


def test_initial_voters_agree_on_the_id_and_a_single_server_generates_a_new_one():
    servers = bootstrapped(voters("a", "b", "c"))

    assert len({machine.cluster_id for machine in servers.machines.values()} - {""}) == 1
    assert servers["a"].cluster_id != bootstrapped(voters("a", "b"))["a"].cluster_id
    assert len({bootstrapped(voters("a"), now=now)["a"].cluster_id for now in (1.0, 2.0)}) == 2


def test_a_new_server_adopts_the_cluster_id_of_the_first_leader():
    server = Servers().start("c", Stored())

    server.receive(Heartbeat("c", "a", 2, cluster_id="blue"), 100.0)
    server.receive(Heartbeat("c", "b", 9, cluster_id="green"), 100.0)

    assert (server.cluster_id, server.leader, server.term) == ("blue", "a", 2)


def test_a_cluster_without_an_id_gets_one_once():
    servers = led()
    assert servers["b"].cluster_id == ""

    servers["a"].change([SetClusterId("blue")], servers.now)
    servers.deliver()

    servers.restart("b")
    servers.advance(0.2)
    assert servers["b"].cluster_id == "blue"
    with pytest.raises(ChangeRefused) as refused:
        servers["a"].change([SetClusterId("green")], servers.now)
    assert refused.value.refusal is ChangeRefusal.CLUSTER_ID_FIXED


def test_every_message_carries_the_cluster_id():
    servers = bootstrapped(voters("a", "b", "c"), config=Config(trailing_entries=0))
    leader, messages = servers["a"], []

    def record(message):
        messages.append(message)
        return True

    servers["b"].read(servers.now)
    servers.isolate("c")
    leader.propose(b"x", servers.now)
    servers.deliver(record)
    leader.compact(leader.applied_index, b"state", servers.now)
    servers.heal()
    for _ in range(3):
        servers.advance(leader.config.heartbeat_interval, deliver=False)
        servers.deliver(record)

    kinds = {type(message).__name__ for message in messages}
    assert kinds >= {"AppendEntries", "Heartbeat", "InstallSnapshot", "ReadIndex"}
    assert leader.cluster_id
    assert {message.cluster_id for message in messages} == {leader.cluster_id}


def test_a_peer_that_sends_no_id_is_accepted():
    servers = bootstrapped(NAMED)

    servers["b"].receive(Heartbeat("b", "a", 7), servers.now)

    assert (servers["b"].term, servers["b"].cluster_id) == (7, "blue")


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_the_id_follows_the_elements_that_earlier_releases_read(message):
    plain = msgpack.unpackb(encode(message))
    stamped = copy.copy(message)
    stamped.cluster_id = "blue"

    assert msgpack.unpackb(encode(stamped)) == [*plain, "blue"]
    assert decode(msgpack.packb([*plain, "blue", "of a later release"])) == message
    assert decode(encode(stamped)).cluster_id == copy.copy(stamped).cluster_id == "blue"


CARRIERS = [
    (AppendEntries("b", "a", 1, 0, 0, Entries.of([founding(NAMED)])), lambda m: m.entries[0]),
    (InstallSnapshot("b", "a", 1, 5, 1, NAMED, 1, 0, 0, 0, b""), lambda m: m),
]


@pytest.mark.parametrize(("message", "holder"), CARRIERS, ids=["entries", "snapshot"])
def test_a_configuration_travels_whole_and_in_version_1(message, holder):
    elements = msgpack.unpackb(encode(message))

    whole = holder(decode(encode(message))).configuration
    portable = holder(decode(msgpack.packb(elements[:-4]))).configuration

    assert (whole.cluster_id, whole.removed) == ("blue", ("y", "x"))
    assert msgpack.unpackb(portable.encode()) == [1, ["a", "b"], [], [], [], [], False]
    elements[-1] = elements[-1].replace(b"\xa1b", b"\xa1c")
    with pytest.raises(DecodeError, match="extended configurations do not match"):
        decode(msgpack.packb(elements))


def test_the_log_on_disk_keeps_the_id_in_entries_and_snapshots():
    disk = SimulatedDisk(Random(1))
    log = Entries.of([founding(NAMED)])
    WalStorage(disk, log_id=bytes(16)).write(
        [Persist(1, HardState(1), log, Snapshot(1, 1, NAMED, 1, b"state"))]
    )
    WalStorage(disk, log_id=bytes(16))

    stored = WalStorage(disk, log_id=bytes(16)).stored

    assert stored.snapshot.configuration.encode() == NAMED.encode()
    assert stored.entries[0].configuration.encode() == NAMED.encode()


def without_c(changes=(), **options):
    """Return a cluster that removed c while c was cut off."""
    servers = led(config=Config(**options))
    servers.isolate("c")
    servers["a"].change([RemoveMember("c"), *changes], servers.now)
    servers.deliver()
    return servers


@pytest.mark.parametrize("changes", [[], [AddLearner("d")]], ids=["simple", "joint"])
def test_a_removed_id_is_refused_by_later_leaders_after_compaction(changes):
    servers = without_c(changes, trailing_entries=0)
    servers["b"].compact(servers["b"].applied_index, b"", servers.now)
    servers.pump()
    servers.restart("b")
    servers.elect("b")

    with pytest.raises(ChangeRefused, match="reuse_ids"):
        servers["b"].change([AddVoter("c")], servers.now)
    assert servers["b"].configuration.removed == ("c",)


def test_reuse_ids_admits_a_removed_server_again():
    servers = without_c()
    for machine in servers.machines.values():
        machine.reload(Config(reuse_ids=True), servers.now)
    servers.heal()

    servers["a"].change([AddVoter("c")], servers.now)
    servers.advance(0.5)

    assert servers["c"].applied_index == servers["a"].last_index
    assert servers["c"].configuration.removed == ()


def test_a_removed_server_cannot_raise_the_term():
    servers = without_c(check_quorum=False, pre_vote=False)
    servers.heal()

    servers.advance(5.0)
    servers["b"].receive(RequestVote("b", "c", 50, 99, 49, transfer=True), servers.now)
    servers["b"].receive(Heartbeat("b", "c", 50), servers.now)
    servers.deliver()

    assert (servers.leaders(), servers["b"].term) == (["a"], 2)
    assert ("a", Refusal.NOT_A_MEMBER) in servers.event("c", ElectionFailed).refusals
    assert servers.event("b", MessageRejected).reason == "removed server"


def test_a_forced_configuration_keeps_the_id_and_shuts_the_lost_servers_out():
    addresses = {"a": "host-a", "b": "host-b"}
    servers = bootstrapped(Configuration(voters=["a", "b", "c"], addresses=addresses))
    cluster_id = servers["a"].cluster_id
    with pytest.raises(ValueError, match="cannot change"):
        servers["b"].unsafe_force_configuration(NAMED, servers.now)

    servers["b"].unsafe_force_configuration(voters("b"), servers.now)
    servers.pump()

    forced = servers["b"].configuration
    assert (forced.cluster_id, forced.removed) == (cluster_id, ("a", "c"))
    assert forced.addresses == {"b": "host-b"}


def test_only_the_latest_removed_ids_are_remembered():
    full = Configuration(voters=["a", "b"], removed=map(str, range(1024)))

    assert voters("a").retiring(full).removed == (*map(str, range(1, 1024)), "b")
