"""No simulator blames a plain state machine, whichever public inputs it gets.

The simulators themselves supply the inputs of a driver, such as `receive` and `persisted`.
"""

from contextlib import suppress
from random import Random

import pytest
from attrs import frozen
from hypothesis import given
from hypothesis import strategies as st

import kvstore as kv
import memberlist
import memberlist.testing
import memberlist.testing.strategies as gossip
import raft
import raft.testing
import raft.testing.strategies as consensus
import serfevents
import serfevents.testing
from shoal import SerfAgent

pytestmark = pytest.mark.simulation

DATA = st.binary(max_size=3)
KEYS = st.sampled_from(["a", "b"])
MEMBERS = st.sampled_from(["n1", "n2", "n3", "n4"])
SERVERS = st.sampled_from(["n1", "n2", "n3"])
TAGS = st.dictionaries(KEYS, KEYS)


@frozen
class Rejoin:
    name: str

    def happen(self, cluster):
        if self.name in cluster.machines and not cluster.is_paused(self.name):
            with suppress(ValueError):  # It has not left.
                cluster.call(self.name, "rejoin")


@frozen
class Move:
    name: str
    port: int

    def happen(self, cluster):
        name = self.name
        if name in cluster.machines and not cluster.is_paused(name) and not cluster.has_left(name):
            address = (cluster.address(name)[0], self.port)
            cluster.call(name, "update_address", address)
            cluster.move(name, address)


MEMBERLIST = [
    gossip.calls("broadcast", DATA),
    gossip.calls("cancel_broadcast", st.integers(1, 3)),
    gossip.calls("forget", MEMBERS),
    gossip.calls("leave"),
    st.builds(Rejoin, MEMBERS),
    gossip.calls("message", MEMBERS, DATA),
    gossip.calls("ping", MEMBERS),
    gossip.calls("update_meta", DATA),
    gossip.calls("update_ping_payload", DATA),
]
LOOK_FOR = st.builds(lambda at, to: gossip.Call(at, "look_for", (to, (to, 0))), MEMBERS, MEMBERS)


@gossip.fast_settings()
@given(gossip.scenarios(*MEMBERLIST, LOOK_FOR))
def test_memberlist_by_name(scenario):
    gossip.play(scenario, memberlist.testing.Cluster(seed=1, by_name=True))


@gossip.fast_settings()
@given(gossip.scenarios(*MEMBERLIST, st.builds(Move, MEMBERS, st.integers(7000, 7002))))
def test_memberlist_on_sockets(scenario):
    gossip.play(scenario, memberlist.testing.Cluster(seed=1))


@gossip.fast_settings()
@given(
    gossip.scenarios(
        gossip.calls("fire", KEYS, DATA),
        gossip.calls("query", KEYS, DATA),
        gossip.calls("respond", st.integers(1, 3), DATA),
        gossip.calls("force_leave", MEMBERS).filter(lambda call: call.name != call.args[0]),
        gossip.calls("leave"),
        st.builds(Rejoin, MEMBERS),
        gossip.calls("list_keys"),
        gossip.calls("set_tags", TAGS),
        gossip.calls("set_state", KEYS, DATA),
        gossip.calls("delete_state", KEYS),
    )
)
def test_serf_agent(scenario):
    def make(birth):
        return SerfAgent(birth.name, None, rng=birth.rng, now=birth.now)

    cluster = memberlist.testing.Cluster(
        make, seed=1, by_name=True, view=lambda agent: agent.membership
    )
    gossip.play(scenario, cluster, refusals=[serfevents.SerfEventsError])


CHANGES = st.one_of(
    *(
        st.builds(kind, SERVERS)
        for kind in (raft.AddVoter, raft.AddLearner, raft.DemoteVoter, raft.PromoteLearner)
    ),
    st.builds(raft.RemoveMember, SERVERS),
)
CONFIGS = st.builds(
    raft.Config,
    election_timeout=st.sampled_from([1.0, 3.0]),
    pre_vote=st.booleans(),
    priority=st.integers(0, 2),
)
OPERATOR = [
    consensus.calls("campaign"),
    consensus.calls("change", st.lists(CHANGES, min_size=1, max_size=2)),
    consensus.calls("quiesce"),
    consensus.calls("reachable", SERVERS),
    consensus.calls("unreachable", SERVERS),
    consensus.calls("reload", CONFIGS),
    consensus.calls("step_down"),
    consensus.calls("transfer", SERVERS),
]


@consensus.fast_settings()
@given(
    consensus.scenarios(
        *OPERATOR,
        consensus.calls("propose", DATA),
        consensus.calls("propose_many", st.lists(DATA, min_size=1, max_size=3)),
        consensus.calls("forward", st.lists(DATA, min_size=1, max_size=3)),
        consensus.calls("read"),
        consensus.calls("forget_leader"),
        consensus.calls("snapshot_failed", SERVERS),
        consensus.calls("trim_log"),
        consensus.calls("wake"),
    )
)
def test_raft(scenario):
    consensus.play(scenario, raft.testing.Cluster(seed=1))


@consensus.fast_settings()
@given(consensus.scenarios(*OPERATOR, consensus.calls("propose", DATA), consensus.calls("read")))
def test_raft_with_quiescence(scenario):
    cluster = raft.testing.Cluster(seed=1, config=raft.Config(quiescence=True))
    consensus.play(scenario, cluster, refusals=[ValueError])  # `reload` cannot end quiescence


COMMANDS = st.one_of(
    st.builds(kv.Put, KEYS, DATA, ttl=st.sampled_from([None, 2_000, 60_000])),
    st.builds(kv.SessionOpen, ttl=st.just(30_000)),
    st.builds(kv.Get, KEYS),
).map(kv.encode_command)


@consensus.fast_settings()
@given(
    consensus.scenarios(
        *OPERATOR,
        consensus.calls("submit", COMMANDS | DATA),
        consensus.calls("query", COMMANDS | DATA),
        consensus.calls("execute", DATA),
        consensus.calls("propose_internal", COMMANDS),
        consensus.calls("add_server", SERVERS),
        consensus.calls("remove_server", SERVERS),
        consensus.calls("hold_versions", st.booleans()),
        consensus.calls("set_digest_interval", st.sampled_from([1.0, 30.0])),
        consensus.calls("take_snapshot"),
    )
)
def test_inline_state_machine(scenario):
    consensus.play(scenario, raft.testing.Cluster(kv.Replica, seed=1))


@gossip.fast_settings()
@given(st.integers(0, 1 << 32))
def test_serf_events(seed):
    rng, cluster = Random(seed), serfevents.testing.Cluster(seed=seed)
    names = cluster.start(4)
    cluster.conditions(loss=0.1, duplication=0.1, reordering=0.3)
    for _ in range(40):
        name, other = rng.sample(names, 2)
        method, *args = rng.choice(
            [
                ("fire", "a", rng.randbytes(2)),
                ("query", "a", b""),
                ("respond", rng.randint(1, 3), b""),
                ("set_tags", {"a": other}),
                ("force_leave", other),
                ("list_keys",),
                ("leave",),
                ("rejoin",),
                ("shutdown",),
                ("restart",),
            ]
        )
        with suppress(serfevents.SerfEventsError):
            if method == "restart":
                cluster.restart(name)
                cluster.join(name, other)
            elif method == "rejoin":
                Rejoin(name).happen(cluster)
            else:
                cluster.call(name, method, *args)
        cluster.run(rng.choice([0.0, 0.01, 1.0, 20.0]))
