"""A peer's lag notices cost a bounded share of the commands' time."""

import pytest

from raft.codec import encode
from raft.messages import ProposeResponse
from tests.raft.statemachine.loads import Callers, Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("source", "age", "share"), [(None, 0, 0.5), (None, 1, 1), ("stranger", 0, 1)]
)
def test_only_a_current_member_gets_half_of_the_time(source, age, share):
    cluster = Cluster(apply=0.025)
    leader, follower, _ = cluster.all
    raft, callers = leader.machine.raft, Callers([leader])
    source = source or follower.machine.raft.id
    notice = encode(ProposeResponse(raft.id, source, raft.term - age, 0, 0, 1 << 60))
    callers.offer(160, 25)

    for _ in range(250):
        leader.call("receive", notice)
        cluster.run(0.1)

    assert callers.goodput() / 40 == pytest.approx(share, abs=0.1)
