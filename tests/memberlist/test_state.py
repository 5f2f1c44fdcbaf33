"""`MemberState`: convergence, restarts, limits, and peers that lack it or misbehave."""

from random import Random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from memberlist import (
    KeyChanged,
    MemberRestarted,
    MemberState,
    MessageDelivered,
    MessageFailed,
    MessageReceived,
    NotRunning,
    PacketRejected,
    StateRefused,
    StateTooLarge,
    StreamRejected,
)
from memberlist.state import copies, gossip, messages
from memberlist.state.messages import VERSION_MAX, Delta, Entry, Fetch, Stamp, Want
from memberlist.wire.messages import STATE_PREFIX
from memberlist.wire.streams import encode_user_message
from tests.memberlist.state_pool import Pool, play
from tests.strategies import mangled

LARGE = bytes(range(256)) * 40


def started(count=3, **options):
    pool = Pool(**options)
    pool.cluster.start(count)
    return pool


def deliver(pool, to, message, sender="n2"):
    pool.cluster.call(to, "receive_datagram", message, pool.cluster.address(sender))


def fetch(pool, to, *wants):
    deliver_on_stream(pool, to, messages.encode_fetch("n2", Fetch(wants, 1000, 0, 0)))


def deliver_on_stream(pool, to, message):
    stream = pool.cluster.call(to, "stream_accepted", pool.cluster.address("n2"))
    pool.cluster.call(to, "stream_received", stream, encode_user_message(message))


def rumour(delta, sender="n2"):
    return messages.encode_deltas(sender, [messages.encode_delta(delta)], is_rumour=True)


def copy_of(pool, name, owner):
    return pool.states[name]._gossip.copies.get(owner)


# --- the rules, under random faults


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{}, {"by_name": True, "key": bytes(16)}, {"same_seeds": True}], ids=str
)
@given(seed_=st.integers(0, 2**32))
def test_copies_converge_and_never_go_back(options, seed_):
    play(Random(seed_), steps=40, **options)


def forget_the_last_stamp(monkeypatch):
    monkeypatch.setattr(
        copies.Copies, "last_stamp", lambda self, owner: self.get(owner) and self.get(owner).stamp
    )


def accept_any_generation(monkeypatch):
    apply = gossip.StateGossip._apply

    def without_proof(self, sender, delta, **options):
        if last := self.copies.last_stamp(delta.stamp.owner):
            delta = delta._replace(replaced=(last.generation,))
        return apply(self, sender, delta, **options)

    monkeypatch.setattr(gossip.StateGossip, "_apply", without_proof)


def ignore_discarded_tombstones(monkeypatch):
    monkeypatch.setattr(copies, "TOMBSTONE_TIME", 1.0)
    monkeypatch.setattr(copies.Copy, "floor", property(lambda _: 0, lambda *_: None))


def ignore_the_limits(monkeypatch):
    monkeypatch.setattr(gossip.StateGossip, "_excess", lambda *_: None)


def skip_anti_entropy(monkeypatch):
    monkeypatch.setattr(gossip.StateGossip, "_on_summary", lambda *_: None)


