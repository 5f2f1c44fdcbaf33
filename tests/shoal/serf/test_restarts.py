"""Agents that restart, or return after a partition."""

from random import Random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from memberlist import JoinFinished, SendMessage
from memberlist.testing import Cluster
from memberlist.testing.strategies import (
    Call,
    Isolate,
    Join,
    Restart,
    Wait,
    calls,
    fast_settings,
    play,
    scenarios,
)
from serfevents import MembersChanged, QueryReceived, UserEventReceived
from shoal import SerfAgent


class Router(SerfAgent):
    heard = 0

    def poll(self):
        output = super().poll()
        if isinstance(output, MembersChanged):
            self.peers = self.members
        self.heard += isinstance(output, UserEventReceived)
        return output


def routers():
    def make(birth):
        return Router(birth.name, birth.address, birth.config, rng=birth.rng, now=birth.now)

    return Cluster(make, seed=1, by_name=True, view=lambda agent: agent.membership)


def test_a_restart_with_the_same_seed_repeats_no_id():
    agents, joined, queries = {"a": SerfAgent("a", None, rng=Random("a"), now=0)}, [], []
    for now in (tick / 10 for tick in range(50)):
        if now in (1, 3):
            agents["b"] = SerfAgent("b", None, rng=Random("b"), now=now)
            agents["b"].join(["a"], now)
        for agent in agents.values():
            agent.handle_timeout(now)
            for output in iter(agent.poll, None):
                if isinstance(output, SendMessage):
                    agents[output.name].receive_message(output.data, now)
                elif isinstance(output, JoinFinished):
                    joined.append(agent.query("started", b"", now))
                elif isinstance(output, QueryReceived) and agent.name == "a":
                    queries.append(output)

    assert len(joined) == len(queries) == 2
    assert queries[0].ltime < queries[1].ltime
    assert queries[0].id != queries[1].id


@pytest.mark.slow
@fast_settings(max_examples=5)
@example([Call("n2", "leave", ()), Wait(5.0), Restart("n3"), Join("n3", "n1"), Restart("n2")])
@given(scenarios(calls("leave", members=2), calls("force_leave", st.just("n3"), members=2)))
def test_an_event_follows_every_change_of_the_members(scenario):
    cluster = routers()
    play(scenario, cluster)
    cluster.run(60)

    for agent in cluster.machines.values():
        assert agent.is_over or agent.peers == agent.members


@pytest.mark.slow
def test_the_simulator_accepts_a_member_that_catches_up_on_many_events():
    cluster = routers()
    cluster.start(3)
    cluster.introduce()
    Isolate("n3").happen(cluster)
    for number in range(250):
        cluster.call("n1", "fire", "invalidate", b"%d" % number)
        cluster.run(0.05)

    cluster.heal()
    cluster.run(60)

    assert cluster.machine("n3").heard == 250
