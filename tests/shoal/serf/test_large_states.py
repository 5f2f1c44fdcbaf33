"""A new member's events arrive, or it is told, whatever happens to its seed's state."""

import pytest

from memberlist import Memberlist
from memberlist.testing import Cluster
from serfevents import Config, PayloadRejected, Recovered, UserEventReceived
from shoal import SerfAgent


def pool(*, seed_limit=20 << 20, new_limits=None):
    """Return a cluster whose seed has a high event clock, and lists 50 members as left."""

    def make(birth):
        config, events, recovered = SerfAgent.CONFIG, Config(**new_limits or {}), None
        common = {"rng": birth.rng, "now": birth.now}
        if birth.name == "plain":
            return Memberlist(birth.name, birth.address, config, **common)
        if birth.name == "seed":
            config = config.changed(user_state_size_max=seed_limit)
            events, recovered = Config(), Recovered(event_clock=1000)
        return SerfAgent(birth.name, birth.address, config, events, recovered=recovered, **common)

    cluster = Cluster(make, seed=1, check=False, view=lambda it: getattr(it, "membership", it))
    cluster.add("seed")
    events = cluster.machine("seed").events
    for number in range(50):
        name = f"checkout-worker-{number}"
        events.member_joined(name, ("10.9.0.1", 1 + number), b"", b"", 0.0)
        events.member_left(name, 0.0)
    return cluster


def reasons(cluster, name):
    return {each.reason for each in cluster.events(PayloadRejected, at=name)}


@pytest.mark.parametrize(
    ("limits", "told", "reason"),
    [
        ({"seed_limit": 1024}, "seed", "own-state-too-large"),
        ({"new_limits": {"state_size_max": 1024}}, "new", "too-large"),
        ({"new_limits": {"members_max": 10}}, "new", "too-large"),
    ],
)
def test_an_event_arrives_after_a_join_whose_state_was_too_large(limits, told, reason):
    cluster = pool(**limits)
    cluster.add("new")
    cluster.join("new", "seed")
    cluster.run(0.1)

    cluster.call("new", "fire", "started", b"")
    cluster.run(1.0)

    assert [each.name for each in cluster.events(UserEventReceived, at="seed")] == ["started"]
    assert reasons(cluster, told) == {reason}


def test_a_member_whose_seed_has_no_serf_state_learns_that_its_event_was_lost():
    cluster = pool()
    for name, seed in (("plain", "seed"), ("new", "plain")):
        cluster.add(name)
        cluster.join(name, seed)
        cluster.run(0.1)

    cluster.call("new", "fire", "started", b"")

    assert cluster.run_until(lambda: reasons(cluster, "new"), 120)
    assert reasons(cluster, "new") == {"own-event-too-old"}
