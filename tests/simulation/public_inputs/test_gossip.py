"""`memberlist.testing.Cluster`, with `Memberlist` and `SerfAgent`."""

from collections import defaultdict
from contextlib import suppress

import pytest
from attrs import frozen
from hypothesis import given
from hypothesis import strategies as st

from memberlist import Keyring, Memberlist
from memberlist.testing import Cluster
from memberlist.testing.strategies import fast_settings, play, scenarios
from serfevents import KeyChange, SerfEventsError
from shoal import SerfAgent
from shoal.serf.routing import StoreKeys
from tests.simulation.public_inputs.inputs import DATA, KEYS, inputs_of, is_active, table

MEMBERS = st.sampled_from(["n1", "n2", "n3", "n4"])
NUMBERS = st.integers(1, 3)
#: Every member starts with the first two. No member encrypts with `SPARE`.
FIRST, SECOND, SPARE, NEXT = (bytes([number]) * 16 for number in range(4))


@frozen
class Rejoin:
    name: str

    def happen(self, cluster):
        if is_active(cluster, self.name):
            with suppress(ValueError):  # It has not left.
                cluster.call(self.name, "rejoin")


@frozen
class Join:
    name: str
    seed: str
    remember: bool

    def happen(self, cluster):
        if is_active(cluster, self.name):
            cluster.call(self.name, "join", [cluster.address(self.seed)], remember=self.remember)


@frozen
class LookFor:
    name: str
    other: str

    def happen(self, cluster):
        if is_active(cluster, self.name):
            cluster.call(self.name, "look_for", self.other, cluster.address(self.other))


@frozen
class Move:
    name: str
    port: int

    def happen(self, cluster):
        name = self.name
        if is_active(cluster, name) and not cluster.has_left(name):
            host, port = cluster.address(name)
            if port:  # It has a socket.
                cluster.call(name, "update_address", (host, self.port))
                cluster.move(name, (host, self.port))


@frozen
class Rotate:
    """Rotate the keys while every member takes part."""

    name: str

    def happen(self, cluster):
        cluster.end_faults()
        cluster.fast_forward(30.0)  # until earlier key changes have ended
        if cluster.converged() and not any(map(cluster.has_left, cluster.names)):
            cluster.call(self.name, "rotate_keys", NEXT)
            cluster.run(10.0)


COMMON = table(MEMBERS, handle_timeout=[], leave=[]) | {
    "join": st.builds(Join, MEMBERS, MEMBERS, st.booleans()),
    "rejoin": st.builds(Rejoin, MEMBERS),
    "update_address": st.builds(Move, MEMBERS, st.integers(7000, 7002)),
}
MEMBERLIST = (
    COMMON
    | table(
        MEMBERS,
        broadcast=[DATA, {"key": KEYS}],
        cancel_broadcast=[NUMBERS],
        forget=[MEMBERS],
        message=[MEMBERS, DATA, {"reliable": st.booleans()}],
        ping=[MEMBERS],
        update_meta=[DATA],
        update_ping_payload=[DATA],
    )
    | {"look_for": st.builds(LookFor, MEMBERS, MEMBERS)}
)
SERF = COMMON | table(
    MEMBERS,
    delete_state=[KEYS],
    fire=[KEYS, DATA, {"coalesce": st.booleans()}],
    force_leave=[MEMBERS, {"prune": st.booleans()}],
    list_keys=[],
    query=[KEYS, DATA, {"ack": st.booleans(), "relay_factor": NUMBERS, "broadcast": st.booleans()}],
    respond=[NUMBERS, DATA],
    set_state=[KEYS, DATA],
    set_tags=[st.dictionaries(KEYS, KEYS)],
)
SERF["force_leave"] = SERF["force_leave"].filter(lambda step: step.name != step.args[0])
ENCRYPTION = {
    "change_key": st.one_of(
        *table(
            MEMBERS, change_key=[st.just(KeyChange.USE), st.sampled_from([FIRST, SECOND])]
        ).values(),
        *table(
            MEMBERS,
            change_key=[st.sampled_from([KeyChange.INSTALL, KeyChange.REMOVE]), st.just(SPARE)],
        ).values(),
    ),
    "rotate_keys": st.builds(Rotate, MEMBERS),
}


def test_no_input_is_omitted():
    streams = {"stream_accepted", "stream_closed", "stream_opened", "stream_received"}
    simulated = {*streams, "receive_datagram", "receive_message"}
    assert inputs_of(Memberlist) == {*MEMBERLIST, *simulated}
    assert inputs_of(SerfAgent) == {*SERF, *ENCRYPTION, *simulated, "keys_stored"}


@pytest.mark.simulation
@fast_settings()
@given(scenarios(*MEMBERLIST.values()), st.booleans())
def test_memberlist(scenario, by_name):
    play(scenario, Cluster(seed=1, by_name=by_name))


@pytest.mark.simulation
@fast_settings()
@given(scenarios(*SERF.values()), st.booleans())
def test_serf_agent(scenario, by_name):
    def make(birth):
        address = None if by_name else birth.address
        return SerfAgent(birth.name, address, rng=birth.rng, now=birth.now)

    cluster = Cluster(make, seed=1, by_name=by_name, view=lambda agent: agent.membership)
    play(scenario, cluster, refusals=[SerfEventsError])


@pytest.mark.simulation
@fast_settings()
@given(scenarios(*SERF.values(), *ENCRYPTION.values(), ENCRYPTION["change_key"]))
def test_serf_agent_with_encryption(scenario):
    stored = defaultdict(lambda: (FIRST, SECOND))

    def make(birth):
        keys = {"keyring": Keyring(stored[birth.name]), "entropy": birth.rng.randbytes}
        return SerfAgent(
            birth.name, birth.address, rng=birth.rng, now=birth.now, stores_keys=True, **keys
        )

    def store(name, event):
        if type(event) is StoreKeys:
            stored[name] = event.keys
            cluster.call(name, "keys_stored", event.number)

    cluster = Cluster(make, seed=1, view=lambda agent: agent.membership, on_event=store)
    play(scenario, cluster, refusals=[SerfEventsError])
