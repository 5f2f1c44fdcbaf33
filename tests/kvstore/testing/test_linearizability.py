"""The linearizability checker's verdicts, compared with the definition."""

from __future__ import annotations

from random import Random
from typing import Any

import attrs
import pytest

from kvstore.testing import (
    UNKNOWN,
    Acquire,
    CompareAndSet,
    Locks,
    Model,
    Operation,
    Queues,
    Read,
    Registers,
    Release,
    Report,
    Verdict,
    Write,
    check,
)
from kvstore.testing.models import Append, Dequeue, Enqueue
from tests.kvstore.testing.brute_force import is_linearizable, outcome
from tests.kvstore.testing.histories import (
    all_histories,
    register_history,
    shapes,
)
from tests.support.kvstore.register_histories import (
    ANSWERED,
    LOST,
    REGISTER,
    hard_history,
    random_history,
)


def verdict(model: Model[Any, Any, Any], *operations: Operation) -> Verdict:
    return check(model, operations, allow_empty=True).verdict


def assert_well_founded(model: Model[Any, Any, Any], report: Report) -> None:
    """What a report calls linearizations are: legal, in an order that time allows."""
    for part in report.parts:
        for order in part.linearizations:
            operations = [part.operations[place] for place in order]

            assert len(set(order)) == len(order)
            assert outcome(model, model.initial(), operations)[0]
            for place, late in enumerate(operations):
                assert not any(
                    late.returned is not None and late.returned < early.called
                    for early in operations[:place]
                )
        if part.verdict is Verdict.LEGAL:
            missing = set(range(len(part.operations))) - set(part.linearizations[0])

            assert all(part.operations[place].returned is None for place in missing)


# --- against the definition


@pytest.mark.parametrize("count", [0, 1, 2, pytest.param(3, marks=pytest.mark.slow)])
def test_every_history_of_up_to_three_operations_gets_the_verdict_of_the_definition(
    count: int,
) -> None:
    legal = 0
    for history in all_histories(count, ANSWERED, LOST):
        report = check(REGISTER, history, allow_empty=True)
        expected = is_linearizable(REGISTER, history)
        legal += expected

        assert (report.verdict is Verdict.LEGAL) == expected, history
        assert report.verdict is not Verdict.UNDECIDED
        assert_well_founded(REGISTER, report)
    assert legal == [1, 9, 295, 17429][count]


@pytest.mark.slow
def test_every_history_of_four_operations_of_few_kinds_gets_the_verdict_of_the_definition() -> None:
    legal = 0
    answered = [(Read(), 0), (Read(), 1), (Write(1), None)]
    for history in all_histories(4, answered, [CompareAndSet(1, 0)]):
        expected = is_linearizable(REGISTER, history)
        legal += expected

        assert (check(REGISTER, history, allow_empty=True).verdict is Verdict.LEGAL) == expected, (
            history
        )
    assert legal == 16441


def test_the_shapes_of_small_histories_are_all_there() -> None:
    assert [len(set(shapes(count))) for count in range(6)] == [1, 1, 3, 15, 105, 945]


@pytest.mark.slow
def test_larger_random_histories_get_the_verdict_of_the_definition(seed: int) -> None:
    rng = Random(seed)
    verdicts = set()
    for _ in range(200):
        history = random_history(rng, rng.choice([5, 6]))
        report = check(REGISTER, history, allow_empty=True)
        verdicts.add(report.verdict)

        assert (report.verdict is Verdict.LEGAL) == is_linearizable(REGISTER, history), history
        assert_well_founded(REGISTER, report)
    assert verdicts == {Verdict.LEGAL, Verdict.ILLEGAL}


# --- planted violations


def test_a_stale_read_is_illegal() -> None:
    first = Operation("a", Write(1), 0, 1)
    second = Operation("a", Write(2), 2, 3)

    assert verdict(Registers(), first, second, Operation("b", Read(), 4, 5, 1)) is Verdict.ILLEGAL
    assert verdict(Registers(), first, second, Operation("b", Read(), 3, 5, 1)) is Verdict.LEGAL
    assert verdict(Registers(), first, second, Operation("b", Read(), 4, 5, 2)) is Verdict.LEGAL


