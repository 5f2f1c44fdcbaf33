"""Tables in one process share records to save memory, with no visible effect."""

import random
import tracemalloc

import pytest

from memberlist import Config, Memberlist, Node
from memberlist.members import MemberTable
from memberlist.rosters import NOBODY, Directory, SharedNames
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.vocabulary import node


def learned(nodes: list[Node], seed: int = 1) -> MemberTable:
    """Return the member table of `a` after adding the given members one by one."""
    members = MemberTable(node("a"), NOBODY, random.Random(seed))
    members.add(nodes)
    members.settle()
    return members


@pytest.mark.slow
def test_tables_that_learned_of_the_same_members_share_them() -> None:
    nodes = [node(f"n{index}") for index in range(2000)]
    first = learned(nodes)

    tracemalloc.start()
    # Each in an order of its own, and some know a few more or a few less.
    tables = [learned(random.Random(seed).sample(nodes, 1990), seed) for seed in range(10)]
    taken, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert [len(members) for members in (first, *tables)] == [2001, *[1991] * 10]
    assert taken / 10 < 12_000  # a dict and a list of its own would take 100,000 bytes


def history(nodes: list[Node]) -> list[object]:
    """Return what is seen of a table while hundreds of members come and go."""
    members, rng = learned(nodes[:200]), random.Random(2)
    seen: list[object] = []
    for step in range(300):
        newcomer, other = nodes[200 + step], rng.choice(nodes[: 200 + step])
        members.store(newcomer, step)
        if other.name in members:
            members.remove(other.name)
        else:
            members.store(other, step)
        probed = members.next_probe()
        seen += [probed, members.sample(3), list(members), members.not_alive()]
        if step in (100, 110, 280):
            members.settle()
        members.check_invariants()
    return seen


@pytest.mark.slow
def test_a_table_behaves_identically_whatever_others_have(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("memberlist.members._SHARED_FROM", 100)
    nodes = [node(f"n{index}") for index in range(500)]
    shuffled = random.Random(3).sample(nodes, 500)

    alone = history(shuffled)
    others = [learned(shuffled[:size]) for size in (190, 199, 205, 300, 330)]

    assert history(shuffled) == alone
    assert len(others) == 5  # They lived until now.


def test_members_of_a_large_table_come_in_the_order_of_their_names() -> None:
    nodes = [node(f"n{index}") for index in range(1024)]

    members = learned(nodes[::-1])
    members.add([node("b")])

    expected = sorted(each.name for each in nodes)
    assert [each.name for each in members] == ["a", "b", *expected]


def test_a_member_shares_what_it_learned_when_its_next_exchange_is_due() -> None:
    nodes = [node(f"n{index}") for index in range(1023, 0, -1)]
    machine = Memberlist("a", ("10.0.0.1", 7946), Config.lan(), rng=random.Random(1), now=0.0)
    stream = machine.stream_accepted(("10.0.0.2", 7946), 0.0)
    machine.stream_received(stream, encode_push_pull(False, nodes, b""), 0.0)
    assert [each.name for each in machine.members] == ["a", *(each.name for each in nodes)]

    machine.handle_timeout(300.0)

    names = [each.name for each in machine.nodes]
    assert names == sorted(names)
    machine.check_invariants()


@pytest.mark.slow
def test_shared_names_support_more_than_65536_entries() -> None:
    directory = Directory({str(number): node("n") for number in range(1 << 16)})
    names = SharedNames(directory)

    names.append("one more")
    names.append("7")

    assert (len(names), names[65535], names[65536], names[65537]) == (
        65538,
        "65535",
        "one more",
        "7",
    )
    names.drop(65537)
    names.drop(0)
    assert (len(names), names[0]) == (65536, "one more")
    assert list(SharedNames(directory, ["new", "65535"])) == ["new", "65535"]
