"""The work that a simulation does for an ordinary program, counted instead of timed."""

from collections import Counter

import pytest

import raft
from examples import cron
from kvstore import Store
from kvstore.watches.watches import Watches
from shoal.node.cluster.machine import NodeMachine
from shoal.testing.cluster import Cluster
from shoal.testing.sim.loop import Loop
from tests.shoal.testing.support import simulate

SECONDS = 60

#: The maximum number of calls per virtual second, for three hosts that run `cron.py`.
BUDGET = {
    (raft.Raft, "propose"): 4.8,
    (raft.Raft, "read"): 1.6,
    (raft.Raft, "receive"): 23,
    (NodeMachine, "handle_timeout"): 9.5,
    (Store, "apply"): 13,
    (Store, "query"): 2.3,
    (Watches, "ready"): 15,
    (Loop, "_step"): 47,
    (Cluster, "_enter"): 3,
}


@pytest.mark.slow
def test_cron_stays_within_its_budget(monkeypatch):
    calls = Counter()

    def count(key):
        original = getattr(*key)

        def counted(*args, **options):
            calls[key] += 1
            return original(*args, **options)

        monkeypatch.setattr(*key, counted)

    for key in BUDGET:
        count(key)

    cluster = simulate(cron.main, hosts=3, seconds=SECONDS)

    assert len(cluster.printed) > SECONDS - 5
    rates = {key: calls[key] / SECONDS for key in BUDGET}
    assert {key[1]: rate for key, rate in rates.items() if not 0 < rate <= BUDGET[key]} == {}