@pytest.mark.simulation
@pytest.mark.parametrize(
    "plant",
    [
        forget_the_last_stamp,
        accept_any_generation,
        ignore_discarded_tombstones,
        ignore_the_limits,
        skip_anti_entropy,
    ],
)
def test_random_runs_find_a_broken_rule(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(200):
            play(Random(seed))


def test_a_run_is_repeatable():
    first, second = (play(Random(3), steps=12).cluster.digest() for _ in range(2))

    assert first == second


# --- changes


def test_each_member_gets_an_event_for_each_change():
    pool = started()
    for value in (b"1", b"1", LARGE, b"", None, None):
        pool.write("n1", "k", value)
        pool.converge(2.0)

    expected = [KeyChanged("n1", "k", value) for value in (b"1", LARGE, b"", None)]
    for name in pool.states:
        assert pool.cluster.events(KeyChanged, at=name) == expected
    for kind in (MessageReceived, MessageDelivered, MessageFailed, StreamRejected):
        assert pool.cluster.events(kind) == []


def test_there_is_no_traffic_until_a_key_is_set():
    with_state, without = started(), started(plain=("n1", "n2", "n3"))
    with_state.write("n1", "absent", None)
    for pool in (with_state, without):
        pool.cluster.call("n1", "leave")
        pool.run(5.0)
        pool.cluster.call("n1", "rejoin")
        pool.run(5.0)

    assert with_state.cluster.digest() == without.cluster.digest()


def test_only_changes_travel():
    pool = started()
    for number in range(20):
        pool.write("n1", f"k{number}", LARGE)
    pool.converge()
    before = pool.traffic()

    pool.write("n1", "k3", None)
    pool.write("n1", "new", b"v")
    pool.converge()
    pool.run(3.0)

    assert pool.traffic() - before < len(LARGE) / 2


def test_more_changes_than_fit_a_packet_spread_without_anti_entropy(monkeypatch):
    pool = started(8)
    pool.write("n1", "k", b"")
    pool.run(10.0)
    skip_anti_entropy(monkeypatch)
    for value in (b"x" * 700, b"y" * 1350, b"z" * 600):
        for name in ("n1", "n2", "n3"):
            pool.write(name, "k", value)
        pool.converge(5.0)


def test_rumours_end_soon_after_a_burst():
    pool = started(20, checked=False, compression=False)
    for name in pool.states:
        pool.write(name, "k", bytes(1000))
    pool.converge()

    pool.run(2.0)

    assert not any(state._gossip._rumours for state in pool.states.values())


def test_anti_entropy_alone_converges_in_batches(monkeypatch):
    monkeypatch.setattr(gossip, "STAMPS_MAX", 2)
    pool = started(5, gossip_nodes=0)
    for name in pool.states:
        pool.write(name, "k", LARGE)
    pool.converge()
    pool.cluster.add("new")
    pool.cluster.join("new", "n1")
    pool.converge()


def test_a_peer_that_missed_a_discarded_deletion_gets_the_whole_state(monkeypatch):
    monkeypatch.setattr(copies, "TOMBSTONE_TIME", 1.0)
    pool = started(suspicion_mult=100)
    pool.write("n1", "kept", b"1")
    pool.write("n1", "deleted", b"2")
    pool.converge()
    pool.cluster.partition(["n1", "n2"], ["n3"])
    pool.write("n1", "deleted", None)
    pool.run(5.0)
    assert [list(copy_of(pool, name, "n1").entries) for name in ("n1", "n2")] == [["kept"]] * 2

    pool.cluster.heal()
    pool.converge()

    assert pool.cluster.events(KeyChanged, at="n3")[2:] == [KeyChanged("n1", "deleted", None)]


def test_tombstones_are_bounded_in_bytes():
    pool = started(state_size_max=1000)
    for number in range(100):
        pool.write("n1", f"k{number}", b"v")
        pool.write("n1", f"k{number}", None)

    assert len(copy_of(pool, "n1", "n1").entries) < 1000 / copies.KEY_OVERHEAD


# --- restarts and departures


@pytest.mark.parametrize("same_seeds", [False, True])
@pytest.mark.parametrize("count", [0, 1, 2, 5])
def test_a_restart_replaces_the_state(same_seeds, count):
    pool = started(same_seeds=same_seeds)
    for life in range(3):
        for number in range(count if life else 2):
            pool.write("n1", f"{life}/{number}", b"v")
        pool.converge()
        pool.run(3.0)
        if life < 2:
            pool.restart("n1", "n2")

    restarts = pool.cluster.events(MemberRestarted, at="n3")
    assert restarts[:1] == [MemberRestarted("n1")]
    assert same_seeds or len(restarts) == 2


def test_a_forgotten_members_state_is_dropped_and_an_older_copy_is_not_accepted():
    pool = started(gossip_to_the_dead_time=1.0)
    pool.write("n1", "k", b"old")
    old = copy_of(pool, "n1", "n1").delta(0)
    pool.write("n1", "k", b"new")
    pool.converge()
    pool.cluster.partition(["n1"], ["n2", "n3"])
    pool.run(40.0)
    assert pool.states["n3"].owners == ()
    assert pool.states["n3"].size == 0
    deliver(pool, "n3", rumour(old))

    pool.cluster.heal()
    pool.cluster.join("n1", "n3")
    assert pool.cluster.run_until(lambda: pool.cluster.machine("n3").member("n1"), 1, every=1e-4)
    deliver(pool, "n3", rumour(old))
    pool.converge()

    assert [e.value for e in pool.cluster.events(KeyChanged, at="n3")] == [b"new", None, b"new"]


def test_the_stamps_of_forgotten_members_are_bounded():
    pool = started(1, members_max=2, gossip_to_the_dead_time=1.0)
    pool.write("n1", "k", b"v")
    for name in "abc":
        pool.cluster.add(name)
        pool.cluster.join(name, "n1")
        pool.converge()
        pool.run(1.0)
        pool.cluster.call(name, "leave")
        pool.run(8.0)
        pool.cluster.crash(name)

    assert list(pool.states["n1"]._gossip.copies._forgotten) == ["b", "c"]


def test_a_member_that_leaves_forgets_whom_it_had_yet_to_greet():
    pool = started()
    pool.cluster.call("n3", "leave")
    pool.run(2.0)
    pool.write("n1", "k", b"1")
    state = pool.states["n1"]._gossip
    assert "n3" in state._ungreeted

    pool.cluster.machine("n1")._finish(told=True)  # The leave ends before the next round.

    assert "n3" not in state._ungreeted


def test_a_member_keeps_its_state_when_it_leaves_and_rejoins():
    pool = started()
    pool.write("n1", "k", b"1")
    pool.write("n3", "k", b"3")
    pool.converge()
    for name in ("n3", "n1"):
        pool.cluster.call(name, "leave")
        pool.run(6.0)
    assert pool.states["n1"].owners == ("n1",)
    with pytest.raises(NotRunning):
        pool.write("n1", "k", b"2")

    pool.cluster.crash("n3")
    pool.cluster.call("n1", "rejoin")
    pool.write("n1", "other", b"2")
    pool.converge()

    assert pool.cluster.events(MemberRestarted) == []


def test_a_peer_reports_generations_that_it_cannot_order():
    pool = started()
    pool.write("n1", "k", b"v")
    pool.converge()
    own = copy_of(pool, "n1", "n1")
    whole = own.delta(0)

    fetch(pool, "n3", Want("n1", 5, 1), Want("nobody", 0, 0))
    fetch(pool, "n1", Want("n1", 7, 1))
    deliver(pool, "n3", rumour(whole._replace(stamp=whole.stamp._replace(generation=9))))
    pool.run(2.0)

    assert sorted(own.replaced) == [5, 7, 9]
    assert pool.cluster.events(MemberRestarted) == []


def test_conflicts_about_a_failed_owner_are_left_unresolved():
    pool = started()
    pool.write("n1", "k", b"v")
    pool.converge()
    pool.cluster.call("n1", "leave")
    pool.run(2.0)
    before = pool.cluster.messages

    fetch(pool, "n3", Want("n1", 5, 1))

    assert pool.cluster.messages == before


# --- limits and misuse


@pytest.mark.parametrize(
    ("config", "setting"),
    [
        ({"state_size_max": 5000}, "state_size_max"),
        ({"states_size_max": 8000}, "states_size_max"),
        ({"user_message_size_max": 14_000}, "user_message_size_max"),
    ],
)
def test_a_local_change_beyond_a_limit_raises_and_changes_nothing(config, setting):
    pool = started(**config)
    pool.write("n1", "k", bytes(3000))
    pool.write("n2", "k", bytes(3000))
    pool.converge()

    with pytest.raises(StateTooLarge, match=setting):
        pool.write("n1", "other", bytes(2000))

    assert pool.cluster.machine("n1").poll() is None
    pool.write("n1", "k", bytes(4000))
    pool.converge()


def test_a_peers_state_beyond_a_limit_is_reported_once_and_not_transferred():
    pool = Pool()
    pool.configs["n3"] = evolve(pool.cluster.config, states_size_max=1000)
    pool.cluster.start(3)
    pool.write("n1", "k", b"small")
    pool.converge()
    pool.write("n1", "k", LARGE)
    pool.run(10.0)

    size = len(LARGE) + 65
    assert pool.cluster.events(StateRefused) == [StateRefused("n1", "states_size_max", size, 1000)]
    assert pool.states["n3"].of("n1") == {"k": b"small"}
    assert pool.cluster.connections.bytes < 2 * len(LARGE)
    pool.write("n1", "k", b"small again")
    pool.converge()


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("", b"", ValueError),
        ("é" * 257, b"", ValueError),
        ("\ud800", b"", ValueError),
        (b"k", b"", TypeError),
        ("k", "text", TypeError),
        ("k", None, TypeError),
    ],
)
def test_an_invalid_key_or_value_raises(key, value, error):
    state = started(1).states["n1"]

    with pytest.raises(error):
        state.set(key, value, 0.0)

    assert state.owners == ()


