"""A cluster under every fault, and tests that the history checks detect wrong responses."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from attrs import evolve

from kvstore.testing import CompareAndSet, Operation, Read, Write
from tests.nemesis.faults import FAULTS
from tests.nemesis.history import Change, Held, History
from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.run import run

#: Seconds that a fault of the short round lasts.
LASTING = 5.0

#: Seconds within which the store must take writes again after a fault, on a busy machine.
RECOVERY = 20.0


def _read_old(history: History) -> History:
    """A client reads a value that another had replaced before it asked."""
    key = "register/a"
    end = max(each.returned or each.called for each in history.registers)
    more = (
        Operation("x", Write("old", key), end + 1, end + 2, True),
        Operation("x", Write("new", key), end + 3, end + 4, True),
        Operation("y", Read(key), end + 5, end + 6, "old"),
    )
    return evolve(history, registers=history.registers + more)


def _lose_element(history: History) -> History:
    """An acknowledged element is missing from the final state."""
    lost = min(history.added)
    return evolve(history, final=tuple(key for key in history.final if key != lost))


def _add_twice(history: History) -> History:
    """The only write of a key is refused because the key exists."""
    return evolve(history, repeated=frozenset([min(history.added)]))


def _lock_twice(history: History) -> History:
    """A lock gets a second holder before the first has given it up."""
    first = max(history.held, key=lambda held: held.fencing)
    # A hold that was observed only once ends before it begins.
    second = Held("thief", first.fencing + 1, min(first.begin, first.end - 0.001), first.end)
    return evolve(history, held=(*history.held, second))


def _repeat_fencing(history: History) -> History:
    """Two holders get the same number."""
    first = max(history.held, key=lambda held: held.fencing)
    second = Held("late", first.fencing, first.end + 1, first.end + 2)
    return evolve(history, held=(*history.held, second))


def _miss_change(history: History) -> History:
    """A watch omits a change that another watch reported."""
    longest = max(history.watches, key=len)
    middle = len(longest) // 2
    shorter = longest[:middle] + longest[middle + 1 :]
    return evolve(history, watches=(*history.watches, shorter))


def _turn_back(history: History) -> History:
    """A watch reports a change twice."""
    longest = max(history.watches, key=len)
    return evolve(history, watches=(*history.watches, (*longest, longest[-1])))


WRONG = (
    _read_old,
    _lose_element,
    _add_twice,
    _lock_twice,
    _repeat_fencing,
    _miss_change,
    _turn_back,
)

CHANGES = tuple(Change(revision, "register/a", str(revision)) for revision in range(1, 8))

RIGHT = History(
    registers=(
        Operation("a", Write("1", "register/a"), 1, 2, True),
        Operation("b", Read("register/a"), 1, 3, "1"),
    ),
    added=frozenset({"added/1"}),
    unsure=frozenset({"added/2"}),
    final=("added/1", "added/2"),
    held=(Held("a", 5, 1.0, 2.0), Held("b", 7, 2.5, 3.0)),
    watches=(CHANGES, CHANGES[2:]),
)


def test_a_correct_history_has_no_violations() -> None:
    assert judge(RIGHT) == []


def test_an_unseen_write_may_explain_a_failed_comparison() -> None:
    key = "register/a"
    registers = (
        Operation("a", Write("first", key), 1, 2, True),
        Operation("b", Write("unseen", key), 3),
        Operation("c", CompareAndSet("first", "next", key), 4, 5, False),
    )

    assert judge(History(registers=registers)) == []


@pytest.mark.parametrize("plant", WRONG)
def test_the_judge_sees_a_wrong_answer(plant: Callable[[History], History]) -> None:
    assert len(judge(plant(RIGHT))) == 1


@pytest.mark.interop
def test_no_fault_makes_a_cluster_forget_contradict_itself_or_lock_twice() -> None:
    if reason := missing():
        pytest.skip(reason)
    # See test_zookeeper, test_etcd and test_service.
    elsewhere = {"stall", "demote", "slow", "replace", "full", "rolling"}
    faults = [name for name in FAULTS if name not in elsewhere]
    rows, history = run(faults, seed=1, lasting=LASTING)

    assert judge(history) == []
    assert max(row.first for row in rows) < RECOVERY, rows
    assert min(len(history.held), len(history.watches), len(history.added)) > 0
    for plant in WRONG:
        assert len(judge(plant(history))) == 1, plant.__doc__
