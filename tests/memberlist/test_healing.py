"""Members reconnect after a partition that lasted longer than the records of dead members."""

from itertools import pairwise
from typing import Any

import pytest
from attrs import evolve

from memberlist import (
    CloseStream,
    Config,
    JoinFinished,
    MemberForgotten,
    MemberJoined,
    Memberlist,
    OpenStream,
    SeedOutcome,
    SendDatagram,
)
from memberlist.healing import ASKED_MAX, SEEDS_MAX
from memberlist.node import DEAD, LEFT, Address
from memberlist.testing import Cluster
from memberlist.wire.messages import Ping
from tests.memberlist.stream_vocabulary import Wire, push_pull, tells
from tests.memberlist.vocabulary import (
    Sent,
    ack_from,
    address,
    alive,
    dead,
    deliver,
    drain,
    hears,
    killed,
    left,
    machine,
    next_probe,
    node,
    of,
    suspect,
    timeline,
)

# A quarter of a minute to be forgotten in, a round each minute at most, and no probes.
HEALING: dict[str, Any] = {
    "gossip_to_the_dead_time": 15.0,
    "heal_interval": 60.0,
    "stream_timeout": 100.0,
    "probe_interval": 1e6,
}


def healer(*, knows: str = "", **changes: Any) -> Memberlist:
    return machine("a", knows=knows, **(HEALING | changes))


def searches(machine: Memberlist, until: float) -> list[tuple[float, str | Address]]:
    """Return the time and target (name or address) of each unanswered reconnection attempt."""
    tried: list[tuple[float, str | Address]] = []
    while (due := machine.next_timeout()) is not None and due <= until:
        machine.handle_timeout(due)
        waiting = drain(machine)
        while waiting:
            match waiting.pop(0):
                case Sent(_, (Ping(_, name),)):
                    tried.append((due, name))
                case OpenStream(stream, to):
                    tried.append((due, to))
                    machine.stream_closed(stream, due)
                    waiting += drain(machine)
    return tried


def whom(machine: Memberlist, until: float) -> set[str | Address]:
    return {who for _, who in searches(machine, until)}


def joined(machine: Memberlist, *seeds: Address, reached: bool = False) -> Memberlist:
    """Let a member have tried to join some seeds, and reached them or not."""
    machine.join(list(seeds), 0.0)
    for opening in of(OpenStream, drain(machine)):
        if reached:
            machine.stream_opened(opening.stream, 0.0)
            tells(machine, opening.stream, push_pull(node("b")), now=0.0)
        else:
            machine.stream_closed(opening.stream, 0.0)
    drain(machine)
    return machine


# --- lost members ----------------------------------------------------------------------------


def test_a_member_that_failed_and_was_forgotten_is_asked_by_name_with_one_small_packet() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)

    outputs = [
        output for _, output in timeline(a, 600.0) if not isinstance(output, MemberForgotten)
    ]

    assert len(outputs) > 8
    for output in outputs:
        assert isinstance(output, Sent)
        (ping,) = output.messages
        assert isinstance(ping, Ping)
        assert (output.to, ping.node, ping.source_name) == (address("c"), "c", "a")


def test_rounds_come_at_a_random_part_of_the_interval() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)

    times = [at for at, _ in searches(a, 1200.0)]

    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert all(30.0 <= gap <= 60.0 for gap in gaps)
    assert len(set(gaps)) == len(gaps)
    assert a.dump()["remembered"] == ["c"]


def test_a_lost_member_that_responds_to_its_name_exchanges_states() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)

    asked = next_probe(a)
    assert asked.node == "c"
    ack_from(a, "c", asked.sequence, now=asked.at)
    (opening,) = drain(a)
    assert isinstance(opening, OpenStream)
    assert opening.to == address("c")
    a.stream_opened(opening.stream, 80.0)
    drain(a)
    tells(a, opening.stream, push_pull(node("c"), node("d"), node("a")), now=80.0)

    assert drain(a) == [
        CloseStream(opening.stream),
        MemberJoined(node("c")),
        MemberJoined(node("d")),
    ]


