"""One member's public interface: inputs, rejections, stopping and restarting."""

import json
import math
import random
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from attrs import evolve

from memberlist import (
    BroadcastFinished,
    BroadcastOutcome,
    Config,
    Event,
    MemberJoined,
    Memberlist,
    MemberUpdated,
    MessageReceived,
    Node,
    NodeRefused,
    OpenStream,
    PacketRejected,
    PayloadTooLarge,
    SendDatagram,
)
from memberlist.node import ALIVE, DEAD, INCARNATION_MAX, LEFT, SUSPECT
from memberlist.testing import Birth, Cluster, make_memberlist
from memberlist.wire.messages import Ping
from memberlist.wire.packet import encode_compound
from tests.memberlist.vocabulary import (
    IDLE,
    VERSIONS,
    Sent,
    User,
    ack,
    address,
    alive,
    deliver,
    drain,
    encode,
    hears,
    machine,
    make,
    nack,
    news,
    next_probe,
    node,
    of,
    ping,
    run,
    sent,
    suspect,
)

# --- coming to be ----------------------------------------------------------------------------


def first_numbers(*names: str, seed: int) -> set[tuple[float | None, int]]:
    """Return when each member first probes, and by which number."""
    found = set()
    for name in names:
        a = machine(name, knows=["x"], seed=seed, fresh=True)
        found.add((a.next_timeout(), a.ping("x", 0.0)))
    return found


@pytest.mark.slow
def test_members_with_one_seed_have_distinct_reproducible_random_streams() -> None:
    names = [f"n{number}" for number in range(20)]

    assert len(first_numbers(*names, seed=1)) == 20
    assert first_numbers(*names, seed=1) == first_numbers(*names, seed=1)
    assert not first_numbers(*names, seed=1) & first_numbers(*names, seed=2)


@pytest.mark.slow
def test_fifty_members_of_one_seed_agree_as_soon_as_others() -> None:
    """As when an example with a fixed seed runs on all hosts."""

    def seconds(seed_of: Callable[[Birth], int]) -> float:
        cluster = Cluster(
            lambda birth: make_memberlist(evolve(birth, rng=random.Random(seed_of(birth)))),
            seed=3,
            check=False,
            trace=False,
        )
        names = [cluster.add(f"n{number}") for number in range(50)]
        for name in names[1:]:
            cluster.join(name, names[0])
            cluster.run(0.05)
        joined = cluster.now
        assert cluster.run_until(cluster.converged, 60.0)
        return cluster.now - joined

    assert seconds(lambda birth: 1) < 5.0
    assert seconds(lambda birth: int(birth.name[1:])) < 5.0


@pytest.mark.parametrize(
    ("changes", "error", "says"),
    [
        (
            {"address": ("db.example", 1)},
            ValueError,
            r"must contain an IP address, not 'db.example'",
        ),
        ({"address": ("0.0.0.0", 1)}, ValueError, r"address is 0.0.0.0, .* pass the IP"),
        ({"address": ("10.0.0.1", 0)}, ValueError, r"address must be .* port from 1 to 65535"),
        ({"address": "10.0.0.1:7946"}, ValueError, r"address must be \(IP, port\)"),
        (
            {"rng": None},
            TypeError,
            r"rng must be a random.Random, not NoneType: pass Random\(\) in",
        ),
        ({"rng": 1}, TypeError, r"rng must be a random.Random, not int"),
    ],
)
def test_an_argument_error_names_the_argument_and_the_remedy(
    changes: dict[str, Any], error: type[Exception], says: str
) -> None:
    with pytest.raises(error, match=says):
        make(**changes)


def test_the_callers_rng_is_used_once_and_not_on_an_error() -> None:
    rng, other = random.Random(1), random.Random(1)

    with pytest.raises(PayloadTooLarge):
        make(rng=rng, meta=bytes(513))
    assert rng.getstate() == other.getstate()
    a = make(rng=rng, known=[node("b")])
    a.handle_timeout(5.0)
    other.getrandbits(64)

    assert rng.getstate() == other.getstate()


