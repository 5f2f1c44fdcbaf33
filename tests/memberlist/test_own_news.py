"""A member sends its own news before the news that it forwards, and no queue starves."""

from collections import Counter

import pytest

from memberlist import MemberFailed, MemberlistLeft, MemberSuspected, Node, membership
from memberlist.broadcasts import OrderedQueue, take_by_rank
from tests.memberlist.stream_vocabulary import accepts, push_pull, tells
from tests.memberlist.vocabulary import (
    Sent,
    User,
    alive,
    dead,
    deliver,
    drain,
    hears,
    left,
    machine,
    news,
    node,
    of,
    probing,
    run,
    suspect,
    tell_all,
)

NAMES = [f"n{number}" for number in range(1, 41)]
TALKING = {"gossip_interval": 0.2, "probe_interval": 1e6}  # gossip, but no probes


def flood(a, now, incarnation=2):
    """Queue twenty packets of other members' records, each of which leaves no room in an ack."""
    for name in NAMES[:20]:
        deliver(a, alive(name, incarnation, meta=bytes(400)), now=now)
    drain(a)


def crowded(**changes):
    a = machine("a", knows="bc", datagram_size=512, **changes)
    flood(a, 0.0)
    return a


# --- membership


@pytest.mark.parametrize(
    ("act", "message"),
    [
        (lambda a: a.update_meta(b"ready", 0.0), alive("a", 2, meta=b"ready")),
        (lambda a: deliver(a, suspect("a", by="b"), now=0.0), alive("a", 2)),
        (lambda a: a.leave(0.0), left("a")),
    ],
    ids=["metadata", "refutation", "leave"],
)
def test_a_members_own_record_is_in_every_packet_until_it_has_been_sent(act, message):
    a = machine("a", knows="bc", retransmit_mult=2)
    flood(a, 0.0)
    act(a)

    packets = [news(a, 0.0) for _ in range(5)]

    assert [packet[0] == message for packet in packets] == [True] * 4 + [False]


def test_a_leave_is_sent_in_time_although_others_change_faster_than_gossip():
    a = crowded(**TALKING)

    a.leave(0.0, timeout=1.0)

    assert of(MemberlistLeft, run(a, 1.0)) == [MemberlistLeft(told=True)]


def step_until(a, kind):
    """Fire timeouts, with fresh records to forward before each, until an output of `kind`."""
    for incarnation in range(2, 100):
        now = a.next_timeout()
        flood(a, now - 1e-3, incarnation)
        a.handle_timeout(now)
        if any(output.node.name == "c" for output in of(kind, drain(a))):
            return now
    raise AssertionError(f"no {kind}")


def test_the_failure_that_a_members_probe_finds_is_its_own_news():
    a, _ = probing("c", suspicion_mult=1)

    assert news(a, step_until(a, MemberSuspected))[0] == suspect("c", by="a")
    packet = news(a, step_until(a, MemberFailed))
    assert packet.index(dead("c", by="a")) < packet.index(of(Node, packet)[0])


def test_a_suspicion_that_a_members_probe_confirms_is_its_own_news():
    a, probe = probing("c")
    hears(a, suspect("c", by="b"), now=probe.at)
    flood(a, probe.at)

    run(a, probe.at + 1.0)

    assert news(a, probe.at + 1.0)[0] == suspect("c", by="a")


def test_a_timeout_of_a_peers_suspicion_is_not_own_news():
    """When a third of a cluster fails, each member has thousands of these."""
    a = machine("a", knows="bc", suspicion_mult=1)
    hears(a, suspect("c", by="b"), now=0.0)
    a.handle_timeout(1.0)
    assert of(MemberFailed, drain(a))
    flood(a, 1.0)

    assert type(news(a, 1.0)[0]) is Node


def test_a_refutation_replaces_the_suspicion_that_this_member_started():
    a, _ = probing("c")
    now = step_until(a, MemberSuspected)

    hears(a, alive("c", 2), now=now)

    assert suspect("c", by="a") not in news(a, now)