def test_a_lost_update_is_illegal() -> None:
    both = [
        Operation("a", CompareAndSet(0, 1), 0, 4, True),
        Operation("b", CompareAndSet(0, 2), 1, 5, True),
    ]

    assert verdict(REGISTER, *both) is Verdict.ILLEGAL
    assert verdict(REGISTER, both[0], attrs.evolve(both[1], output=False)) is Verdict.LEGAL


def test_a_lock_held_twice_is_illegal() -> None:
    held = Operation("a", Acquire("a"), 0, 1, True)
    freed = Operation("a", Release("a"), 4, 5, True)

    assert verdict(Locks(), held, freed, Operation("b", Acquire("b"), 2, 3, True)) is (
        Verdict.ILLEGAL
    )
    assert verdict(Locks(), held, freed, Operation("b", Acquire("b"), 2, 4.5, True)) is (
        Verdict.LEGAL
    )


def test_a_queue_that_gives_the_second_first_is_illegal() -> None:
    one, two = Operation("a", Enqueue(1), 0, 1), Operation("a", Enqueue(2), 2, 3)

    assert verdict(Queues(), one, two, Operation("b", Dequeue(), 4, 5, 2)) is Verdict.ILLEGAL
    assert verdict(Queues(), one, two, Operation("b", Dequeue(), 4, 5, 1)) is Verdict.LEGAL


def test_a_queue_may_hold_none():
    steps = [(Enqueue(None), None), (Enqueue(1), None), (Dequeue(), None), (Dequeue(), 1)]
    history = [Operation("a", call, 2 * n, 2 * n + 1, out) for n, (call, out) in enumerate(steps)]

    assert verdict(Queues(), *history) is Verdict.LEGAL


def test_reads_that_go_back_and_forth_are_illegal_though_each_alone_is_not() -> None:
    write = Operation("a", Write(1), 0, 10)
    new, old = Operation("b", Read(), 1, 2, 1), Operation("c", Read(), 3, 4, None)

    assert verdict(Registers(), write, new) is Verdict.LEGAL
    assert verdict(Registers(), write, old) is Verdict.LEGAL
    assert verdict(Registers(), write, new, old) is Verdict.ILLEGAL


# --- operations without answer


def test_an_unfinished_operation_may_or_may_not_take_effect() -> None:
    lost = Operation("a", Write(1), 0)

    assert verdict(Registers(), lost, Operation("b", Read(), 1, 2, 1)) is Verdict.LEGAL
    assert verdict(Registers(), lost, Operation("b", Read(), 1, 2, None)) is Verdict.LEGAL
    assert verdict(Registers(), lost) is Verdict.LEGAL


def test_an_unfinished_operation_may_take_effect_late_but_only_once() -> None:
    lost = Operation("a", Write(1), 0)
    reads = [
        Operation("b", Read(), 1, 2, None),
        Operation("b", Read(), 3, 4, 1),
        Operation("b", Write(2), 5, 6),
        Operation("b", Read(), 7, 8, 1),
    ]

    assert verdict(Registers(), lost, *reads[:2]) is Verdict.LEGAL
    assert verdict(Registers(), lost, *reads) is Verdict.ILLEGAL
    assert verdict(Registers(), lost, lost, *reads) is Verdict.LEGAL


def test_an_unfinished_operation_cannot_take_effect_before_its_call() -> None:
    read, lost = Operation("b", Read(), 0, 1, 1), Operation("a", Write(1), 2)

    assert verdict(Registers(), read, lost) is Verdict.ILLEGAL


def test_a_returned_operation_took_effect_even_if_its_output_is_unknown() -> None:
    write = Operation("a", CompareAndSet(None, 1), 0, 1, UNKNOWN)

    assert verdict(Registers(), write, Operation("b", Read(), 2, 3, 1)) is Verdict.LEGAL
    assert verdict(Registers(), write, Operation("b", Read(), 2, 3, None)) is Verdict.ILLEGAL


def test_many_lost_operations_that_are_equal_cost_no_more_than_few() -> None:
    lost = [Operation(f"lost{number}", Write(number % 2), 0) for number in range(60)]
    history = [Operation("b", Read(), 1 + 2 * n, 2 + 2 * n, n % 2) for n in range(60)]

    assert check(Registers(), [*lost, *history]).verdict is Verdict.LEGAL
    impossible = Operation("b", Read(), 1000, 1001, 7)
    report = check(Registers(), [*lost, *history, impossible])
    assert report.verdict is Verdict.ILLEGAL
    assert report.steps < 10_000