@pytest.mark.parametrize(
    ("seeds", "error", "says"),
    [
        (0.0, TypeError, "seeds must be a list of addresses"),
        ("10.0.0.1:7946", TypeError, "seeds must be a list of addresses"),
        (("10.0.0.1", 7946), TypeError, r"not a single address: pass \[\('10.0.0.1', 7946\)\]"),
        ([], ValueError, "seeds is empty"),
    ],
)
def test_invalid_seeds_are_rejected_with_a_message(
    seeds: Any, error: type[Exception], says: str
) -> None:
    with pytest.raises(error, match=says):
        make().join(seeds, 0.0)


def test_a_new_member_knows_itself_and_waits_for_company() -> None:
    a = make(meta=b"role=db")

    assert a.name == "a"
    assert a.config == Config.lan()
    assert a.node == Node("a", address("a"), b"role=db", VERSIONS, 1, ALIVE)
    assert a.members == a.nodes == (a.node,)
    assert a.member("a") is a.node
    assert a.member("b") is None
    assert (a.incarnation, a.health, a.is_leaving, a.is_over) == (1, 0, False, False)
    assert a.poll() is None


def test_a_restart_begins_above_the_previous_incarnation() -> None:
    assert make(incarnation=41).incarnation == 42
    assert make(incarnation=INCARNATION_MAX - 1).incarnation == INCARNATION_MAX


def test_known_members_are_taken_for_alive_and_the_others_of_a_snapshot_are_not() -> None:
    snapshot = [node("b"), node("c", 3, DEAD), node("d", 3, LEFT), node("e", 2, SUSPECT), node("a")]

    a = make(known=snapshot, incarnation=6)

    assert [member.name for member in a.nodes] == ["b", "a"]
    assert a.incarnation == 7
    assert a.poll() is None


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"name": ""}, ValueError),
        ({"name": "a" * 513}, ValueError),
        ({"name": b"a"}, TypeError),
        ({"address": ("0.0.0.0", 7946)}, ValueError),
        ({"address": ("host.example", 7946)}, ValueError),
        ({"address": ("10.0.0.1", 0)}, ValueError),
        ({"incarnation": -1}, ValueError),
        ({"incarnation": INCARNATION_MAX + 1}, ValueError),
        ({"meta": bytes(513)}, PayloadTooLarge),
        ({"meta": "text"}, TypeError),
        ({"meta": bytes(512), "config": Config.lan(datagram_size=512)}, PayloadTooLarge),
        ({"now": math.nan}, ValueError),
        ({"now": math.inf}, ValueError),
    ],
)
def test_a_member_that_could_not_live_is_not_made(options: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        make(**options)


def test_metadata_that_no_packet_holds_is_refused_with_what_would_fit() -> None:
    with pytest.raises(PayloadTooLarge) as refusal:
        make(meta=bytes(512), config=Config.lan(datagram_size=512))

    fitting = refusal.value.limit
    assert 300 < fitting < 512
    with pytest.raises(PayloadTooLarge):
        make(meta=bytes(fitting + 1), config=Config.lan(datagram_size=512))
    assert make(meta=bytes(fitting), config=Config.lan(datagram_size=512)).node.meta == bytes(
        fitting
    )


# --- packets ---------------------------------------------------------------------------------


def test_three_pings_in_a_packet_are_answered_three_times() -> None:
    a = machine("a")

    outputs = hears(a, ping(1), ping(2), ping(3), now=0.0)

    assert outputs == [sent("b", ack(1)), sent("b", ack(2)), sent("b", ack(3))]


def test_one_packet_cannot_ask_for_an_answer_to_each_of_its_many_pings() -> None:
    a = machine("a")

    outputs = hears(a, *(ping(number) for number in range(20)), now=0.0)

    assert outputs[:16] == [sent("b", ack(number)) for number in range(16)]
    assert (
        outputs[16:]
        == [
            PacketRejected(address("b"), "too-many-pings", "the packet contains more than 16 pings")
        ]
        * 4
    )
    assert hears(a, ping(99), ping(100), now=0.0) == [sent("b", ack(99)), sent("b", ack(100))]


def test_gossip_attached_to_a_ping_for_another_name_is_ignored() -> None:
    """The previous owner of our address may have been a member of another cluster."""
    a = machine("a")

    assert hears(a, alive("m"), ping(1, to="z"), alive("n"), now=0.0) == [
        MemberJoined(alive("m")),
        PacketRejected(address("b"), "wrong-node", "wrong-node: the ping is addressed to z"),
    ]


def test_gossip_attached_to_the_ack_of_another_members_ping_is_ignored() -> None:
    """A member that was suspended responds to the previous owner of our address."""
    a = machine("a", knows="b")
    ours = next_probe(a)
    run(a, ours.at + 5.0)  # A late ack may carry valid gossip.

    assert hears(a, ack(ours.sequence - 1), alive("m"), now=ours.at + 5.0) == []
    assert hears(a, ack(ours.sequence), alive("n"), now=ours.at + 5.0) == [MemberJoined(alive("n"))]


def test_a_ping_for_another_name_is_not_answered() -> None:
    assert hears(machine("a"), ping(1, to="z"), now=0.0) == [
        PacketRejected(address("b"), "wrong-node", "wrong-node: the ping is addressed to z")
    ]


def test_a_ping_without_a_name_is_acked_at_its_source() -> None:
    a = machine("a")

    deliver(a, Ping(5, ""), source=("192.0.2.7", 1234), now=0.0)

    assert drain(a) == [sent(("192.0.2.7", 1234), ack(5))]


def test_a_payload_of_the_application_is_handed_on() -> None:
    assert hears(machine("a"), User(b"hello"), User(b""), now=0.0) == [
        MessageReceived(address("b"), b"hello", reliable=False),
        MessageReceived(address("b"), b"", reliable=False),
    ]


def test_unexpected_acks_and_nacks_are_ignored() -> None:
    assert hears(machine("a"), ack(1), nack(2), now=0.0) == []


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "empty"),
        (b"\x0d\x81\xa5Error\xa1x", "unknown-type"),
        (b"\x06", "unknown-type"),
        (bytes([200]), "unknown-type"),
        (b"\x00", "malformed"),
        (b"\x04\x80", "bad-name"),
        (b"\x07", "truncated"),
        (b"\x09\xff", "malformed"),
        (b"\x0c\0\0\0\0\x08x", "crc"),
        (b"\xf4\x03dc1\x08x", "label"),
    ],
)
def test_an_invalid_packet_is_rejected_with_its_reason(data: bytes, reason: str) -> None:
    a = machine("a")

    a.receive_datagram(data, address("b"), 1.0)

    (rejected,) = drain(a)
    assert isinstance(rejected, PacketRejected)
    assert (rejected.source, rejected.reason) == (address("b"), reason)
    assert a.stats.rejected == {reason: 1}