def test_an_address_taken_by_another_member_is_not_contacted() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)
    hears(a, alive("replacement", at=address("c")), now=1.0)

    assert whom(a, 3600.0) == set()


def test_a_dead_member_in_the_table_is_asked_too() -> None:
    a = joined(healer(knows="bc", gossip_to_the_dead_time=1000.0), address("b"))
    hears(a, *killed("c", by="b"), now=0.0)

    assert whom(a, 900.0) == {"c"}
    assert a.member("c") == node("c", 1, DEAD)


def test_left_and_suspect_members_are_not_lost() -> None:
    a = joined(healer(knows="bcd", gossip_to_the_dead_time=1e6), address("b"))
    hears(a, left("c"), now=0.0)
    hears(a, suspect("d", by="b"), now=0.0)

    assert whom(a, 1200.0) == set()
    assert a.dump()["remembered"] == []


def test_a_member_that_came_back_is_no_longer_lost() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)
    assert whom(a, 300.0) == {"c"}

    hears(a, alive("c", 2), source="c", now=300.0)

    assert whom(a, 1200.0) == set()
    assert a.dump()["remembered"] == []


def test_a_cluster_without_failures_has_no_lost_members() -> None:
    a = healer(knows="bc")

    assert timeline(a, 9999.0) == []


@pytest.mark.slow
def test_the_larger_the_cluster_the_less_each_member_asks() -> None:
    """All of them together ask twice a round, three quarters of a minute on average."""
    asked = {}
    for size in (2, 20, 200):
        names = [f"m{number}" for number in range(size - 1)]
        a = machine("a", knows=[*names, "c"], remembered_time=1e6, **HEALING)
        hears(a, *killed("c", by="b"), now=0.0)
        asked[size] = len(searches(a, 90_000.0))

    assert asked[2] == pytest.approx(2000, rel=0.05)
    assert asked[20] == pytest.approx(200, rel=0.25)
    assert asked[200] == pytest.approx(20, rel=0.5)


def test_one_among_many_dead_is_asked_as_soon_as_one_among_few() -> None:
    names = [f"m{number}" for number in range(100)]
    a = machine("a", knows=["b", *names], **HEALING)
    for name in names:
        hears(a, *killed(name, by="b"), now=0.0)

    assert whom(a, 80.0) == set(names)


def test_a_round_asks_no_more_than_a_number() -> None:
    names = [f"m{number}" for number in range(ASKED_MAX + 50)]
    a = machine("a", knows=["b", *names], remembered_max=1000, **HEALING)
    for name in names:
        hears(a, *killed(name, by="b"), now=0.0)

    rounds = [at for at, _ in searches(a, 300.0)]

    assert {rounds.count(at) for at in rounds} == {ASKED_MAX}


# --- seeds -----------------------------------------------------------------------------------

NAMED = ("seed.example", 7946)


def test_a_host_name_is_resolved_again_now_and_then_even_in_company() -> None:
    """It may lead to another address by now, and only a driver can tell."""
    for reached in (False, True):
        a = joined(healer(knows="bc"), NAMED, reached=reached)

        assert whom(a, 1200.0) == {NAMED}


@pytest.mark.slow
def test_a_seed_is_not_flooded_however_many_have_it() -> None:
    contacts = {}
    for size in (2, 20, 200):
        names = [f"m{number}" for number in range(size - 1)]
        a = machine("a", knows=names, remembered_time=1e6, **HEALING)
        contacts[size] = len(searches(joined(a, NAMED), 90_000.0))

    assert contacts[2] == pytest.approx(2000, rel=0.05)
    assert contacts[20] == pytest.approx(200, rel=0.25)
    assert contacts[200] == pytest.approx(20, rel=0.5)