def test_a_member_has_at_most_one_state():
    with pytest.raises(ValueError, match="already has"):
        MemberState(started(1).cluster.machine("n1"))


def test_responses_use_a_bounded_number_of_streams():
    pool = started()
    pool.write("n1", "k", LARGE)
    pool.converge()
    pool.run(1.0)

    for _ in range(100):
        deliver_on_stream(pool, "n1", messages.encode_summary("n2", [0]))

    assert pool.cluster.machine("n1").dump()["streams_open"] == 16
    pool.run(1.0)
    deliver_on_stream(pool, "n1", messages.encode_summary("n2", [0]))
    assert pool.cluster.machine("n1").dump()["streams_open"] == 1


# --- other peers


def test_a_few_members_with_state_find_each_other_and_disturb_no_other_member():
    pool = started(30, plain=[f"n{number}" for number in range(3, 31)])
    pool.write("n1", "k", LARGE)
    pool.converge(5.0)
    pool.run(3.0)

    for kind in (MessageReceived, PacketRejected, StreamRejected):
        assert pool.cluster.events(kind) == []


def test_a_message_that_does_not_fit_is_not_sent_unasked():
    pool = started(datagram_size=512)
    pool.write("n1", "k", b"v")
    before = pool.traffic()

    pool.states["n1"]._gossip._send("n2", bytes(600))
    pool.cluster.pump("n1")

    assert pool.traffic() == before


