"""Generated scenarios on the `SerfAgent` factory of the manual, which ignores `Birth.known`."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from memberlist.testing import Cluster
from memberlist.testing.strategies import Call, Wait, calls, play, scenarios
from serfevents import UserEventReceived
from shoal import SerfAgent

pytestmark = pytest.mark.slow


def agents():
    def make(birth):
        return SerfAgent(birth.name, birth.address, birth.config, rng=birth.rng, now=birth.now)

    return Cluster(make, seed=1, view=lambda agent: agent.membership, check_every=20)


@pytest.mark.parametrize("is_started", [False, True])
def test_every_member_receives_the_first_event(is_started):
    cluster = agents()
    if is_started:
        cluster.start(4)

    play([Call("n2", "fire", ("deploy", b"v2")), Wait(10.0)], cluster, heals=False)

    assert len(cluster.events(UserEventReceived)) == 4


@settings(derandomize=True)
@given(scenarios(calls("fire", st.just("deploy"), st.binary(max_size=2))))
def test_correct_agents_pass(scenario):
    play(scenario, agents())