def test_a_seed_that_was_never_reached_is_tried_again_until_it_failed_for_too_long() -> None:
    a = joined(healer(knows="b", remembered_time=3600.0), address("x"), NAMED)

    assert whom(a, 3600.0) == {address("x"), NAMED}
    assert whom(a, 3700.0) <= {address("x"), NAMED}
    assert whom(a, 99_999.0) == set()


@pytest.mark.slow
def test_a_lone_member_never_gives_up_on_its_seeds() -> None:
    a = joined(healer(remembered_time=3600.0), address("x"), NAMED)

    assert whom(a, 9999.0) == {address("x"), NAMED}
    for at in (100_000.0, 100_100.0):
        assert {address("x"), NAMED} == whom(a, at)


def test_a_seed_that_was_reached_is_a_member_and_missed_by_its_name() -> None:
    a = joined(healer(knows="bc"), address("b"), ("::ffff:10.0.0.2", 7946), reached=True)
    assert whom(a, 1200.0) == set()

    hears(a, *killed("b", by="c"), now=1200.0)

    assert whom(a, 2400.0) == {"b"}


@pytest.mark.parametrize("host", ["10.0.0.2", "::ffff:10.0.0.2", "::FFFF:0A00:0002"])
def test_a_seed_that_is_a_live_member_is_not_missing_however_it_is_written(host: str) -> None:
    a = joined(healer(knows="b"), (host, 7946), address("a"))

    assert whom(a, 6000.0) == set()


def test_an_ipv6_seed_is_known_in_its_long_form() -> None:
    a = joined(healer(), ("2001:DB8:0:0:0:0:0:1", 7946))
    hears(a, alive("b", at=("2001:db8::1", 7946)), now=0.0)

    assert whom(a, 6000.0) == set()


def test_the_seeds_are_bounded_and_the_latest_are_kept() -> None:
    a = healer()
    seeds = [(f"10.2.0.{number}", 7946) for number in range(1, SEEDS_MAX + 2)]
    for seed in [*seeds[:SEEDS_MAX], seeds[0], seeds[SEEDS_MAX]]:
        joined(a, seed)

    assert whom(a, 100.0) == set(seeds) - {seeds[1]}


# --- members of an earlier life --------------------------------------------------------------


def test_a_named_seed_is_pinged_before_states_are_exchanged() -> None:
    a = healer()
    number = a.join([address("b"), address("c")], 0.0, names=["b", "c"])
    to_b, to_c = of(Sent, drain(a))
    assert [to_b.to, to_c.to] == [address("b"), address("c")]
    (ping,) = to_b.messages
    assert isinstance(ping, Ping)

    ack_from(a, "b", ping.sequence, now=0.1)
    (opening,) = drain(a)
    assert isinstance(opening, OpenStream)
    a.stream_opened(opening.stream, 0.2)
    tells(a, opening.stream, push_pull(node("b")), now=0.2)
    (finished,) = of(JoinFinished, [output for _, output in timeline(a, 5.0)])

    assert finished == JoinFinished(
        number,
        1,
        (SeedOutcome(address("b"), True, ""), SeedOutcome(address("c"), False, "unreachable")),
    )
    assert a.dump()["remembered"] == ["b", "c"]  # Until the next round finds b in the table.


def test_a_join_by_name_ends_with_a_leave() -> None:
    a = healer()
    number = a.join([address("b")] * 20, 0.0, names=["b"] * 20)

    a.leave(0.1)

    (finished,) = of(JoinFinished, drain(a))
    assert (finished.join, finished.contacted, len(finished.seeds)) == (number, 0, 20)
    assert {outcome.reason for outcome in finished.seeds} == {"left"}


def test_a_join_by_name_asks_no_more_than_may_wait() -> None:
    a = healer(pending_pings_max=4)

    a.join([address("b")] * 2000, 0.0, names=["b"] * 2000)
    (finished,) = of(JoinFinished, [output for _, output in timeline(a, 5.0)])

    assert [outcome.reason for outcome in finished.seeds].count("too-many-pings") == 1995


