"""Test `toolkit.py` under generated faults: `python -m pytest examples/drivers/test_toolkit.py`.

To test your own service in this way, copy this file. `by_name=True` gives the `Cluster` a message
transport, `disk` gives each host a disk, and `cluster.machines` has the running instances by name.
Your class follows `docs/concepts/contract.md`, and:

- sends all traffic as `memberlist.SendMessage` outputs, which arrive at
  `receive_message(data, now)`;
- has `join(seeds, now)`, which is called after each start with members to contact;
- keeps its log on `birth.disk`, as in `make` below;
- returns a number from each client call, and later emits an event with that `request` and its
  `result`.

No service survives the loss of several disks in quick succession, so each lost disk follows
`repair_time` seconds without faults. If your service cannot replace a server at all, pass
`repair_time=None` to `scenarios`.

Scenarios are short, so lower `Settings.snapshot_entries` and `Config.trailing_entries` to make them
reach snapshots. `Recover()` restarts every crashed host, so script a permanent death yourself.
"""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from toolkit import Agent

import kvstore as kv
from kvstore.testing import UNKNOWN, Operation, Read, Registers, Write, check
from memberlist.testing import Birth, Cluster
from memberlist.testing.strategies import Call, Recover, calls, fast_settings, play, scenarios
from raft.testing import SimulatedDisk
from raft.wal import WalStorage

PUTS = st.integers(1, 9).map(lambda number: kv.Put("key", b"%d" % number))


def make(birth: Birth) -> Agent:
    storage = WalStorage(birth.disk, log_id=birth.rng.randbytes(16))
    return Agent(birth.name, storage, rng=birth.rng, now=birth.now)


def operation(name: str, call: Call, start: float, end: Any = None, got: Any = None) -> Operation:
    request = Write(call.args[0].value) if call.method == "write" else Read()
    value = UNKNOWN if got is None else got.entry and got.entry.value
    return Operation(name, request, start, end, value)


@fast_settings(max_examples=50)
@given(scenarios(calls("write", PUTS), calls("read", st.just(kv.Get("key")))))
def test_the_servers_act_as_one_store(scenario: list[Any]) -> None:
    cluster = Cluster(
        make, seed=1, by_name=True, disk=SimulatedDisk, view=lambda agent: agent.gossip.membership
    )
    reads = [Call(name, "read", (kv.Get("key"),)) for name in ("n1", "n2", "n3", "n4")]
    history = [operation(*asked) for asked in play([*scenario, Recover(), *reads], cluster)]
    assert all(each.returned for each in history[-4:]), "a server did not recover"
    assert len({agent.server.raft.cluster_id for agent in cluster.machines.values()}) == 1
    assert (report := check(Registers(), history)), str(report)
