"""Updates propagate between several manually connected members."""

import random
from typing import Any

import pytest

from memberlist import (
    BroadcastFinished,
    BroadcastOutcome,
    Config,
    JoinFinished,
    Keyring,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberlistLeft,
    MemberUpdated,
    MergeRefused,
    MessageDelivered,
    MessageReceived,
    NameConflict,
    NodeRefused,
    PacketRejected,
    PingCompleted,
    UserStateReceived,
)
from memberlist.node import LEFT
from tests.memberlist.stream_vocabulary import Wire, accepts, push_pull, tells
from tests.memberlist.vocabulary import (
    address,
    drain,
    finished,
    machine,
    make,
    node,
    of,
)

KEY, NEW_KEY = bytes(16), bytes(range(32))


def cluster(*names: str, options: dict[str, dict[str, Any]] | None = None, **changes: Any) -> Wire:
    """Return members that gossip and have all joined the first one."""
    talking: dict[str, Any] = {"gossip_interval": 0.2}
    members = [
        machine(name, seed=seed, fresh=True, options=(options or {}).get(name), **talking | changes)
        for seed, name in enumerate(names)
    ]
    wire = Wire(*members)
    for name in names[1:]:
        wire.call(name, "join", [address(names[0])])
    wire.run(5.0)
    return wire


def names_at(wire: Wire, name: str) -> list[str]:
    return sorted(member.name for member in wire[name].members)


def test_members_that_join_one_seed_all_come_to_know_each_other() -> None:
    wire = cluster("a", "b", "c", "d")

    assert [names_at(wire, name) for name in "abcd"] == [["a", "b", "c", "d"]] * 4
    assert sorted(event.node.name for event in wire.heard("a", MemberJoined)) == ["b", "c", "d"]
    assert [event.contacted for event in wire.heard("d", JoinFinished)] == [1]
    assert [wire[name].health for name in "abcd"] == [0, 0, 0, 0]


def test_members_live_at_ipv6_addresses_too() -> None:
    there, here = ("2001:DB8::000a", 7946), ("2001:db8::b", 7946)
    a = make(address=there, config=Config.lan(push_pull_interval=0.0))
    b = make(name="b", address=here, rng=random.Random(2))
    wire = Wire(a, b)

    b.join([("2001:db8::a", 7946)], 0.0)
    wire.pump()
    wire.run(30.0)

    assert [member.address for member in b.members] == [here, ("2001:db8::a", 7946)]
    assert [member.name for member in a.members] == ["a", "b"]
    assert (a.health, b.health) == (0, 0)
    assert of((NameConflict, MemberFailed), wire.events["a"] + wire.events["b"]) == []


def test_a_leave_is_seen_as_a_leave_and_a_return_as_a_join() -> None:
    wire = cluster("a", "b", "c")
    wire.heard("a")

    wire.call("c", "leave")
    wire.run(5.0)

    assert wire.heard("c", MemberlistLeft) == [MemberlistLeft(told=True)]
    assert wire.heard("a", (MemberLeft, MemberFailed)) == [MemberLeft(node("c", 1, LEFT))]

    wire.call("c", "rejoin")
    wire.run(5.0)

    assert wire.heard("a", (MemberJoined, MemberFailed)) == [MemberJoined(node("c", 2))]
    assert [names_at(wire, name) for name in "abc"] == [["a", "b", "c"]] * 3


def test_a_member_that_left_may_rejoin_from_another_address_immediately() -> None:
    wire = cluster("a", "b", "c")
    wire.call("c", "leave")
    wire.run(5.0)
    wire.remove("c")
    wire.heard("a")

    moved = make(name="c", address=address("m"), incarnation=1, now=wire.now)
    wire.add(moved)
    moved.join([address("b")], wire.now)
    wire.run(5.0)

    assert wire.heard("a", MemberJoined) == [MemberJoined(node("c", 2, at=address("m")))]


def test_new_metadata_reaches_every_member_once() -> None:
    wire = cluster("a", "b", "c")

    wire.call("b", "update_meta", b"new")
    wire.run(5.0)

    for name in "ac":
        assert wire.heard(name, MemberUpdated) == [
            MemberUpdated(node("b", 2, meta=b"new"), node("b"))
        ]


def test_a_broadcast_reaches_every_member_and_its_outcome_is_reported() -> None:
    wire = cluster("a", "b", "c", "d", retransmit_mult=8)

    number = wire.call("a", "broadcast", b"hello")
    wire.run(5.0)

    for name in "bcd":
        assert set(wire.heard(name, MessageReceived)) == {
            MessageReceived(address("a"), b"hello", reliable=False)
        }
    assert wire.heard("a", (BroadcastFinished, MessageReceived)) == [
        BroadcastFinished(number, BroadcastOutcome.SENT, 8)
    ]


