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


@pytest.mark.parametrize(
    ("rates", "goodput"), [((37, 37), 12.5), ((15, 50), 12.5), ((8, 8), 16)], ids=str
)
def test_two_servers_under_overload_leave_half_of_the_time_for_a_replay(rates, goodput):
    cluster = Cluster(apply=0.04, sync=0.005)
    *others, restarted = cluster.all
    loads = [Callers([server]) for server in others]
    for callers, rate in zip(loads, rates, strict=True):
        callers.offer(rate, 65, every=0.001)
    cluster.run(15)

    restarted.machine._lag_notices.start_catching_up(cluster.now)
    restarted.worker_free += 50
    cluster.run(50)

    assert sum(callers.goodput(35) for callers in loads) == pytest.approx(goodput, abs=2)