def test_lost_operations_that_need_not_have_happened_cost_little() -> None:
    lost = [Operation(f"lost{number}", Write(number), 0) for number in range(20)]
    reads = [Operation("b", Read(), 1 + 2 * n, 2 + 2 * n, 3) for n in range(20)]
    impossible = Operation("b", Read(), 1000, 1001, "never written")

    report = check(Registers(), [*lost, *reads, impossible])

    assert report.verdict is Verdict.ILLEGAL
    assert report.steps < 10_000


# --- time


def test_operations_that_touch_in_time_are_concurrent() -> None:
    write = Operation("a", Write(1), 0, 5)

    assert verdict(Registers(), write, Operation("b", Read(), 5, 6, None)) is Verdict.LEGAL
    assert verdict(Registers(), write, Operation("b", Read(), 5.1, 6, None)) is Verdict.ILLEGAL


def test_operations_of_no_duration_are_allowed() -> None:
    write = Operation("a", Write(1), 0, 0)
    reads = [Operation(client, Read(), 3, 3, 1) for client in "bcd"]

    assert verdict(Registers(), write, *reads) is Verdict.LEGAL


def test_the_order_in_which_a_history_is_given_does_not_matter(seed: int) -> None:
    rng = Random(seed)
    history = register_history(rng, 200)
    shuffled = rng.sample(history, len(history))

    assert check(Registers(), shuffled) == check(Registers(), history)


# --- parts


def test_keys_are_checked_apart() -> None:
    history = [
        Operation("a", Write(1, "x"), 0, 1),
        Operation("a", Write(1, "y"), 2, 3),
        Operation("b", Read("x"), 4, 5, 1),
        Operation("b", Read("y"), 6, 7, None),
    ]

    report = check(Registers(), history)

    assert [(part.key, part.verdict) for part in report.parts] == [
        ("x", Verdict.LEGAL),
        ("y", Verdict.ILLEGAL),
    ]
    assert report.verdict is Verdict.ILLEGAL
    assert report.illegal == report.parts[1:]
    assert report.parts[1].operations == (history[1], history[3])
    assert report.parts[1].stuck == history[3]


def test_an_empty_history_is_judged_only_if_that_is_wished() -> None:
    with pytest.raises(ValueError, match="the history is empty, so nothing was checked"):
        check(Registers(), [])

    assert check(Registers(), [], allow_empty=True) == Report(Verdict.LEGAL, (), 0)


def a_lie_between_hard_keys() -> list[Operation]:
    """One key that is plainly wrong, between others that take any number of steps."""
    operations = [
        Operation((key, client), Append(f"{client} ", key), 0, 100, None)
        for key in (0, 2)
        for client in range(12)
    ]
    operations += [Operation(("reader", key), Read(key), 101, 102, "never") for key in (0, 2)]
    return [*operations, Operation("liar", Read(1), 1, 2, "never")]


def test_a_check_stops_at_the_first_violation() -> None:
    report = check(Registers(), a_lie_between_hard_keys())

    assert report.steps < 10_000
    assert [part.key for part in report.illegal] == [1]
    assert {part.verdict for part in report.parts} == {Verdict.ILLEGAL, Verdict.UNDECIDED}


@pytest.mark.slow
def test_a_check_continues_after_a_violation_with_find_all() -> None:
    report = check(Registers(), a_lie_between_hard_keys(), steps=50_000, find_all=True)

    assert report.steps >= 50_000
    assert report.verdict is Verdict.ILLEGAL


def test_a_part_of_which_nothing_returned_is_legal() -> None:
    report = check(Registers(), [Operation("a", Read(), 0)], allow_empty=True)

    assert report.verdict is Verdict.LEGAL
    assert report.parts[0].linearizations == ((),)


def test_the_longest_linearizations_are_reported_where_none_is_whole() -> None:
    history = [
        Operation("a", Write(1), 0, 10),
        Operation("b", Write(2), 1, 9),
        Operation("c", Read(), 11, 12, 3),
    ]

    (part,) = check(Registers(), history).parts

    assert set(part.linearizations) == {(0, 1), (1, 0)}
    assert part.stuck == history[2]


