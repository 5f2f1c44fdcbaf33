"""Through days of deploys, a member's memory, snapshot and cost per call stop growing."""

import gc
import sys
from collections import Counter
from random import Random
from types import FunctionType, ModuleType

import pytest

import serfevents
import vivaldi
from memberlist import Config
from memberlist.testing import Cluster
from memberlist.wire import codec
from memberlist.wire.memo import MEMO_SIZE_MIN, Memo
from shoal import SerfAgent
from shoal.disk import SerfSnapshot
from shoal.runtime.member.ring import Ring
from tests.support.profiling import isolated

pytestmark = pytest.mark.simulation

HOUR, DEPLOYS_A_DAY, PODS = 3600.0, 8, 3

# Slow timers make a day cheap, and small buffers fill in it. Departed members stay for 24 hours.
GOSSIP = Config.lan(
    probe_interval=120.0,
    gossip_interval=30.0,
    push_pull_interval=900.0,
    heal_interval=1800.0,
    state_sync_interval=1800.0,
)
EVENTS = serfevents.Config(
    gossip_interval=30.0,
    reap_interval=900.0,
    reconnect_interval=1800.0,
    event_buffer=16,
    pending_queries_max=16,
    recent_payloads_max=16,
)


def count_objects(root):
    """Return the number of objects that `root` keeps alive."""
    seen, waiting = set(), [root]
    while waiting:
        each = waiting.pop()
        if id(each) not in seen and not isinstance(each, type | ModuleType | FunctionType):
            seen.add(id(each))
            waiting += gc.get_referents(each)
            waiting += each if isinstance(each, dict) else ()  # `gc` omits string keys
    return len(seen)


def count_lines(function):
    """Return the number of lines that a second call of `function` executes."""
    events, previous = [], sys.gettrace()

    def trace(_frame, event, _argument):
        events.append(event)
        return trace

    function()
    with isolated():
        sys.settrace(trace)
        try:
            function()
        finally:
            sys.settrace(previous)
    return events.count("line")


class Service:
    """`stays` always runs, `db` restarts from a snapshot, and new pods reuse old addresses."""

    def __init__(self, seed, path):
        self.rng, self.path = Random(seed), path
        self.pods, self.received = [], Counter()
        self.cluster = Cluster(
            self.make,
            seed=seed,
            view=lambda agent: agent.membership,
            check=False,
            trace=False,
            on_event=self.handle,
        )
        self.cluster.join(self.cluster.add("db"), self.cluster.add("stays"))
        self.cluster.run(60.0)

    def make(self, birth):
        return SerfAgent(
            birth.name,
            birth.address,
            GOSSIP,
            EVENTS,
            rng=birth.rng,
            now=birth.now,
            coordinates=vivaldi.Config(),
            snapshot=SerfSnapshot(self.path) if birth.name == "db" else None,
        )

    def handle(self, name, event):
        if isinstance(event, serfevents.UserEventReceived):
            self.received[name, event.payload.decode()] += 1

    def deploy(self):
        cluster, rng = self.cluster, self.rng
        cluster.crash("db")
        for name in self.pods[:1]:
            cluster.call(name, "leave")
        cluster.run(300.0)
        for name in self.pods:
            cluster.crash(name)
        cluster.run(1.5 * HOUR - 300.0)
        self.pods = [f"pod-{rng.getrandbits(32):08x}" for _ in range(PODS)]
        for name, host in zip(self.pods, rng.sample(range(1, 6), PODS), strict=True):
            cluster.join(cluster.add(name, address=(f"10.9.0.{host}", 7946)), "stays")
        cluster.restart("db")
        cluster.run(0.5 * HOUR)
        for name in self.pods:
            cluster.call(name, "fire", "ready", name.encode())
            cluster.call(name, "set_tags", {"ready": name})
            for _ in range(5):
                cluster.call(name, "query", "get", b"", nodes=["stays"], broadcast=False)
        cluster.run(HOUR)
        assert self.received == {(name, pod): 1 for name in cluster.machines for pod in self.pods}
        self.received.clear()

    def cost(self):
        agent = self.cluster.machine("stays")
        ring = Ring(lambda: agent.members, {})
        return count_lines(lambda: (agent.members, agent.nearest(), ring.owner("key")))


def test_days_of_deploys_leave_nothing_behind(tmp_path):
    service, sizes = Service(1, tmp_path / "serf"), []
    service.deploy()
    cost = service.cost()

    for _ in range(4):
        for _ in range(DEPLOYS_A_DAY):
            service.deploy()
        sizes.append(count_objects(service.cluster.machine("stays")))
        listed = {each.name for each in SerfSnapshot(service.path).recovered.alive}
        assert listed == {"stays", "db", *service.pods}
        assert service.cost() <= 1.1 * cost

    assert sizes[3] <= 1.05 * sizes[1]


def test_the_caches_of_a_small_cluster_keep_few_old_tags(monkeypatch):
    for name in ("_gossip", "known_node_states"):  # Other tests have run larger clusters.
        monkeypatch.setattr(codec, name, Memo(MEMO_SIZE_MIN))
    agent = SerfAgent("a", None, rng=Random(1), now=0.0)

    def change_tags(values):
        for value in values:
            agent.set_tags({"load": str(value)}, 0.0)
            list(iter(agent.poll, None))
        gc.collect()
        return sys.getallocatedblocks()

    before = change_tags(range(1024))

    assert change_tags(range(1024, 3072)) - before < 1024
