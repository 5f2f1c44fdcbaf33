"""Events that report network problems and name their cause."""

from typing import Any

import pytest
from attrs import evolve

from memberlist import (
    AccusationRefuted,
    AddressUnreachable,
    Config,
    DatagramsBlocked,
    JoinFinished,
    Memberlist,
    MemberlistLeft,
    MemberUpdated,
    NameConflict,
    PayloadTooLarge,
)
from memberlist.testing import Birth, Cluster, make_memberlist
from memberlist.wire.messages import Dead
from tests.memberlist.vocabulary import (
    address,
    alive,
    deliver,
    drain,
    hears,
    machine,
    news,
    next_probe,
    of,
    run,
    sent,
)

NOWHERE = ("192.0.2.9", 7946)
ELSEWHERE = ("10.9.9.9", 7946)


class Firewall(Cluster):
    """Drops every datagram from and to `n2`; streams pass."""

    def send(self, source: str, to: str, method: str, args: tuple[Any, ...]) -> None:
        if method != "receive_datagram" or "n2" not in (source, to):
            super().send(source, to, method, args)


@pytest.mark.slow
def test_a_member_reachable_only_by_stream_is_reported_at_each_probe() -> None:
    cluster = Firewall(seed=2)
    names = cluster.start(4)

    cluster.run(60.0)

    for name in names:
        told = {event.probe.node for event in cluster.events(DatagramsBlocked, at=name)}
        assert told == (set(names) - {"n2"} if name == "n2" else {"n2"})
        needed = cluster.machine(name).stats.stream_pings_needed
        assert len(cluster.events(DatagramsBlocked, at=name)) == needed
    assert cluster.converged()


# --- an unreachable advertised address -------------------------------------------------------


def announcing_nowhere(birth: Birth) -> Memberlist:
    """Make `n3` announce an address at which it isn't reached, as behind a missing mapping."""
    return make_memberlist(evolve(birth, address=NOWHERE) if birth.name == "n3" else birth)


def test_a_member_that_is_unreachable_at_its_address_is_notified() -> None:
    cluster = Cluster(announcing_nowhere, seed=1, check=False)
    for name in ("n1", "n2", "n3", "n4"):
        cluster.add(name)
        if name != "n1":
            cluster.join(name, "n1")

    cluster.run(120.0)

    told = [(name, event.address) for _, name, event in cluster.trace if is_unreachable(event)]
    assert set(told) == {("n3", NOWHERE)}


def is_unreachable(event: Any) -> bool:
    return type(event) is AddressUnreachable


def test_a_claim_against_a_reachable_member_does_not_report_its_address() -> None:
    cluster = Cluster(seed=1)
    cluster.start(5)
    cluster.pause("n2")
    cluster.run(4.0)
    cluster.resume("n2")
    cluster.run(30.0)

    assert cluster.events(AccusationRefuted, at="n2") != []
    assert cluster.events(AddressUnreachable) == []


# --- our own address changed -----------------------------------------------------------------


def test_a_laptop_that_woke_up_elsewhere_continues_under_its_new_address() -> None:
    cluster = Cluster(seed=3, check=False)
    cluster.start(5)
    cluster.run(5.0)
    before = cluster.machine("n2").members

    cluster.move("n2", ELSEWHERE)
    assert cluster.run_until(lambda: cluster.events(AddressUnreachable, at="n2") != [], 120.0)
    cluster.call("n2", "update_address", ELSEWHERE)

    assert cluster.run_until(cluster.converged, 90.0)
    assert {node.name for node in cluster.machine("n2").members} == {node.name for node in before}
    assert cluster.machine("n1").member("n2").address == ELSEWHERE
    assert cluster.events(NameConflict) == []


def test_a_new_address_is_announced_under_a_new_incarnation_and_used_for_answers() -> None:
    a = machine("a", knows="bc", options={"incarnation": 4, "meta": b"m"})

    a.update_address(ELSEWHERE, 1.0)

    assert drain(a) == []
    assert a.node == alive("a", 6, at=ELSEWHERE, meta=b"m")
    assert len(a.members) == 3
    assert news(a, 1.0) == (a.node,)
    assert next_probe(a).packet.messages[0].source == ELSEWHERE  # type: ignore[union-attr]


