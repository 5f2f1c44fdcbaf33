"""Member state over slow links, without UDP, and with peers of the last release or no state."""

from random import Random

import pytest
from attrs import asdict

import memberlist
from memberlist import (
    MemberRestarted,
    MemberSuspected,
    MessageReceived,
    PacketRejected,
    SendDatagram,
    StreamRejected,
)
from memberlist.state import messages, transfers
from memberlist.state.copies import hash64
from memberlist.state.messages import Fetch, Piece, Want
from memberlist.wire.messages import STATE_PREFIX
from tests.memberlist.state_pool import Pool
from tests.support.released_packages import released

RATE = 125_000


def filled(*sizes, **options):
    pool = Pool(checked=False, compression=False, **options)
    pool.cluster.on_event = lambda name, event: pool.events.append(event)
    pool.events = []
    for name, size in zip(pool.cluster.start(len(sizes)), sizes, strict=True):
        pool.write(name, "k", Random(name).randbytes(size))
    settle(pool)
    return pool


def settle(pool, within=30.0):
    assert pool.cluster.run_until(pool.has_converged, within)


def seen(pool, *kinds):
    return [event for event in pool.events if type(event) in kinds]


def join(pool, rate=RATE, name="new"):
    pool.cluster.add(name)
    pool.cluster.throttle(name, rate)
    pool.cluster.join(name, "n1")
    return pool.cluster.links[name][1]


def run_to(pool, link, size):
    assert pool.cluster.run_until(lambda: link.bytes > size, 30.0)


@pytest.mark.parametrize("by_name", [False, True])
@pytest.mark.parametrize(
    ("sizes", "rate", "latency"),
    [([80_000] * 5, RATE, 0.001), ([10**6, 0], RATE, 0.025), ([100_000] * 3, 16_000, 0.025)],
)
def test_state_crosses_a_slow_link_and_delays_no_probe(sizes, rate, latency, by_name):
    pool = filled(*sizes, by_name=by_name)
    pool.cluster.conditions(latency=(latency, latency))

    link = join(pool, rate)
    settle(pool, 1.5 * sum(sizes) / rate)

    assert link.bytes < 1.15 * sum(sizes)
    assert seen(pool, MemberSuspected, PacketRejected, StreamRejected, MessageReceived) == []


@pytest.mark.parametrize("sizes", [[10**6, 0], [250_000] * 4])
def test_a_long_path_is_not_taken_for_a_queue(sizes):
    pool = filled(*sizes)
    pool.cluster.conditions(latency=(0.2, 0.2))

    join(pool, 10 * RATE)

    settle(pool, 10.0)


@pytest.mark.parametrize("queue_size", [20_000, 1 << 16])
def test_pieces_do_not_overflow_the_short_queue_of_a_message_transport(queue_size):
    pool = filled(10**6, 0, by_name=True)
    pool.cluster.conditions(latency=(0.025, 0.025))
    join(pool)
    pool.cluster.throttle("new", 8 * RATE, queue_size=queue_size)
    before = pool.traffic()

    settle(pool, 5.0)

    assert pool.traffic() - before < 1.3 * 10**6


def test_a_slow_owner_serves_few_peers_at_once_and_stays_alive():
    pool = filled(*[0] * 12)
    pool.cluster.throttle("n1", RATE)
    pool.write("n1", "k", bytes(300_000))

    pool.run(2.5)
    assert len(pool.states["n1"]._gossip._uploads._uploads) == transfers.TRANSFERS_MAX
    settle(pool, 20.0)

    assert seen(pool, MemberSuspected) == []
    pool.run(20.0)
    assert pool.states["n1"]._gossip._uploads._uploads == {}


def test_a_transfer_resumes_after_an_outage_and_retries_back_off():
    pool = filled(10**6, suspicion_mult=100, stream_pings=False, push_pull_interval=0)
    cluster, link = pool.cluster, join(pool)
    run_to(pool, link, 600_000)
    opened, open_stream = cluster.connections.opened, cluster.connections.open

    cluster.connections.open = lambda name, output, _, at: open_stream(name, output, "", at)
    pool.run(60.0)
    assert 4 <= cluster.connections.opened - opened <= 10
    cluster.connections.open = open_stream
    settle(pool)

    assert link.bytes < 1.1 * 10**6


def test_a_transfer_resumes_from_another_peer():
    pool = filled(10**6, 0, 0, suspicion_mult=100)
    link = join(pool)
    run_to(pool, link, 600_000)

    [source] = (it for it in pool.states["new"]._gossip._downloads._active.values() if it.download)
    pool.cluster.pause(source.node.name)
    assert pool.cluster.run_until(lambda: pool.states["new"].of("n1"), 30.0)

    assert link.bytes < 1.1 * 10**6