@pytest.mark.parametrize(
    ("seeds", "names"),
    [([address("b")], ["b", "c"]), ([NAMED], ["b"]), ([address("b")], [""]), ([address("b")], "b")],
)
def test_names_that_fit_no_seeds_are_refused(seeds: list[Address], names: Any) -> None:
    a = healer()

    with pytest.raises((ValueError, TypeError)):
        a.join(seeds, 0.0, names=names)

    assert drain(a) == []
    assert whom(a, 999.0) == set()


def test_a_join_may_be_tried_only_once() -> None:
    a = healer()

    a.join([address("b")], 0.0, remember=False)
    (opening,) = of(OpenStream, drain(a))
    a.stream_closed(opening.stream, 0.0)

    assert whom(a, 999.0) == set()


# --- limits and ends -------------------------------------------------------------------------


def test_healing_can_be_turned_off() -> None:
    a = joined(healer(knows="bc", heal_interval=0.0), address("d"))
    hears(a, *killed("c", by="b"), now=0.2)

    assert whom(a, 9999.0) == set()


def test_the_memory_of_the_missing_is_bounded_and_keeps_the_first_and_the_latest() -> None:
    """The network may split before or after a day on which members crash again and again."""
    a = healer(knows="bcdefgh", remembered_max=4)
    for at, name in enumerate("cdefgh"):
        hears(a, *killed(name, by="b"), now=float(at))

    timeline(a, 25.0)

    assert a.dump()["remembered"] == ["c", "d", "g", "h"]


def test_the_members_at_seeds_are_the_last_that_are_forgotten() -> None:
    a = joined(healer(knows="bcdef", remembered_max=2), address("e"))
    for at, name in enumerate("cdef"):
        hears(a, *killed(name, by="b"), now=float(at))

    timeline(a, 25.0)

    assert a.dump()["remembered"] == ["e", "f"]


def test_no_lost_member_is_remembered_when_the_limit_allows_none() -> None:
    a = healer(knows="bc", remembered_max=0)
    hears(a, *killed("c", by="b"), now=0.0)

    # The member is contacted while it is in the table, and never afterwards.
    assert whom(a, 9999.0) == set()
    assert a.dump()["remembered"] == []


def test_the_missing_are_given_up_after_a_time() -> None:
    a = healer(knows="bc", remembered_time=300.0)
    hears(a, *killed("c", by="b"), now=0.0)

    tried = searches(a, 9999.0)

    assert 225.0 < max(at for at, _ in tried) <= 315.0
    assert a.dump()["remembered"] == []


def test_a_member_lost_again_is_remembered_again() -> None:
    a = healer(knows="bcd", remembered_max=2)
    for at, (name, incarnation) in enumerate([("c", 1), ("d", 1)]):
        hears(a, *killed(name, incarnation, by="b"), now=float(at))
    timeline(a, 20.0)
    hears(a, alive("c", 2), source="c", now=20.0)
    hears(a, *killed("c", 2, by="b"), now=21.0)
    timeline(a, 40.0)

    assert a.dump()["remembered"] == ["d", "c"]


def test_a_leave_ends_the_search_and_a_rejoin_takes_it_up_again() -> None:
    a = healer(knows="bc")
    hears(a, *killed("c", by="b"), now=0.0)
    timeline(a, 20.0)
    hears(a, *killed("b", by="z"), now=20.0)
    hears(a, alive("d"), now=20.0)
    hears(a, left("d", 2), now=20.0)
    a.leave(21.0)
    drain(a)
    assert a.next_timeout() is None

    a.rejoin(1000.0)
    drain(a)

    assert whom(a, 1300.0) == {"b", "c"}