def test_a_bad_part_does_not_harm_the_others() -> None:
    a = machine("a")
    parts = [encode(ping(1)), b"\xc8", b"\x04\x80", encode(ping(2))]

    a.receive_datagram(encode_compound(parts) + b"", address("b"), 1.0)

    assert drain(a) == [
        sent("b", ack(1)),
        PacketRejected(address("b"), "unknown-type", "200"),
        PacketRejected(
            address("b"), "bad-name", "bad-name: a member name must have 1 to 512 bytes, not 0"
        ),
        sent("b", ack(2)),
    ]


def test_the_complete_parts_of_a_packet_that_was_cut_off_count() -> None:
    a = machine("a")
    data = encode(ping(1), ping(2), ping(3))

    a.receive_datagram(data[:-1], address("b"), 1.0)

    assert drain(a) == [
        PacketRejected(
            address("b"), "truncated", "1 parts of a compound message are empty or truncated"
        ),
        sent("b", ack(1)),
        sent("b", ack(2)),
    ]


@pytest.mark.parametrize("data", [bytearray(b"\x08x"), memoryview(b"\x08x"), "\x08x", None])
def test_only_bytes_are_taken(data: Any) -> None:
    a = machine("a")

    with pytest.raises(TypeError, match="data must be bytes"):
        a.receive_datagram(data, address("b"), 1.0)
    with pytest.raises(TypeError, match="data must be bytes"):
        a.stream_received(1, data, 1.0)
    assert a.dump() == machine("a").dump()


# --- time ------------------------------------------------------------------------------------


@pytest.mark.parametrize("now", [5.0, -math.inf])
def test_a_time_that_lies_behind_counts_as_the_newest_seen(now: float) -> None:
    a = machine("a", knows="b")
    a.handle_timeout(9.0)
    drain(a)

    a.receive_datagram(encode(ping(1)), address("b"), now)
    a.ping("b", now)
    a.handle_timeout(now)

    assert a.dump()["now"] == 9.0
    a.check_invariants()


