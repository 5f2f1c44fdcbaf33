"""Tests `Node` in virtual time. Install `pytest` and `hypothesis`, and run `pytest` here."""

from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

import kvstore as kv
from kvstore.testing import UNKNOWN, Operation, Read, Registers, Write, check
from memberlist.testing import Cluster
from memberlist.testing.strategies import Call, Recover, calls, fast_settings, play, scenarios
from raft.statemachine import Settings
from raft.testing import SimulatedDisk
from raft.wal import WalStorage

from . import node
from .node import Heard, Node

NAMES = ["n1", "n2", "n3", "n4"]
PUTS = st.integers(1, 9).map(lambda number: kv.Put("key", b"%d" % number))


def make(birth):
    """Start a node. At a crash, its disk loses or tears the writes that were not synced."""
    storage = WalStorage(birth.disk, log_id=birth.rng.randbytes(16))
    with patch.object(node, "SETTINGS", Settings(snapshot_entries=5)):  # Scenarios are short.
        return Node(birth.name, storage, expect=3, rng=birth.rng, now=birth.now)


class Nodes(Cluster):
    def __init__(self):
        self.heard = []
        super().__init__(
            make,
            seed=1,
            by_name=True,
            disk=SimulatedDisk,
            view=lambda node: node.gossip.layer,
            on_event=self.record,
        )

    def record(self, name, event):
        if isinstance(event, Heard):
            self.heard.append((name, event.text))


def operation(name, call, start, end=None, result=None):
    request = Write(call.args[0].value) if call.method == "write" else Read()
    value = UNKNOWN if result is None else result.entry and result.entry.value
    return Operation(name, request, start, end, value)


@fast_settings(max_examples=25)
@given(scenarios(calls("write", PUTS), calls("read", st.just(kv.Get("key")))))
def test_the_nodes_act_as_one_tree_and_hear_events_after_any_faults(scenario):
    nodes = Nodes()
    reads = [Call(name, "read", (kv.Get("key"),)) for name in NAMES]

    history = [operation(*asked) for asked in play([*scenario, Recover(), *reads], nodes)]
    for name in "n1", "n2":  # Gossip promises no delivery during a fault.
        nodes.call(name, "fire", "deploy")
    nodes.run(10.0)

    assert all(each.returned for each in history[-4:]), "a node did not recover"
    assert (report := check(Registers(), history)), str(report)
    assert sorted(nodes.heard) == sorted([(name, "deploy") for name in NAMES] * 2)


def test_the_nearest_live_peer_comes_first():
    kilometres = {"n1": 0, "n2": 5000, "n3": 300, "n4": 1500}

    class Spread(Nodes):
        def lag(self, source, to):
            return abs(kilometres[source] - kilometres[to]) / 200_000

    nodes = Spread()
    nodes.start(4)
    nodes.introduce()
    nodes.run(60.0)
    assert [name for name, _ in nodes.machine("n1").gossip.nearest()] == ["n3", "n4", "n2"]

    nodes.crash("n3")
    nodes.run(30.0)
    assert [name for name, _ in nodes.machine("n1").gossip.nearest()] == ["n4", "n2"]