def test_constant_changes_of_metadata_do_not_starve_forwarded_refutations():
    a = machine("a", knows="bc", datagram_size=512)
    hears(a, refutation := alive("c", 2, meta=bytes(200)), now=0.0)

    packets = []
    for _ in range(9):
        a.update_meta(bytes(400), 0.0)
        packets.append(news(a, 0.0))

    assert [at for at, packet in enumerate(packets) if refutation in packet] == [1, 4, 8]


# --- the application's priorities


def leaders(a, count):
    """Return the first byte of the first user message of each of the next packets."""
    return [of(User, news(a, 0.0))[0].payload[0] for _ in range(count)]


def busy(*priorities, size=1000):
    a = machine("a", knows="b")
    for priority in priorities:
        for _ in range(40):
            a.broadcast(bytes([priority]) * size, 0.0, priority=priority)
    return a


def test_a_crowded_out_priority_goes_first_in_every_fourth_packet():
    assert leaders(busy(1, 2), 13) == [2, 1, 2, 2, 1] + [2, 2, 2, 1] * 2


@pytest.mark.parametrize("size", [750, 1000])
@pytest.mark.parametrize("lower", [2, 4])
def test_the_lower_priorities_share_a_quarter_of_the_packets(lower, size):
    a = busy(*range(lower + 1), size=size)
    leaders(a, 4 * lower)

    counts = Counter(leaders(a, 64))

    assert counts == {lower: 48} | dict.fromkeys(range(lower), 16 // lower)


def test_a_large_message_precedes_a_backlog_of_lower_priority():
    a = busy(1)
    leaders(a, 1)

    a.broadcast(b"\x02" * 1000, 0.0, priority=2)

    assert leaders(a, 4) == [2, 2, 2, 1]


def test_an_occasional_message_does_not_wait_for_a_backlog_of_higher_priority():
    a = busy(2)

    for _ in range(3):
        leaders(a, 1)
        number = a.broadcast(b"\x01" * 500, 0.0, priority=1)
        assert leaders(a, 4) == [1, 2, 2, 2]
        a.cancel_broadcast(number, 0.0)


def test_a_trickle_in_the_remaining_room_counts_only_by_its_size():
    a = busy(2, size=1200)
    for _ in range(200):
        a.broadcast(b"\x01" * 100, 0.0, priority=1)

    assert leaders(a, 12).count(1) == 2


def test_a_small_message_always_precedes_a_backlog_of_lower_priority():
    a = busy(1, size=300)

    for _ in range(8):
        a.broadcast(b"\x02", 0.0, key="k", priority=2)
        assert leaders(a, 1) == [2]


def test_a_large_message_that_never_fits_behind_a_small_one_gets_its_turn():
    a = busy(1, size=1300)

    firsts = []
    for _ in range(9):
        a.broadcast(b"\x02" * 200, 0.0, key="k", priority=2)
        firsts += leaders(a, 1)

    assert firsts == [2, 1, 2, 2, 2, 1, 2, 2, 2]


@pytest.mark.parametrize(("size", "sent"), [(1000, 17), (1300, 12)])
def test_small_messages_displace_a_higher_priority_only_in_their_turn(size, sent):
    a = busy(2, size=size)

    messages = []
    for _ in range(17):
        a.broadcast(b"\x01" * 200, 0.0, key="k", priority=1)
        messages += news(a, 0.0)

    assert messages.count(User(b"\x02" * size)) == sent


def test_a_turn_is_not_spent_on_the_room_that_membership_updates_leave():
    high, low = OrderedQueue(), OrderedQueue()
    for number in range(20):
        high.add(b"high", number=number)
        low.add(b"low!", number=number)

    def first(is_leftover):
        options = {"room": 6, "parts": 9, "limit": 1, "times": 1, "is_leftover": is_leftover}
        return take_by_rank([high, low], **options)[0][0]

    firsts = [first(is_leftover) for is_leftover in [False, True] * 5]

    assert firsts[1::2] == [b"high"] * 5
    assert firsts[::2] == [b"high", b"low!", b"high", b"high", b"low!"]


def test_each_priority_gets_whole_packets_while_members_change():
    a = busy(1, 2, size=300)

    packets = []
    for incarnation in range(2, 18):
        for name in NAMES[:3]:
            deliver(a, alive(name, incarnation, meta=bytes(300)), now=0.0)
        packets.append(news(a, 0.0))

    assert packets.count((User(b"\x01" * 300),) * 4) == 2


# --- a received list


@pytest.fixture
def short_lists(monkeypatch):
    monkeypatch.setattr(membership, "LIST_GOSSIPED_MAX", 20)


def merged(count, knows=""):
    """Return a member that has received a list of `count` members."""
    a = machine("a", knows=knows, probe_interval=1e6)
    nodes = [node(f"n{number}") for number in range(1, count + 1)]
    tells(a, accepts(a, now=0.0), push_pull(*nodes, join=True), now=0.0)
    drain(a)
    assert len(a.members) == count + len(knows) + 1
    return a


@pytest.mark.usefixtures("short_lists")
@pytest.mark.parametrize(
    ("knows", "count", "queued"),
    [("", 20, 20), ("", 21, 0), ("bc", 30, 30), ("bc", 31, 0)],
)
def test_a_list_is_gossiped_unless_it_is_long_and_this_member_knew_few(knows, count, queued):
    assert merged(count, knows).dump()["membership_queue"] == queued


@pytest.mark.usefixtures("short_lists")
@pytest.mark.parametrize(("met_at", "queued"), [(None, 0), (41.0, 0), (40.0, 40)])
def test_a_member_is_new_for_a_minute_after_it_has_met_its_first_peer(met_at, queued):
    """The other members of a small cluster that joins a large one need the gossip."""
    a = machine("a", probe_interval=1e6)
    if met_at is not None:
        hears(a, alive("b"), now=met_at)
        tell_all(a, met_at)

    tells(a, accepts(a, now=100.0), push_pull(*map(node, NAMES), join=True), now=100.0)

    assert a.dump()["membership_queue"] == queued


def test_a_new_member_does_not_gossip_a_list_of_over_1000():
    assert merged(1001, knows="bc").dump()["membership_queue"] == 0


@pytest.mark.usefixtures("short_lists")
def test_a_new_member_that_holds_its_list_still_gossips_its_own_record():
    a = machine("a", fresh=True, **TALKING)

    tells(a, accepts(a, now=0.0), push_pull(*map(node, NAMES), join=True), now=0.0)

    assert {each.messages for each in of(Sent, run(a, 60.0))} == {(alive("a", 1),)}


@pytest.mark.usefixtures("short_lists")
def test_a_held_record_is_forwarded_once_if_it_is_still_gossiped():
    a = merged(21)

    hears(a, alive("n1", 1), alive("n2", 0), now=1.0)
    assert news(a, 1.0) == (alive("n1", 1),)
    tell_all(a, 1.0)
    hears(a, alive("n1", 1), now=1.0)
    assert news(a, 1.0) == ()


@pytest.mark.usefixtures("short_lists")
def test_a_held_record_does_not_replace_newer_news():
    a = merged(21)

    hears(a, left("n1"), alive("n1", 1), now=1.0)

    assert news(a, 1.0) == (left("n1"),)


@pytest.mark.usefixtures("short_lists")
@pytest.mark.parametrize("leaves", [False, True])
def test_a_list_is_held_only_for_a_minute(leaves):
    """Otherwise each record that an older release gossips would spread through the cluster."""
    a = merged(21)
    if leaves:
        a.leave(0.0)
        run(a, 10.0)
        a.rejoin(10.0)
    run(a, 60.0)
    tell_all(a, 60.0)

    hears(a, alive("n1", 1), now=60.0)

    assert news(a, 60.0) == ()