def test_time_without_end_is_refused_everywhere_before_anything_changes() -> None:
    a = machine("a", knows="b")
    calls: list[tuple[str, tuple[Any, ...]]] = [
        ("handle_timeout", ()),
        ("receive_datagram", (encode(ping(1)), address("b"))),
        ("stream_accepted", (address("b"),)),
        ("stream_opened", (2,)),
        ("stream_received", (2, b"x")),
        ("stream_closed", (2,)),
        ("join", ([address("b")],)),
        ("leave", ()),
        ("update_meta", (b"x",)),
        ("update_ping_payload", (b"x",)),
        ("broadcast", (b"x",)),
        ("message", ("b", b"x")),
        ("ping", ("b",)),
    ]

    for method, args in calls:
        with pytest.raises(ValueError, match="now must be finite"):
            getattr(a, method)(*args, math.inf)

    assert a.dump() == machine("a", knows="b").dump()
    assert drain(a) == []


def test_an_early_timeout_does_nothing() -> None:
    a = machine("a", knows="b")
    due = a.next_timeout()
    assert due is not None

    a.handle_timeout(math.nextafter(due, 0.0))

    assert (drain(a), a.next_timeout()) == ([], due)


def test_a_pause_of_an_hour_suspects_no_member_and_fires_each_timer_once() -> None:
    names = "bcdefgh"
    a = machine("a", knows=names, gossip_interval=0.2, push_pull_interval=30.0, heal_interval=60.0)
    members = a.members
    asleep = next_probe(a).at  # A ping is in flight when the member is suspended.
    a.broadcast(b"before", asleep)
    awake = asleep + 3600.0

    a.handle_timeout(awake)
    outputs = drain(a)

    # One round of gossip, and one of helpers asked.
    assert [len(of(kind, outputs)) for kind in (Sent, OpenStream)] == [6, 0]
    assert of(Event, outputs) == [BroadcastFinished(1, BroadcastOutcome.SENT, 4)]
    assert a.members == members
    due = a.next_timeout()
    assert due is not None
    assert due > awake


# --- joining ---------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [[], [("10.0.0.2", 0)], [("", 7946)], ["10.0.0.2:7946"], [()]])
def test_a_join_needs_seeds_that_are_addresses(seeds: Any) -> None:
    a = machine("a", **IDLE)
    before = a.dump()

    with pytest.raises(ValueError, match=r"."):
        a.join(seeds, 1.0)

    assert a.dump() == before
    assert drain(a) == []


# --- vetoes ----------------------------------------------------------------------------------


def test_a_member_that_is_not_accepted_is_not_let_in_nor_gossiped() -> None:
    a = machine("a", options={"accept": lambda node: node.meta != b"evil"})

    outputs = hears(a, alive("b", meta=b"evil"), alive("c", meta=b"good"), now=0.0)

    assert outputs == [
        NodeRefused(alive("b", meta=b"evil"), "not-accepted"),
        MemberJoined(alive("c", meta=b"good")),
    ]
    assert news(a, 0.0) == (alive("c", meta=b"good"),)
    assert a.stats.rejected == {"not-accepted": 1}


def test_a_known_member_keeps_what_was_accepted() -> None:
    a = machine("a", options={"accept": lambda node: node.meta != b"evil"})
    hears(a, alive("b", 2), now=0.0)

    assert hears(a, alive("b", 3, meta=b"evil"), now=0.0) == [
        NodeRefused(alive("b", 3, meta=b"evil"), "not-accepted")
    ]
    assert a.member("b") == alive("b", 2)


@pytest.mark.parametrize(
    ("networks", "host", "allowed"),
    [
        (None, "192.0.2.1", True),
        (("10.0.0.0/8",), "10.9.8.7", True),
        (("10.0.0.0/8",), "192.0.2.1", False),
        (("10.0.0.0/8", "192.0.2.0/24"), "192.0.2.1", True),
        (("10.0.0.0/8",), "2001:db8::1", False),
        (("2001:db8::/32",), "2001:db8::1", True),
        (("2001:db8::/32",), "2001:db9::1", False),
        ((), "10.0.0.1", False),
    ],
)
def test_addresses_must_lie_in_the_allowed_networks(
    networks: tuple[str, ...] | None, host: str, allowed: bool
) -> None:
    a = machine("a", allowed_networks=networks)
    stranger = alive("b", at=(host, 7946))

    outputs = hears(a, stranger, now=0.0)

    refused = NodeRefused(stranger, "address-not-allowed")
    assert outputs == [MemberJoined(stranger) if allowed else refused]
    assert (a.member("b") is not None) == allowed