def test_a_state_that_keeps_changing_still_arrives():
    pool = filled(500_000)
    link = join(pool)

    for number in range(30):
        pool.write("n1", "load", b"%d" % number)
        pool.run(0.2)

    assert "k" in pool.states["new"].of("n1")
    assert link.bytes < 550_000


def test_a_transfer_starts_again_if_the_source_has_dropped_the_old_state():
    pool = filled(500_000)
    run_to(pool, join(pool), 200_000)

    pool.write("n1", "k", bytes(300_000))
    pool.states["n1"]._gossip._uploads._uploads.clear()

    settle(pool, 5.0)


def test_anti_entropy_moves_queued_states_away_from_a_slow_source():
    pool = filled(*[100_000] * 8, gossip_nodes=0, push_pull_interval=1.0)
    downloads = join(pool, 100 * RATE) and pool.states["new"]._gossip._downloads
    assert pool.cluster.run_until(lambda: downloads.offers, 9.0, every=1e-4)

    pool.cluster.throttle(next(iter(downloads._active)), 12_000)

    settle(pool, 30.0)  # That source alone needs 66 s.


@pytest.mark.parametrize("leaver", ["n1", "new"])
def test_a_transfer_ends_when_either_member_leaves(leaver):
    pool = filled(10**6, 0)
    pool.states.pop("n2")._gossip.receive = lambda *_, **__: b""
    run_to(pool, join(pool, 30_000), 50_000)

    pool.cluster.call(leaver, "leave")
    pool.run(0.8)
    pool.cluster.call("new", "forget", "n1")
    pool.run(8.0)

    assert pool.states["new"]._gossip._downloads.offers == {}
    # A retry that the leaver has rejected may still wait for its timeout.
    assert all(end.peer.number < 0 for end in pool.cluster.connections._ends.values())
    pool.cluster.machine("new").check_invariants()


def test_few_interrupted_transfers_are_kept():
    pool = filled(*[100_000] * 6, suspicion_mult=100)
    link, cluster = join(pool, 30_000), pool.cluster
    downloads = pool.states["new"]._gossip._downloads
    pool.states["new"]._gossip._handle = lambda *_, **__: None
    run_to(pool, link, 1000)

    for name in list(pool.states)[:6]:
        stamp = pool.states[name]._gossip.copies.of(name).stamp
        downloads.offer(cluster.machine("new").member(name), [stamp], is_rumour=True)
        cluster.pump("new")
        pool.run(2.0)
        downloads.forgotten(name)

    assert list(downloads._interrupted) == ["n3", "n4", "n5", "n6"]


# --- malformed pieces

GARBAGE = b"\0\0\0\1 not a delta"


@pytest.mark.parametrize(
    "piece",
    [
        Piece(1, 5, 1 << 30, 0, bytes(transfers.PIECE_FIRST)),
        Piece(1, 5, 100, 0, b"short"),
        Piece(1, 5, 9, 4, b"later"),
        Piece(9, hash64(bytes(4)), 4, 0, bytes(4)),
        Piece(1, 5, 4, 0, bytes(4)),
        Piece(1, hash64(GARBAGE), len(GARBAGE), 0, GARBAGE),
    ],
    ids=["too large", "short", "offset", "count", "hash", "deltas"],
)
def test_a_malformed_piece_is_rejected_and_the_state_is_fetched_again(piece, monkeypatch):
    pool = filled(0, 0)
    with monkeypatch.context() as patch:
        patch.setattr(transfers.Uploads, "serve", lambda *_: piece)
        pool.write("n1", "k", bytes(5000))
        pool.run(0.5)

    assert [event.reason for event in seen(pool, PacketRejected)] == ["bad-member-state"]
    settle(pool)


def test_a_stranger_gets_no_piece_and_unknown_owners_get_no_delta():
    gossip = filled(5000, 0).states["n1"]._gossip

    def fetch(sender, *owners):
        wants = tuple(Want(owner, 0, 0) for owner in owners)
        request = messages.encode_fetch(sender, Fetch(wants, 1000, 0, 0))
        return messages.decode(gossip.receive(request, ("10.0.0.2", 1), is_stream=True))[1]

    assert fetch("stranger", "n1") == transfers.BUSY
    assert fetch("n2", "nobody", "n1") == Piece(1, hash64(bytes(4)), 4, 0, bytes(4))


# --- without UDP


def join_without_udp(cluster):
    route = cluster.route
    cluster.add("new")

    def firewall(name, output):
        is_datagram = type(output) is SendDatagram
        if not (is_datagram and (name == "new" or output.to == cluster.address("new"))):
            route(name, output)

    cluster.route = firewall
    cluster.join("new", "n1")


