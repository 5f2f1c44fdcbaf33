"""The limits of an `UrgentWindow`."""

import pytest

from raft.statemachine.overload.urgency import UrgentWindow


def room(window, *, size=1, is_periodic=True):
    """Return how many commands fit, with a horizon of 1 s and a limit of 16 KiB."""
    count = 0
    while window.has_room(1.0, 16 << 10, is_periodic=is_periodic):
        window.add(size)
        count += 1
    for _ in range(count):
        window.remove(size)
    return count


def apply(window, urgent, seconds, others=0):
    window.on_batch(urgent + others, seconds)
    for _ in range(urgent):
        window.on_result()


@pytest.mark.parametrize(("cost", "count"), [(0, 5000), (0.003, 167), (0.03, 17), (1, 8)])
def test_urgent_commands_get_half_of_the_time(cost, count):
    apply(window := UrgentWindow(), 200, 200 * cost)

    assert room(window) == count
    assert room(window, is_periodic=False) == (count + 1) // 2


def test_the_bytes_are_limited():
    assert room(UrgentWindow(), size=1024) == 16
    assert room(UrgentWindow(), size=1024, is_periodic=False) == 8


def test_other_commands_do_not_count_towards_the_cost():
    apply(window := UrgentWindow(), 200, 5.0, others=1)

    assert room(window) == 5000


def test_one_pause_does_not_close_the_window():
    apply(window := UrgentWindow(), 1, 5.0)

    assert room(window) > 2500


def test_a_command_is_periodic_if_it_recurs_after_an_interval():
    window = UrgentWindow()

    results = [window.on_arrival(b"a", now) for now in (1, 1.15, 1.3, 2)]

    assert results == [False, False, False, True]
    assert not window.on_arrival(b"b", 3)


@pytest.mark.parametrize(("others", "is_remembered"), [(4095, True), (4096, False)])
def test_the_history_is_bounded(others, is_remembered):
    window = UrgentWindow()
    for number in range(others + 1):
        window.on_arrival(b"%d" % number, 0)

    assert window.on_arrival(b"0", 1) == is_remembered
