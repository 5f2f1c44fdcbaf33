"""The timer heap: ordering and cancellation, with no lost or leaked timers."""

from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import given

from memberlist.timers import Timer, Timers

#: Arguments of the timers that fired in this test.
heard: list[Any] = []


def note(argument: object) -> None:
    """Note that a timer fired."""
    heard.append(argument)


def fire(timers: Timers, now: float) -> list[Any]:
    """Return the arguments of all timers that are due, in the order of firing."""
    heard.clear()
    assert timers.fire(now) == bool(heard)
    timers.check_invariants()
    return heard.copy()


def test_no_timers_have_no_deadline_and_nothing_due() -> None:
    timers = Timers()

    assert timers.next() is None
    assert not timers.fire(1e9)
    assert len(timers) == 0


def test_timers_fire_in_the_order_of_their_deadlines() -> None:
    timers = Timers()
    for at in (3.0, 1.0, 2.0):
        timers.arm(at, note, at)

    assert timers.next() == 1.0
    assert fire(timers, 2.5) == [1.0, 2.0]
    assert timers.next() == 3.0


def test_equal_deadlines_fire_in_the_order_of_arming() -> None:
    timers = Timers()
    for name in ("first", "second", "third"):
        timers.arm(1.0, note, name)

    assert fire(timers, 1.0) == ["first", "second", "third"]


def test_a_timer_fires_exactly_at_its_deadline_and_not_before() -> None:
    timers = Timers()
    timers.arm(1.0, note, "due")

    assert not timers.fire(0.999999)
    assert fire(timers, 1.0) == ["due"]
    assert fire(timers, 1.0) == []


def test_the_action_comes_with_its_argument() -> None:
    words: list[str] = []
    timers = Timers()
    timers.arm(1.0, words.append, "word")

    timers.fire(1.0)

    assert words == ["word"]


def test_a_timer_set_by_an_action_fires_in_the_same_pass_only_if_it_is_due() -> None:
    timers = Timers()

    def arm_others(_: object) -> None:
        timers.arm(1.0, note, "now")
        timers.arm(1.5, note, "later")

    timers.arm(1.0, arm_others)

    assert fire(timers, 1.0) == ["now"]
    assert timers.next() == 1.5


def test_a_cancelled_timer_never_fires_and_sets_no_deadline() -> None:
    timers = Timers()
    first = timers.arm(1.0, note, "first")
    second = timers.arm(2.0, note, "second")
    timers.arm(3.0, note, "third")

    timers.cancel(second)
    timers.cancel(first)

    assert timers.next() == 3.0
    assert len(timers) == 1
    assert fire(timers, 9.0) == ["third"]


def test_a_cancelled_timer_behind_one_that_fires_is_skipped() -> None:
    timers = Timers()
    timers.arm(1.0, note, "first")
    second = timers.arm(2.0, note, "second")
    timers.cancel(second)

    assert fire(timers, 1.0) == ["first"]
    assert timers.next() is None
    assert len(timers) == 0


def test_cancelling_none_twice_or_too_late_is_harmless() -> None:
    timers = Timers()
    fired, kept = timers.arm(1.0, note, "fired"), timers.arm(2.0, note, "kept")
    fire(timers, 1.0)

    timers.cancel(fired)
    timers.cancel(None)
    timers.cancel(timers.arm(3.0, note))
    last = timers.arm(4.0, note)
    timers.cancel(last)
    timers.cancel(last)

    timers.check_invariants()
    assert len(timers) == 1
    timers.cancel(kept)
    assert timers.next() is None


def test_cleared_timers_are_forgotten_and_can_still_be_cancelled() -> None:
    timers = Timers()
    timers.arm(1.0, note)
    cancelled, armed = timers.arm(2.0, note), timers.arm(3.0, note)
    timers.cancel(cancelled)

    timers.clear()
    timers.cancel(armed)

    timers.check_invariants()
    assert (len(timers), timers.next(), timers.fire(9.0)) == (0, None, False)


def test_ten_thousand_cancelled_timers_leave_the_others_in_order() -> None:
    timers = Timers()
    for at in range(10_000):
        timer = timers.arm(float(at), note, at)
        if at % 100:
            timers.cancel(timer)
            timers.check_invariants() if at % 97 == 0 else None
        else:
            timers.arm(float(at), note, -at)

    timers.check_invariants()
    assert len(timers) == 200
    assert fire(timers, 200.0) == [0, 0, 100, -100, 200, -200]


@given(st.lists(st.tuples(st.sampled_from("aacf"), st.integers(0, 9)), max_size=200))
def test_the_heap_agrees_with_a_sorted_list(steps: list[tuple[str, int]]) -> None:
    timers = Timers()
    armed: dict[int, Timer] = {}
    model: list[tuple[float, int]] = []
    for number, (step, value) in enumerate(steps):
        if step == "a":
            armed[number] = timers.arm(float(value), note, number)
            model.append((float(value), number))
        elif step == "c" and armed:
            key = sorted(armed)[value % len(armed)]
            timers.cancel(armed[key])
            model = [entry for entry in model if entry[1] != key]
        elif step == "f":
            due = sorted(entry for entry in model if entry[0] <= value)
            model = [entry for entry in model if entry[0] > value]
            assert fire(timers, float(value)) == [key for _, key in due]
        timers.check_invariants()

        assert len(timers) == len(model)
        assert timers.next() == min((at for at, _ in model), default=None)


@pytest.mark.parametrize("first", [1.0, 3.0])
def test_a_moved_timer_fires_once_at_its_new_time(first: float) -> None:
    timers = Timers()
    timer = timers.arm(first, note, "old")
    timers.arm(2.0, note, "other")

    moved = timers.move(timer, 4.0, note, "new")

    timers.check_invariants()
    assert len(timers) == 2
    assert fire(timers, 9.0) == ["other", "new"]
    timers.cancel(timer)
    timers.cancel(moved)
    assert len(timers) == 0


def test_no_timer_can_be_moved_too() -> None:
    timers = Timers()

    timers.move(None, 1.0, print)

    assert timers.next() == 1.0