def test_others_take_the_new_address_for_an_update_once_the_old_one_is_silent() -> None:
    cluster = Cluster(seed=3, check=False)
    cluster.start(5)
    cluster.run(5.0)

    cluster.move("n2", ELSEWHERE)
    cluster.call("n2", "update_address", ELSEWHERE)

    assert cluster.run_until(cluster.converged, 10.0)
    assert len(cluster.events(MemberUpdated, about="n2")) == 4


def test_a_new_address_is_accepted_though_the_old_one_still_answers() -> None:
    """As after a member got a public address beside its private one."""
    cluster = Cluster(seed=3, check=False)
    cluster.start(5)
    cluster.run(5.0)

    cluster.answer_at("n2", ELSEWHERE)
    cluster.call("n2", "update_address", ELSEWHERE)

    assert cluster.run_until(lambda: addresses_of("n2", cluster) == {ELSEWHERE}, 10.0)
    assert cluster.events(NameConflict, at="n2") == []


def addresses_of(name: str, cluster: Cluster) -> set[Any]:
    """Return the addresses that all members have for one member."""
    return {machine.member(name).address for machine in cluster.machines.values()}


def test_the_local_record_from_before_a_move_is_marked_as_left() -> None:
    a = machine("a", knows="b")
    before = a.node
    a.update_address(ELSEWHERE, 1.0)
    drain(a)

    told = hears(a, before, source="b", now=1.1)

    assert told == [sent("b", Dead(1, "a", "a")), sent("b", a.node)]


def test_a_member_that_left_rejoins_with_its_new_address() -> None:
    a = machine("a", knows="b", probe_interval=1e6)
    a.leave(1.0, timeout=1.0)
    assert of(MemberlistLeft, run(a, 2.0)) != []

    a.update_address(ELSEWHERE, 3.0)
    assert drain(a) == []
    a.check_invariants()
    a.rejoin(4.0)

    assert news(a, 4.0) == (a.node,)
    assert (a.node.address, a.node.state) == (ELSEWHERE, alive("a").state)


@pytest.mark.parametrize(
    ("wrong", "error", "words"),
    [
        (("0.0.0.0", 7946), ValueError, "peers cannot reach"),
        (("db.example", 7946), ValueError, "db.example"),
        (("10.0.0.1", 0), ValueError, "port"),
    ],
)
def test_a_new_address_must_be_one(wrong: Any, error: type[Exception], words: str) -> None:
    a = machine("a", knows="b")
    before = a.dump()

    with pytest.raises(error, match=words):
        a.update_address(wrong, 1.0)

    assert a.dump() == before


def test_a_longer_address_must_leave_room_for_the_metadata() -> None:
    a = machine("a", datagram_size=512)
    with pytest.raises(PayloadTooLarge) as refused:
        a.update_meta(bytes(512), 0.0)
    a.update_meta(bytes(refused.value.limit), 0.0)

    with pytest.raises(PayloadTooLarge):
        a.update_address(("2001:db8::1", 7946), 1.0)

    assert a.node.address == address("a")


# --- a seed that is full ---------------------------------------------------------------------


def test_a_seed_reports_that_it_is_full() -> None:
    cluster = Cluster(seed=1, config=Config.lan(streams_max=1), latency=(0.01, 0.01))
    for name in ("n1", "n2", "n3"):
        cluster.add(name)

    cluster.join("n2", "n1")
    cluster.join("n3", "n1")
    cluster.run(1.0)

    outcomes = [event.seeds[0].reason for event in cluster.events(JoinFinished)]
    assert sorted(outcomes) == ["", "too many streams at once, try again"]


def test_two_claims_in_one_packet_do_not_report_the_address_as_unreachable() -> None:
    a = machine("a", knows="bc")

    deliver(a, Dead(1, "a", "b"), Dead(2, "a", "c"), now=0.0)

    outputs = drain(a)
    assert len(of(AccusationRefuted, outputs)) == 2
    assert of(AddressUnreachable, outputs) == []
