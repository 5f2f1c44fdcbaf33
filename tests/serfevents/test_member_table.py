"""The member table: lookup by name and address, random selection, and consistency."""

import random
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from serfevents import Status
from serfevents.member_table import Entry, MemberTable, is_active
from tests.serfevents.vocabulary import ALIVE, FAILED, LEAVING, LEFT, VERSIONS, address, meta


def table_of(names: str) -> MemberTable:
    made = MemberTable()
    for name in names:
        made.add(name, address(name), meta(role=name), VERSIONS)
    return made


def entry(made: MemberTable, name: str) -> Entry:
    found = made.get(name)
    assert found is not None
    return found


def names(entries: list[Entry]) -> list[str]:
    return [each.member.name for each in entries]


def test_a_member_is_found_by_name_and_address() -> None:
    table = table_of("abc")

    assert entry(table, "b").member.tags == {"role": "b"}
    assert table.at(address("b")) is entry(table, "b")
    assert table.get("z") is None
    assert table.at(address("z")) is None
    assert names(list(table)) == ["a", "b", "c"]


def test_a_member_that_moved_is_found_at_its_new_address_only() -> None:
    table = table_of("ab")

    moved = table.update(entry(table, "b"), address("y"), meta(), VERSIONS)

    assert moved
    assert table.at(address("b")) is None
    assert table.at(address("y")) is entry(table, "b")
    assert not table.update(entry(table, "b"), address("y"), meta(), VERSIONS)


def test_of_two_at_one_address_the_newer_is_found_and_the_older_does_not_take_it_along() -> None:
    table = table_of("ab")
    table.add("c", address("b"), meta(), VERSIONS)

    table.remove(entry(table, "b"))

    assert table.at(address("b")) is entry(table, "c")


def test_the_failed_and_the_left_are_listed() -> None:
    table = table_of("abcd")

    table.set_status(entry(table, "b"), FAILED)
    table.set_status(entry(table, "c"), FAILED)
    table.set_status(entry(table, "b"), LEFT)
    table.set_status(entry(table, "b"), LEFT)
    table.set_status(entry(table, "d"), LEAVING)

    assert (list(table.failed), list(table.left)) == (["c"], ["b"])
    assert table.active_count == 2
    assert [is_active(each) for each in table] == [True, False, False, True]


def test_random_selection_picks_distinct_matching_members(seed: int) -> None:
    table = table_of("abcdefgh")
    rng = random.Random(seed)

    for count in range(10):
        picked = names(table.sample(count, rng, lambda each: each.member.name > "c"))
        assert len(picked) == len(set(picked)) == min(count, 5)
        assert min(picked, default="z") > "c"


def test_random_selection_finds_the_only_matching_member(seed: int) -> None:
    table = table_of("abcdefghijklmnop")

    picked = table.sample(2, random.Random(seed), lambda each: each.member.name == "k")

    assert names(picked) == ["k"]


def test_equal_records_are_one_object() -> None:
    made = [MemberTable().add("a", address("a"), meta(), VERSIONS).member for _ in range(2)]

    assert made[0] is made[1]


def test_the_lists_of_members_are_built_once_for_each_change() -> None:
    table = table_of("ab")
    b = entry(table, "b")
    changes = [
        lambda: table.add("c", address("c"), meta(), VERSIONS),
        lambda: table.update(b, address("b"), meta(), VERSIONS),
        lambda: table.set_status(b, LEAVING),
        lambda: table.remove(entry(table, "a")),
    ]

    for change in changes:
        members, alive = table.members, table.alive
        change()
        assert table.members != members
        assert table.alive != alive

    members, alive = table.members, table.alive
    table.update(b, address("b"), meta(), VERSIONS)
    table.set_status(b, LEAVING)
    assert table.members is members
    assert table.alive is alive


steps = st.tuples(
    st.sampled_from(["add", "remove", "update", "status"]),
    st.sampled_from("abcd"),
    st.sampled_from("wxyz"),
    st.sampled_from([ALIVE, LEAVING, LEFT, FAILED]),
)


@given(st.lists(steps, max_size=60))
def test_the_table_is_consistent_after_any_sequence_of_operations(
    log: list[tuple[str, str, str, Any]],
) -> None:
    table = MemberTable()
    model: dict[str, tuple[str, Status]] = {}

    for what, name, where, status in log:
        found = table.get(name)
        if what == "add" and found is None:
            table.add(name, address(where), b"", VERSIONS)
            model[name] = where, ALIVE
        elif found is None:
            continue
        elif what == "remove":
            table.remove(found)
            del model[name]
        elif what == "update":
            table.update(found, address(where), b"", VERSIONS)
            model[name] = where, model[name][1]
        elif what == "status":
            table.set_status(found, status)
            model[name] = model[name][0], status
        table.check_invariants()

    assert {e.member.name: (e.member.address, e.status) for e in table} == {
        name: (address(where), status) for name, (where, status) in model.items()
    }


def test_the_newest_remaining_member_at_a_shared_address_is_found() -> None:
    table = table_of("a")
    for name in "bcd":
        table.add(name, address("a"), meta(), VERSIONS)

    table.remove(entry(table, "d"))
    assert table.at(address("a")) is entry(table, "c")
    table.update(entry(table, "c"), address("c"), meta(), VERSIONS)
    assert table.at(address("a")) is entry(table, "b")
    table.remove(entry(table, "b"))
    assert table.at(address("a")) is entry(table, "a")
    table.check_invariants()
    table.remove(entry(table, "a"))
    assert table.at(address("a")) is None