def test_direct_messages_arrive_both_ways() -> None:
    wire = cluster("a", "b")

    wire.call("a", "message", "b", b"quick")
    number = wire.call("a", "message", "b", bytes(100_000), reliable=True)
    wire.call("b", "message", "b", b"to myself", reliable=True)

    assert wire.heard("b", MessageReceived) == [
        MessageReceived(address("a"), b"quick", reliable=False),
        MessageReceived(address("a"), bytes(100_000), reliable=True),
        MessageReceived(address("b"), b"to myself", reliable=True),
    ]
    assert wire.heard("a", MessageDelivered) == [MessageDelivered(number, "b")]


def test_ping_payloads_travel_both_ways() -> None:
    wire = cluster("a", "b")
    for name in "ab":
        wire.call(name, "update_ping_payload", b"at " + name.encode())
        wire.heard(name)

    wire.run(5.0)

    assert {(event.node, event.payload) for event in wire.heard("a", PingCompleted)} == {
        ("b", b"at b")
    }
    assert {(event.node, event.payload) for event in wire.heard("b", PingCompleted)} == {
        ("a", b"at a")
    }


def test_user_states_travel_both_ways_with_a_join() -> None:
    options = {
        name: {"user_state": lambda join, name=name: f"{name} {join}".encode()} for name in "ab"
    }
    wire = cluster("a", "b", options=options)

    assert wire.heard("a", UserStateReceived) == [
        UserStateReceived(address("b"), b"b True", join=True)
    ]
    assert wire.heard("b", UserStateReceived) == [
        UserStateReceived(address("a"), b"a True", join=True)
    ]


def test_a_join_may_be_vetoed() -> None:
    def nobody(_: object) -> bool:
        return False

    vetoed = cluster(*"ab", options={name: {"accept_merge": nobody} for name in "ab"})
    refused = [MergeRefused(address(other), "not-accepted") for other in "ba"]

    assert [names_at(vetoed, name) for name in "ab"] == [["a"], ["b"]]
    assert [vetoed.events[name][0] for name in "ab"] == refused
    (join,) = vetoed.heard("b", JoinFinished)
    assert (join.contacted, join.seeds[0].reason) == (0, "not-accepted")


def test_a_member_that_rejects_all_others_stays_alone() -> None:
    wire = cluster(*"ab", options={"a": {"accept": lambda node: node.name == "a"}})

    assert names_at(wire, "a") == ["a"]
    assert {event.reason for event in wire.heard("a", NodeRefused)} == {"not-accepted"}


def test_every_member_detects_a_crash() -> None:
    wire = cluster("a", "b", "c")
    wire.remove("c")

    wire.run(60.0)

    for name in "ab":
        (failed,) = wire.heard(name, MemberFailed)
        assert (failed.node.name, failed.declared_by in "ab") == ("c", True)
        assert failed.evidence is not None


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        ({"label": b"dc1"}, {"label": b"dc2"}),
        ({"label": b"dc1"}, {}),
        ({}, {"label": b"dc1"}),
    ],
)
def test_clusters_of_other_labels_do_not_mix(ours: Any, theirs: Any) -> None:
    a = make(config=Config.lan(**ours))
    b = make(name="b", address=address("b"), config=Config.lan(**theirs), rng=random.Random(2))
    wire = Wire(a, b)

    b.join([address("a")], 0.0)
    wire.pump()
    b.message(address("a"), b"hello", 0.0)
    wire.pump()

    assert (len(a.members), len(b.members)) == (1, 1)
    assert wire.heard("b", JoinFinished)[0].contacted == 0
    assert [event.reason for event in wire.heard("a", PacketRejected)] == ["label"]


def test_a_label_works_together_with_encryption() -> None:
    options = {name: {"keyring": Keyring([KEY])} for name in "abc"}

    wire = cluster("a", "b", "c", label=b"dc1", compression=True, options=options)

    assert [names_at(wire, name) for name in "abc"] == [["a", "b", "c"]] * 3
    assert all(data[:6] == b"\xf4\x03dc1\x01" for _, _, data in wire.packets)


def test_a_packet_with_the_wrong_key_is_rejected_harmlessly() -> None:
    options = {"a": {"keyring": Keyring([KEY])}, "b": {"keyring": Keyring([NEW_KEY])}}

    wire = cluster("a", "b", options=options)
    wire.call("b", "message", address("a"), b"hello")

    assert [names_at(wire, name) for name in "ab"] == [["a"], ["b"]]
    assert [event.reason for event in wire.heard("a", PacketRejected)] == ["decrypt"]