def test_the_application_may_name_members_to_search_for() -> None:
    a = healer()

    a.look_for("c", address("c"), 1.0)

    asked: Any = drain(a)[0]
    assert (asked.to, [type(part) for part in asked.messages]) == (address("c"), [Ping])
    assert a.members == (a.node,)
    ack_from(a, "c", asked.messages[0].sequence, now=1.1)
    assert [opening.to for opening in of(OpenStream, drain(a))] == [address("c")]


def test_a_name_is_asked_for_at_an_ip_only() -> None:
    a = healer()

    with pytest.raises(ValueError, match=r"'db\.example' is not an IP address: resolve the host"):
        a.look_for("c", ("db.example", 7946), 1.0)

    assert drain(a) == []


# --- forgetting ------------------------------------------------------------------------------


def test_a_forgotten_member_is_neither_known_nor_contacted() -> None:
    for at in (1.0, 100.0):  # in the table, and reaped
        a = joined(healer(knows="b"), address("c"))
        hears(a, alive("c", 1), now=0.0)
        hears(a, *killed("c", by="b"), now=0.0)
        searches(a, at)

        assert a.forget("c", at)

        assert drain(a) == ([MemberForgotten(node("c", 1, DEAD))] if at == 1.0 else [])
        assert a.member("c") is None
        assert whom(a, 9999.0) == set()
        assert not a.forget("c", 9999.0)


def test_a_left_member_can_be_forgotten_and_rejoins_as_new() -> None:
    a = healer(knows="bc")
    hears(a, left("c"), now=0.0)

    assert a.forget("c", 1.0)
    assert drain(a) == [MemberForgotten(node("c", 1, LEFT))]
    deliver(a, alive("c", 2), source="c", now=2.0)

    assert of(MemberJoined, drain(a)) == [MemberJoined(node("c", 2))]


def test_live_members_and_the_local_member_cannot_be_forgotten() -> None:
    a = healer(knows="bc")
    hears(a, suspect("c", by="b"), now=0.0)

    assert [a.forget(name, 1.0) for name in ("a", "b", "c", "x")] == [False] * 4
    assert len(a.members) == 3


# --- whole clusters --------------------------------------------------------------------------


class Named(Cluster):
    """Resolves `seed.example` whenever a stream is opened, as drivers do."""

    here = ""

    def route(self, name: str, output: Any) -> None:
        if type(output) is OpenStream and output.to == NAMED:
            output = evolve(output, to=(self.here, 7946))
        super().route(name, output)


@pytest.mark.slow
@pytest.mark.parametrize("clients", [1, 2, 4, 12])
def test_a_server_that_moved_behind_its_name_is_found_again(clients: int) -> None:
    cluster = Named(seed=2, trace=False)
    names = [cluster.add(name) for name in ["server", *(f"w{n}" for n in range(clients))]]
    cluster.here = cluster.address("server")[0]
    for name in names[1:]:
        cluster.call(name, "join", [NAMED])
    assert cluster.run_until(cluster.converged, 60.0)
    cluster.crash("server")
    cluster.run(60.0)

    cluster.restart("server", address=("10.9.9.9", 7946))  # It is the seed, and joins nobody.
    cluster.here = "10.9.9.9"

    assert cluster.run_until(cluster.converged, 600.0, every=1.0)


@pytest.mark.slow
@pytest.mark.parametrize("after", [4.0, 20.0, 60.0])
@pytest.mark.parametrize("size", [2, 5])
def test_clusters_stay_apart_when_an_address_goes_from_one_to_the_other(
    after: float, size: int
) -> None:
    cluster = Cluster(seed=int(after), trace=False)
    for group in "ab":
        for number in range(size):
            cluster.add(f"{group}{number}")
            if number:
                cluster.join(f"{group}{number}", f"{group}0")
    cluster.run(10.0)
    freed = cluster.address(f"a{size - 1}")
    cluster.crash(f"a{size - 1}")
    cluster.run(after)

    cluster.add("b-new", address=freed)
    cluster.join("b-new", "b0")
    cluster.run(200.0)

    for name, member in cluster.machines.items():
        assert {node.name[0] for node in member.members} == {name[0]}


