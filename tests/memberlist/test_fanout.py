"""In a small cluster, a broadcast with `to_all` reaches every live peer, within a budget."""

from collections import Counter

import pytest

from memberlist import BroadcastFinished, SendDatagram
from memberlist.fanout import ROUNDS_MAX
from tests.memberlist.vocabulary import (
    Sent,
    User,
    address,
    deliver,
    drain,
    left,
    machine,
    news,
    of,
    run,
    suspect,
    tell_all,
)


def peers(count):
    return [f"n{number}" for number in range(1, count + 1)]


def sender(count, seed=1, **changes):
    changes = {"gossip_interval": 0.2, "probe_interval": 1e6} | changes
    return machine("a", knows=peers(count), seed=seed, **changes)


def receivers(outputs, payload):
    return Counter(it.to for it in of(Sent, outputs) if User(payload) in it.messages)


def next_round(a):
    return run(a, a.next_timeout())


@pytest.mark.parametrize("count", [1, 3, 4, 8, 31])
def test_the_first_round_reaches_each_peer_once(count, seed):
    a = sender(count, seed)

    a.broadcast(b"news", 0.0, to_all=True)

    assert receivers(next_round(a), b"news") == Counter(map(address, peers(count)))
    a.check_invariants()


@pytest.mark.parametrize(("count", "to_all"), [(32, True), (8, False)])
def test_other_broadcasts_are_only_gossiped(count, to_all):
    a = sender(count)

    a.broadcast(b"news", 0.0, to_all=to_all)

    assert receivers(next_round(a), b"news").total() == 3


def test_departed_members_do_not_count():
    a = sender(100)
    for name in peers(100)[8:]:
        deliver(a, left(name), now=0.0)
    tell_all(a, 0.0)

    a.broadcast(b"news", 0.0, to_all=True)

    assert receivers(next_round(a), b"news") == Counter(map(address, peers(8)))


def test_the_copies_of_a_large_broadcast_outlast_its_gossip(seed):
    a = sender(31, seed)
    a.broadcast(payload := bytes(1300), 0.0, to_all=True)

    early = run(a, 0.5)
    late = run(a, 5.0)

    assert of(BroadcastFinished, early)
    assert len(receivers(early + late, payload)) == 31
    assert a.next_timeout() > 100  # An idle member has no gossip timer.


def test_a_peer_that_a_later_round_reaches_gets_no_copy(seed):
    a = sender(8, seed, retransmit_mult=100)
    a.broadcast(payload := bytes(1300), 0.0, to_all=True)

    reached = set()
    while len(reached) < 8:
        packets = of(Sent, next_round(a))
        reached.update(it.to for it in packets[:3])
        assert reached.isdisjoint(it.to for it in packets[3:])
        reached.update(receivers(packets, payload))


def test_a_broadcast_that_only_acks_have_carried_is_copied_too():
    a = sender(8)
    a.broadcast(b"news", 0.0, to_all=True)
    tell_all(a, 0.0)

    assert receivers(next_round(a), b"news") == Counter(map(address, peers(8)))


@pytest.mark.parametrize("size", [1, 100, 400, 1300])
def test_a_round_exceeds_the_bytes_of_gossip_by_one_packet_at_most(size):
    a = sender(31)
    for number in range(60):
        a.broadcast(bytes([number]) * size, 0.0, to_all=True)

    rounds = []
    while (now := a.next_timeout()) < 100:
        a.handle_timeout(now)
        rounds.append(sum(len(it.data) for it in of(SendDatagram, iter(a.poll, None))))

    assert 1400 * 2 < max(rounds) <= 1400 * 4


def test_a_burst_costs_no_copies_until_all_of_it_has_been_sent():
    a = sender(8)
    for number in range(30):
        a.broadcast(bytes([number]) * 460, 0.0, to_all=True)

    packets = [len(of(Sent, next_round(a))) for _ in range(10)]

    assert packets[:9] == [3] * 9
    assert packets[9] > 3


def test_a_burst_does_not_delay_the_copies_of_a_higher_priority():
    a = sender(8)
    for number in range(30):
        a.broadcast(bytes([number]) * 460, 0.0, to_all=True)

    a.broadcast(b"news", 0.0, priority=1, to_all=True)

    assert len(receivers(run(a, 1.0), b"news")) == 8


def test_copies_that_exceed_the_budget_for_long_are_dropped():
    a = sender(31, retransmit_mult=1)
    for number in range(30):
        a.broadcast(bytes([number]) * 1300, 0.0, to_all=True)

    run(a, (30 + ROUNDS_MAX) * 0.2)

    assert a.next_timeout() > 100


def test_the_copies_of_a_higher_priority_go_first():
    a = sender(20)
    a.broadcast(bytes(1300), 0.0, to_all=True)
    next_round(a)

    a.broadcast(b"news" * 25, 0.1, priority=1, to_all=True)

    assert len(receivers(next_round(a), b"news" * 25)) == 20


@pytest.mark.parametrize("rounds", [0, 1])
@pytest.mark.parametrize("how", ["cancel", "supersede"])
def test_a_withdrawn_broadcast_is_not_copied(how, rounds):
    a = sender(31)
    number = a.broadcast(payload := bytes(1300), 0.0, key="k", to_all=True)
    for _ in range(rounds):
        next_round(a)

    if how == "cancel":
        a.cancel_broadcast(number, 0.0)
    else:
        a.broadcast(b"newer", 0.0, key="k")

    assert not receivers(run(a, 5.0), payload)
    a.check_invariants()


def test_cancelling_one_broadcast_keeps_the_copies_of_another():
    a = sender(31)
    a.broadcast(payload := bytes(1300), 0.0, to_all=True)
    first = next_round(a)

    a.cancel_broadcast(a.broadcast(b"other", 0.0, to_all=True), 0.0)

    assert len(receivers(first + run(a, 5.0), payload)) == 31


def test_a_peer_that_is_suspected_meanwhile_gets_no_copy():
    a = sender(31, suspicion_mult=100)
    a.broadcast(payload := bytes(1300), 0.0, to_all=True)
    reached = receivers(next_round(a), payload)
    name = next(it for it in peers(31) if address(it) not in reached)

    deliver(a, suspect(name, by="b"), now=0.0)

    assert set(reached + receivers(run(a, 5.0), payload)) == {
        address(it) for it in peers(31) if it != name
    }


def test_without_gossip_rounds_no_copies_accumulate():
    a = sender(8, gossip_interval=0)
    drain(a)

    a.broadcast(b"news", 0.0, to_all=True)

    assert news(a, 0.0) == (User(b"news"),)
    assert not a._news._fanout.batches