@pytest.mark.slow
def test_tcp_pings_pass_a_transfer():
    pool = filled(*[750_000] * 5)
    pool.cluster.conditions(latency=(0.025, 0.025))

    join_without_udp(pool.cluster)
    pool.cluster.throttle("new", RATE)
    settle(pool, 45.0)

    assert seen(pool, MemberSuspected) == []


def test_state_travels_to_and_from_a_member_without_udp():
    pool = filled(0, 0, 0)
    join_without_udp(pool.cluster)
    pool.write("n1", "large", bytes(100_000))
    settle(pool, 10.0)
    pool.write("new", "k", b"first")
    settle(pool, 10.0)
    pool.restart("new", "n1")
    pool.write("new", "other", b"second")
    settle(pool, 20.0)


# --- a restart without state


def roll_back(pool, name):
    pool._plain = (name,)
    del pool.states[name]
    pool.restart(name, "n1")


def test_the_state_of_a_member_that_restarts_without_state_is_dropped_everywhere():
    pool = filled(1, 1, 1)

    roll_back(pool, "n3")
    assert pool.cluster.run_until(lambda: not pool.states["n1"].of("n3"), 150.0)
    pool.run(1.0)
    pool.cluster.add("new")
    pool.cluster.join("new", "n2")
    pool.run(5.0)

    assert [state.owners for state in pool.states.values()] == [("n1", "n2")] * 3
    assert seen(pool, MemberRestarted) == [MemberRestarted("n3")] * 2
    pool._plain = ()
    pool.restart("n3", "n1")
    pool.write("n3", "k", b"back")
    settle(pool)


def test_copies_that_the_absent_owner_never_ordered_converge():
    pool = filled(0, 0, 1, suspicion_mult=100)
    pool.cluster.pause("n2")
    pool.cluster.restart("n3")
    pool.write("n3", "k", b"second")
    second = pool.states["n3"]._gossip.copies.of("n3").delta(0)
    pool.states["n1"]._gossip.copies.apply(second)
    roll_back(pool, "n3")
    pool.cluster.resume("n2")

    pool.run(200.0)

    first, other = (state._gossip.copies for state in pool.states.values())
    assert (first.hash, first.size_of("n3")) == (other.hash, 0)


def test_a_paused_or_lossy_owner_keeps_its_state():
    pool = filled(1, 1, suspicion_mult=1000)
    pool.cluster.pause("n2")
    pool.run(200.0)
    pool.cluster.resume("n2")
    pool.cluster.conditions(loss=0.3)
    pool.run(200.0)

    assert seen(pool, MemberRestarted) == []


def test_an_owner_that_was_wrongly_taken_for_absent_gets_its_state_back():
    pool = filled(1, 1, 1)
    gossip = pool.states["n1"]._gossip

    gossip._absence._conclude(gossip.copies.of("n2").stamp)
    pool.cluster.pump("n1")

    assert not pool.has_converged()
    settle(pool)


def test_an_owner_answers_the_check_of_a_stranger():
    pool = filled(1, 1)
    check = messages.encode_request("stranger", [Want("n1", 1, messages.VERSION_MAX)])
    before = pool.cluster.messages

    pool.cluster.call("n1", "receive_datagram", check, ("10.9.9.9", 7946))

    assert pool.cluster.messages == before + 1


def test_a_member_without_state_reports_no_state_message_to_its_application():
    pool = filled(1, 1)
    roll_back(pool, "n2")
    pool.run(1.0)

    pool.cluster.call("n1", "message", "n2", STATE_PREFIX + bytes(2000), reliable=True)
    pool.run(1.0)

    assert seen(pool, MessageReceived) == []


# --- the last release


class Released:
    """A member of the last release, with its outputs in the classes of this one."""

    def __init__(self, birth):
        old = released("memberlist")
        config = old.Config.lan(compression=False)
        self._member = old.Memberlist(
            birth.name, birth.address, config, rng=birth.rng, now=birth.now
        )
        self.state = old.MemberState(self._member)

    def __getattr__(self, name):
        return getattr(self._member, name)

    def poll(self):
        output = self._member.poll()
        kind = output and getattr(memberlist, type(output).__name__)
        return output and kind(**asdict(output, recurse=False))


@pytest.mark.slow
def test_members_of_the_last_release_exchange_state_with_this_one():
    pool = filled(100_000, 10)
    make, pool.cluster._make = pool.cluster._make, Released
    join(pool, 100 * RATE, "old")
    pool.states["old"], pool.cluster._make = pool.cluster.machine("old").state, make

    for size in (200_000, 10):
        pool.write("old", "k", bytes(size))
        pool.write("n2", "k", bytes(size))
        settle(pool)
    pool.run(150.0)

    assert pool.has_converged()
    assert seen(pool, MemberRestarted, PacketRejected, StreamRejected, MessageReceived) == []