@pytest.mark.parametrize(
    ("stranger", "reason"),
    [
        (alive("b", versions=bytes([0, 5, 2, 0, 0, 0])), "bad-versions"),
        (alive("b", versions=bytes([3, 2, 2, 0, 0, 0])), "bad-versions"),
        (alive("b", at=("10.0.0.2", 0)), "bad-address"),
        (alive("b", meta=bytes(513)), "meta-too-large"),
    ],
)
def test_unknown_members_that_cannot_be_members_are_refused(stranger: Node, reason: str) -> None:
    a = machine("a")

    (output,) = hears(a, stranger, now=0.0)

    assert output == NodeRefused(stranger, reason)
    assert a.members == (a.node,)


def test_names_too_long_for_a_packet_are_refused() -> None:
    a = machine("a", datagram_size=512)
    longest = 503 - 128 - 1
    there = ("10.0.0.2", 7946)

    assert hears(a, alive("b" * (longest + 1), at=there), now=0.0) == [
        NodeRefused(alive("b" * (longest + 1), at=there), "name-too-large")
    ]
    assert hears(a, alive("b" * longest, at=there), now=0.0) == [
        MemberJoined(alive("b" * longest, at=there))
    ]


def test_a_full_table_rejects_new_members() -> None:
    a = machine("a", knows="b", members_max=2)

    assert hears(a, alive("c"), now=0.0) == [NodeRefused(alive("c"), "table-full")]
    assert of(MemberUpdated, hears(a, alive("b", 2, meta=b"new"), now=0.0)) != []


# --- looking at it ---------------------------------------------------------------------------


def test_one_call_dumps_the_whole_state_as_plain_values() -> None:
    a = machine("a", knows="bc", push_pull_interval=30.0)
    hears(a, suspect("b", by="c"), alive("d", 3, meta=b"\xff"), User(b"x"), now=1.0)
    a.broadcast(b"x", 1.0)
    a.ping("c", 1.0)
    a.join([address("e")], 1.0)
    a.receive_datagram(b"\xff", address("z"), 1.0)

    dump = a.dump()

    assert json.loads(json.dumps(dump)) == dump
    assert {key: dump[key] for key in ("name", "now", "incarnation", "health")} == {
        "name": "a",
        "now": 1.0,
        "incarnation": 1,
        "health": 0,
    }
    assert (dump["leaving"], dump["over"]) == (False, False)
    assert dump["next_timeout"] == a.next_timeout()
    assert (dump["pings_waiting"], dump["streams_open"]) == (1, 1)
    assert (dump["membership_queue"], dump["user_queue"]) == (2, 1)
    assert dump["remembered"] == []
    assert dump["members"]["d"] == {
        "state": "alive",
        "incarnation": 3,
        "address": "10.0.0.4:7946",
        "versions": list(VERSIONS),
        "meta": "ff",
        "since": None,
    }
    assert dump["members"]["b"]["since"] == 1.0
    assert dump["suspicions"] == {
        "b": {"suspected_by": "c", "confirmed_by": [], "since": 1.0, "deadline": 5.0}
    }
    assert dump["stats"]["rejected"] == {"unknown-type": 1}
    assert dump["stats"]["suspicions"] == 1


def test_a_dump_is_a_copy() -> None:
    a = machine("a", knows="b")
    a.dump()["stats"]["rejected"]["mine"] = 1
    a.dump()["members"].clear()

    assert a.stats.rejected == {}
    assert set(a.dump()["members"]) == {"a", "b"}


def test_packets_and_bytes_are_counted_both_ways() -> None:
    a = make(config=Config.lan(compression=False))
    data = encode(ping(1))

    a.receive_datagram(data, address("b"), 0.0)
    a.receive_datagram(b"\xff", address("b"), 0.0)
    sizes = [len(output.data) for output in of(SendDatagram, [a.poll()])]

    assert (a.stats.packets_received, a.stats.bytes_received) == (2, len(data) + 1)
    assert (a.stats.packets_sent, a.stats.bytes_sent) == (1, sum(sizes))


def test_the_default_config_is_the_lan_preset():
    assert Memberlist("a", None, rng=Random(1), now=0.0).config == Config.lan()