@pytest.mark.slow
@pytest.mark.parametrize("count", [0, 120])
def test_a_split_among_many_dead_heals_as_fast_as_one_among_few(count: int) -> None:
    cluster = Cluster(seed=5, check=False, trace=False)
    names = cluster.start(4)
    for number in range(count):  # Declared dead at once: how that is detected is no part of it.
        gone = alive(f"pod{number}", 1, at=(f"10.7.0.{number + 1}", 7946))
        gone_dead = dead(f"pod{number}", by="z")
        for name in names:
            hears(cluster.machine(name), gone, gone_dead, now=cluster.now)
    cluster.run(60.0)
    cluster.partition(names[:2], names[2:])
    cluster.run(120.0)
    assert len(cluster.machine("n1").dump()["remembered"]) == count + 2

    cluster.heal()

    assert cluster.run_until(cluster.converged, 45.0)


@pytest.mark.slow
@pytest.mark.parametrize("size", [20, 60])
def test_a_dead_member_costs_a_cluster_a_few_packets_a_minute_whatever_its_size(size: int) -> None:
    """It is asked for by all together twice a round; rounds come 30 to 60 seconds apart."""
    asked: list[float] = []

    class Counting(Cluster):
        def route(self, name: str, output: Any) -> None:
            if type(output) is SendDatagram and output.to == gone:
                asked.append(self.now)
            super().route(name, output)

    quiet = Config.lan(probe_interval=100.0, gossip_to_the_dead_time=10.0, push_pull_interval=0.0)
    cluster = Counting(seed=size, config=quiet, check=False, trace=False)
    names = cluster.start(size)
    gone = cluster.address("n2")
    cluster.crash("n2")
    for accusation in (suspect("n2", by="z"), dead("n2", by="z")):
        for name in names:
            if name != "n2":
                hears(cluster.machine(name), accusation, now=cluster.now)
        cluster.run(20.0)
    asked.clear()

    cluster.run(3000.0)

    assert len(asked) == pytest.approx(2 * 3000 / 45, rel=0.2)
    assert cluster.connections.opened == 0


@pytest.mark.slow
@pytest.mark.parametrize("healing", [True, False])
def test_halves_that_forgot_each_other_come_together_only_by_healing(healing: bool) -> None:
    changes: dict[str, Any] = {
        "gossip_interval": 0.2,
        "gossip_to_the_dead_time": 30.0,
        "heal_interval": 60.0 if healing else 0.0,
        "push_pull_interval": 30.0,
    }
    wire = Wire(*(machine(name, seed=seed, **changes) for seed, name in enumerate("ab")))
    wire.machines[address("a")].join([address("b")], 0.0)
    wire.pump()
    wire.run(5.0)
    assert [len(wire[name].members) for name in "ab"] == [2, 2]

    wire.separate("a", "b")
    wire.run(600.0)
    assert [len(wire[name].nodes) for name in "ab"] == [1, 1]

    wire.cut.clear()
    wire.run(200.0)

    assert [len(wire[name].members) for name in "ab"] == ([2, 2] if healing else [1, 1])


def test_healing_asks_for_members_and_does_not_resurrect_the_dead() -> None:
    # The other side still gossips c's state from when c died.
    a = healer(knows="bcd")
    hears(a, *killed("c", 1, by="b"), now=0.0)
    hears(a, *killed("d", 1, by="b"), now=10.0)
    timeline(a, 20.0)
    assert a.dump()["remembered"] == ["c"]

    deliver(a, alive("d", 1), source="e", now=20.0)

    assert of(MemberJoined, drain(a)) == []
    assert a.member("d") == node("d", 1, DEAD)
