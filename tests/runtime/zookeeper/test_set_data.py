"""The fast path of `setData` equals the general path, and does less work."""

from __future__ import annotations

import random
from unittest.mock import Mock

import pytest

from kvstore.dialects.zookeeper import Zookeeper, nodes
from kvstore.dialects.zookeeper.values import AddWatchMode
from kvstore.state.ordered import OrderedKeys
from kvstore.store import Store
from shoal.runtime.servers.zookeeper.state import replica as kinds
from tests.runtime.zookeeper.raw import create, set_data
from tests.support.zookeeper.replica import run, upgraded, write
from tests.support.zookeeper.requests import random_request


def replay(seed):
    """Return all responses, events and usages of a random history, and the final snapshot."""
    rng, history = random.Random(seed), []
    replica, session, at = upgraded()
    zookeeper = replica.zookeeper
    zookeeper.watches.add(session, "/", AddWatchMode.PERSISTENT_RECURSIVE)
    for wall in range(150):
        history.append(run(replica, kinds.WRITE, wall, session, (), [random_request(rng)], 0, at))
        history.append((list(iter(lambda: zookeeper.watches.poll(session), None)), wall))
        history.append(zookeeper.usage.of("/a"))
    replica.store.check_invariants()
    return history, replica.digest, replica.snapshot()


@pytest.mark.slow
@pytest.mark.parametrize("number", range(12))
def test_the_fast_path_gives_the_same_responses_events_and_state(number, monkeypatch):
    fast = replay(number)
    monkeypatch.setattr(Zookeeper, "try_set", lambda *_: None)
    assert fast == replay(number)


def test_set_data_of_a_leaf_builds_one_stat_counts_no_children_and_applies_one_put(monkeypatch):
    replica, session, at = upgraded()
    write(replica, session, at, create("/a"))
    counts, commands, apply = Mock(), [], Store.apply

    def record(store, command, **options):
        commands.append(type(command).__name__)
        return apply(store, command, **options)

    monkeypatch.setattr(OrderedKeys, "count", counts)
    monkeypatch.setattr(nodes, "Stat", stats := Mock(wraps=nodes.Stat))
    monkeypatch.setattr(Store, "apply", record)
    assert write(replica, session, at, set_data("/a", b"1")) == [0]
    assert (stats.call_count, counts.call_count, commands) == (1, 0, ["Put"])