def test_no_more_than_five_of_the_longest_linearizations_are_reported() -> None:
    writes = [Operation(client, Write(client), 0, 10) for client in range(7)]

    (part,) = check(Registers(), [*writes, Operation("c", Read(), 11, 12, 9)]).parts

    assert len(set(part.linearizations)) == 5


# --- limits


def test_a_limit_of_steps_leaves_a_hard_history_undecided() -> None:
    report = check(Registers(), hard_history(), steps=5_000)

    assert report.verdict is Verdict.UNDECIDED
    assert 5_000 <= report.steps < 5_010
    (part,) = report.parts
    assert part.verdict is Verdict.UNDECIDED
    assert part.window is None
    assert part.linearizations
    assert part.stuck is not None
    assert_well_founded(Registers(), report)


def test_the_same_limit_gives_the_same_report() -> None:
    assert check(Registers(), hard_history(), steps=777) == check(
        Registers(), hard_history(), steps=777
    )


def test_a_limit_of_time_is_the_callers_clock() -> None:
    asked: list[int] = []

    def expired() -> bool:
        asked.append(len(asked))
        return len(asked) > 3

    report = check(Registers(), hard_history(), expired=expired)

    assert report.verdict is Verdict.UNDECIDED
    assert len(asked) == 4
    assert report.steps < 20_000


def test_time_that_is_up_already_decides_nothing() -> None:
    report = check(
        Registers(), [Operation("a", Write(1), 0, 1)], expired=lambda: True, allow_empty=True
    )

    assert report.verdict is Verdict.UNDECIDED
    assert report.parts[0].linearizations == ((),)


def test_a_hard_part_hides_no_violation_of_another() -> None:
    violation = [
        Operation("a", Write(1, "easy"), 20, 21),
        Operation("a", Read("easy"), 22, 23, None),
    ]

    report = check(Registers(), [*hard_history("hard"), *violation], steps=5_000)

    assert [part.verdict for part in report.parts] == [Verdict.UNDECIDED, Verdict.ILLEGAL]
    assert report.verdict is Verdict.ILLEGAL


def test_one_undecided_part_makes_a_legal_history_undecided() -> None:
    report = check(
        Registers(), [*hard_history("hard"), Operation("a", Write(1, "easy"), 20, 21)], steps=5_000
    )

    assert [part.verdict for part in report.parts] == [Verdict.UNDECIDED, Verdict.LEGAL]
    assert report.verdict is Verdict.UNDECIDED


@pytest.mark.parametrize("steps", [0, -1])
def test_a_check_of_no_steps_is_refused(steps: int) -> None:
    with pytest.raises(ValueError, match="steps must be at least 1"):
        check(Registers(), [], steps=steps)


class Lists(Model[Any, Any, Any]):
    """Its states cannot be remembered."""

    def initial(self) -> Any:
        return []

    def step(self, state: Any, request: Any, output: Any) -> tuple[bool, Any]:
        return True, [*state, request]


def test_states_must_be_hashable() -> None:
    with pytest.raises(TypeError, match="unhashable"):
        check(Lists(), [Operation("a", 1, 0, 1)], allow_empty=True)


# --- long histories


@pytest.mark.slow
@pytest.mark.parametrize("keys", [1, 10])
@pytest.mark.parametrize("lost", [0.0, 0.002])
def test_a_long_history_of_ten_clients_is_legal_within_a_few_steps_each(
    keys: int, lost: float, seed: int
) -> None:
    history = register_history(Random(seed), 3_000, keys=keys, lost=lost)

    report = check(Registers(), history)

    assert report.verdict is Verdict.LEGAL
    assert report.steps < 30 * len(history)
    assert_well_founded(Registers(), report)


@pytest.mark.slow
def test_one_wrong_answer_in_a_long_history_is_found(seed: int) -> None:
    rng = Random(seed)
    history = register_history(rng, 3_000, keys=3)
    reads = [n for n, each in enumerate(history) if isinstance(each.input, Read)]
    wrong = rng.choice(reads[len(reads) // 2 :])
    history[wrong] = attrs.evolve(history[wrong], output="never written")

    report = check(Registers(), history)

    (part,) = report.illegal
    assert part.stuck == history[wrong]
    assert part.window is not None
    assert part.window.stuck == history[wrong]
    assert history[wrong] in part.window.operations
    assert len(part.window.operations) < 40