@pytest.mark.parametrize(("ours", "theirs"), [(2, 1), (2, 3), (3, 2), (3, 1), (5, 1)])
def test_members_of_all_protocol_versions_live_together(ours: int, theirs: int) -> None:
    keys = {name: {"keyring": Keyring([KEY])} for name in "ab"}
    a = machine("a", fresh=True, protocol_version=ours, options=keys["a"])
    b = machine("b", seed=2, fresh=True, protocol_version=theirs, options=keys["b"])
    wire = Wire(a, b)

    b.join([address("a")], 0.0)
    wire.pump()
    wire.run(30.0)

    assert [names_at(wire, name) for name in "ab"] == [["a", "b"]] * 2
    assert (a.health, b.health) == (0, 0)


def test_applications_whose_protocols_do_not_overlap_are_refused() -> None:
    a = machine("a", fresh=True, app_versions=(1, 2, 2))
    b = machine("b", seed=2, fresh=True, app_versions=(3, 4, 3))
    wire = Wire(a, b)

    b.join([address("a")], 0.0)
    wire.pump()

    assert [names_at(wire, name) for name in "ab"] == [["a"], ["b"]]
    assert len(wire.heard("a", MergeRefused)) == 1
    assert (
        wire.heard("b", JoinFinished)[0]
        .seeds[0]
        .reason.startswith("a member's application version")
    )


@pytest.mark.slow
def test_encryption_is_rolled_out_in_four_steps_without_a_gap() -> None:
    # One member at a time: keys but neither check; then send; then insist.
    names = "abc"
    keyrings = {name: Keyring() for name in names}
    steps: list[dict[str, Any]] = [
        {"verify_incoming": False, "verify_outgoing": False},
        {"verify_incoming": False, "verify_outgoing": True},
        {"verify_incoming": True, "verify_outgoing": True},
    ]
    wire = cluster(*names, options={name: {"keyring": keyrings[name]} for name in names})

    for step in steps:
        for name in names:
            old = wire[name]
            keyrings[name] = Keyring([KEY])
            wire.remove(name)
            new = machine(
                name,
                fresh=True,
                seed=9,
                now=wire.now,
                gossip_interval=0.2,
                knows=[member for member in old.members if member.name != name],
                options={"keyring": keyrings[name], "incarnation": old.incarnation},
                **step,
            )
            wire.add(new)
            wire.call(name, "join", [address(other) for other in names if other != name])
            wire.run(10.0)

            assert [names_at(wire, each) for each in names] == [["a", "b", "c"]] * 3
            for each in names:
                assert wire.heard(each, (MemberFailed, PacketRejected, MergeRefused)) == []

    wire.packets.clear()
    wire.run(10.0)
    assert {data[0] for _, _, data in wire.packets} == {1}


def test_keys_rotate_while_all_members_run() -> None:
    keyrings = {name: Keyring([KEY]) for name in "abc"}
    wire = cluster("a", "b", "c", options={name: {"keyring": keyrings[name]} for name in "abc"})

    for change in ("add", "use"):
        for name in "abc":
            getattr(keyrings[name], change)(NEW_KEY)
            wire.run(3.0)
    for name in "abc":
        keyrings[name].remove(KEY)
        wire.run(3.0)

    assert [names_at(wire, name) for name in "abc"] == [["a", "b", "c"]] * 3
    assert [wire[name].health for name in "abc"] == [0, 0, 0]
    for name in "abc":
        assert wire.heard(name, (PacketRejected, MemberFailed)) == []


def test_a_member_may_start_without_keys_and_encrypt_from_the_first_one_on() -> None:
    keyrings = {name: Keyring() for name in "ab"}
    wire = cluster("a", "b", options={name: {"keyring": keyrings[name]} for name in "ab"})
    assert names_at(wire, "a") == ["a", "b"]
    wire.packets.clear()

    for keyring in keyrings.values():
        keyring.add(KEY)
    wire.run(5.0)

    assert {data[0] for _, _, data in wire.packets} == {1}
    assert names_at(wire, "a") == ["a", "b"]


def test_a_member_accepts_a_stream_again_after_it_came_back() -> None:
    a = finished()
    a.rejoin(10.0)
    drain(a)

    number = accepts(a, "b", now=10.0)
    tells(a, number, push_pull(node("d")), now=10.0)

    assert number == 1
    assert of(MemberJoined, drain(a)) == [MemberJoined(node("d"))]