STAMP = Stamp("n2", 1, 3, 0, 0)
A, B = Entry(2, "a", b"1"), Entry(3, "b", None)


@pytest.mark.parametrize(
    "message",
    [
        STATE_PREFIX,
        STATE_PREFIX + b"\x00\x00\x01\xff",
        STATE_PREFIX + b"\x00\x00\x09n2",
        STATE_PREFIX + bytes(3 << 20),
        messages.encode_summary("n2", [1, 2]),
        messages.encode_digest("n2", [STAMP._replace(generation=0)]),
        rumour(Delta(STAMP, 0, 0, (), (B, A))),
        rumour(Delta(STAMP, 0, 0, (), (A, B._replace(key="a")))),
        rumour(Delta(STAMP, 0, 4, (), ())),
        rumour(Delta(STAMP, 0, 0, (1,) * 9, ())),
        rumour(Delta(STAMP._replace(version=VERSION_MAX), 0, 0, (), ())),
    ],
    ids=lambda _: "",
)
def test_a_malformed_message_is_rejected(message):
    pool = started()

    deliver(pool, "n1", message)

    assert len(pool.cluster.events(PacketRejected, at="n1")) == 1


@pytest.mark.parametrize(
    "message",
    [
        STATE_PREFIX + b"\x63\x00\x02n2 of a later release",
        messages.encode_summary("stranger", [1]),
        rumour(Delta(STAMP, 0, 0, (), (A,))),  # its size is false
        rumour(Delta(STAMP._replace(owner="stranger"), 0, 0, (), ())),
    ],
    ids=lambda _: "",
)
def test_a_message_that_cannot_be_used_changes_no_copy(message):
    pool = started()

    deliver(pool, "n1", message)

    assert pool.states["n1"].owners == ()
    assert pool.cluster.events(PacketRejected) == []


SAMPLES = [
    messages.encode_summary("n2", [1])[len(STATE_PREFIX) :],
    messages.encode_summary("n2", range(64))[len(STATE_PREFIX) :],
    messages.encode_digest("n2", [STAMP, STAMP._replace(owner="n1")], buckets=2**64 - 1)[
        len(STATE_PREFIX) :
    ],
    messages.encode_request("n2", [Want("n1", 0, 0), Want("n2", 1, 9)])[len(STATE_PREFIX) :],
    messages.encode_fetch("n2", messages.Fetch((Want("n1", 0, 0),), 9, 1, 2))[len(STATE_PREFIX) :],
    rumour(Delta(Stamp("n2", 1, 3, *copies.Copy("", 1).totals_after([A])), 0, 0, (), (A, B)))[
        len(STATE_PREFIX) :
    ],
]


@given(st.lists(mangled(SAMPLES), max_size=8))
def test_bytes_from_peers_never_raise_or_exceed_the_limits(bodies):
    pool = started(checked=False, states_size_max=200)
    pool.write("n1", "k", b"v")

    for body in bodies:
        deliver(pool, "n1", STATE_PREFIX + body)
        pool.states["n1"]._gossip.receive(STATE_PREFIX + body, ("10.0.0.2", 1), is_stream=True)
        pool.run(0.1)
        pool.cluster.machine("n1").check_invariants()

    assert pool.states["n1"].of("n1") == {"k": b"v"}
