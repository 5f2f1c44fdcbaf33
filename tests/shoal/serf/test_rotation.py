"""A key rotation finishes although packets are lost, and locks no member out."""

from random import Random

import pytest

from memberlist import Keyring, MemberFailed, Node, PacketRejected
from memberlist.rosters import Roster
from memberlist.testing import Cluster
from serfevents import RotationAdvanced, RotationStopped, Stage, encode_tags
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
