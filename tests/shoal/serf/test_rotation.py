"""A key rotation finishes although packets are lost, and locks no member out."""

from random import Random

import pytest

from memberlist import Keyring, MemberFailed, Node, PacketRejected
from memberlist.rosters import Roster
from memberlist.testing import Cluster
from serfevents import Config, Recovered, RotationAdvanced, RotationStopped, Stage, encode_tags
from serfevents.records import Alive
from serfevents.wire.messages import MessageType
from shoal import SerfAgent

KEYS = [bytes([number]) * 32 for number in range(3)]
META = encode_tags({}, 5)


def overflow(agent, share):
    """Drop a share of the responses that reach `agent`, also those to direct queries."""
    receive, rng = agent.events.receive, Random(1)

    def lossy(payload, source, now):
        if payload[0] != MessageType.QUERY_RESPONSE or rng.random() >= share:
            receive(payload, source, now)

    agent.events.receive = lossy


@pytest.mark.parametrize(
    "count",
    [
        5,
        pytest.param(100, marks=pytest.mark.slow),
        pytest.param(2000, marks=pytest.mark.simulation),
    ],
)
def test_a_rotation_finishes_at_the_first_attempt_despite_loss_and_overflow(count):
    def make(birth):
        nonlocal known
        # With other metadata in the records, every member would first gossip its own.
        known = known or Roster(
            Node(it.name, it.address, META, it.versions, 1) for it in birth.known
        )
        options = {"rng": birth.rng, "now": birth.now, "known": known}
        keyring = Keyring(KEYS[:1])
        return SerfAgent(birth.name, birth.address, birth.config, keyring=keyring, **options)

    def on_event(name, event):
        assert not isinstance(event, RotationStopped | MemberFailed | PacketRejected), (name, event)
        if isinstance(event, RotationAdvanced) and event.rotation.stage is Stage.DONE:
            done.append(event.rotation.key)

    done, known = [], None
    # Compression, state exchanges and frequent probes would only cost CPU time.
    config = SerfAgent.CONFIG.changed(compression=False, push_pull_interval=0, probe_interval=10.0)
    cluster = Cluster(
        make,
        seed=1,
        config=config,
        view=lambda agent: agent.membership,
        on_event=on_event,
        trace=False,
        check=False,
    )
    names = cluster.start(count)
    cluster.conditions(loss=0.01)

    for key in KEYS[1:]:
        began = cluster.now
        cluster.call("n1", "rotate_keys", key)
        assert cluster.run_until(lambda key=key: key in done, 200)
        print(
            f"{count} members: {cluster.now - began:.0f} s, {cluster.messages} packets", flush=True
        )
        assert {cluster.machine(name).keys for name in names} == {(key,)}
        overflow(cluster.machine("n1"), 1 / 3)


class Pool(Cluster):
    """Three members with the first key, and the outputs that end their rotations."""

    def __init__(self):
        super().__init__(
            self.make_agent, seed=1, view=lambda agent: agent.membership, on_event=self.note
        )
        self.first_keys, self.options, self.ends = KEYS[:1], {}, []
        self.start(3, warm=False)
        self.run(2)

    def make_agent(self, it):
        options = {"rng": it.rng, "now": it.now, "keyring": Keyring(self.first_keys)} | self.options
        return SerfAgent(it.name, it.address, it.config, **options)

    def note(self, _, event):
        if isinstance(event, RotationStopped) or (
            isinstance(event, RotationAdvanced) and event.rotation.stage is Stage.DONE
        ):
            self.ends.append(event)

    def rotate(self, name):
        self.call(name, "rotate_keys", KEYS[1])
        assert self.run_until(lambda: bool(self.ends), 60)
        return self.ends.pop()

    def depart(self, name):
        self.call(name, "leave")
        assert self.run_until(lambda: self.machine(name).is_over, 30)
        self.crash(name)

    @property
    def keyrings(self):
        return {agent.keys for agent in self.machines.values()}


@pytest.mark.parametrize("joins", [1, 2])
def test_a_rotation_waits_for_the_first_join(joins):
    pool = Pool()
    pool.add("tool")
    for seed in pool.names[:joins]:
        pool.join("tool", seed)

    assert isinstance(pool.rotate("tool"), RotationAdvanced)
    assert pool.keyrings == {(KEYS[1],)}


@pytest.mark.parametrize("delay", [0, 15])
def test_a_rotation_stops_if_the_first_join_fails(delay):
    pool = Pool()
    pool.add("tool")
    pool.partition(["tool"])
    pool.join("tool", "n1")
    pool.run(delay)

    assert "has not reached its cluster" in pool.rotate("tool").reason
    assert pool.keyrings == {(KEYS[0],)}

    pool.heal()
    pool.join("tool", "n1")
    assert isinstance(pool.rotate("tool"), RotationAdvanced)
    assert pool.keyrings == {(KEYS[1],)}


def test_a_rotation_stops_until_a_restarted_member_has_rejoined():
    pool = Pool()
    pool.options = {"recovered": Recovered(alive=(Alive("n1", pool.address("n1")),))}
    pool.add("back")

    assert "has not reached its cluster" in pool.rotate("back").reason

    pool.run(2)
    assert isinstance(pool.rotate("back"), RotationAdvanced)
    assert pool.keyrings == {(KEYS[1],)}


def test_a_waiting_rotation_stops_if_its_first_query_is_too_large():
    pool = Pool()
    pool.options = {"events": Config(query_size_limit=128)}
    pool.add("tool")
    pool.join("tool", "n1")

    assert "exceeds the limit of 128" in pool.rotate("tool").reason


def test_a_member_that_never_had_a_cluster_rotates_its_own_key():
    pool = Pool()
    pool.add("alone")

    assert isinstance(pool.rotate("alone"), RotationAdvanced)
    assert pool.machine("alone").keys == (KEYS[1],)


def test_a_rotation_names_a_recent_leaver_which_returns_with_the_new_key_first():
    pool = Pool()
    pool.depart("n3")

    assert pool.rotate("n1").departed == ("n3",)

    pool.first_keys = [KEYS[1], KEYS[0]]
    pool.restart("n3")
    pool.join("n3", "n1")
    assert pool.run_until(lambda: len(pool.machine("n1").members) == 3, 10)


@pytest.mark.slow
def test_a_rotation_does_not_name_a_member_that_left_long_ago():
    pool = Pool()
    pool.depart("n3")
    pool.fast_forward(3600)

    assert pool.rotate("n1").departed == ()


@pytest.mark.slow
@pytest.mark.parametrize(("delay", "departed"), [(0, ("n3",)), (3600, ())])
def test_a_new_member_names_the_leavers_of_its_peers_in_its_first_hour(delay, departed):
    pool = Pool()
    pool.depart("n3")
    pool.run(60)  # The gossip about the leave has ended.
    pool.add("tool")
    if delay:
        pool.fast_forward(delay)
    pool.join("tool", "n1")

    assert pool.rotate("tool").departed == departed


@pytest.mark.slow
@pytest.mark.parametrize("delay", [0, 3600])
def test_a_new_member_names_a_member_that_failed_before_it_joined(delay):
    pool = Pool()
    pool.crash("n3")
    pool.run(60)
    pool.add("tool")
    if delay:
        pool.fast_forward(delay)
    pool.join("tool", "n1")

    assert pool.rotate("tool").departed == ("n3",)

    pool.first_keys = [KEYS[1]]
    pool.restart("n3")
    pool.join("n3", "n1")
    assert pool.run_until(lambda: len(pool.machine("tool").members) == 4, 10)
    assert pool.rotate("tool").departed == ()
