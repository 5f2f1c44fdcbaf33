"""The Lamport clock stays ahead of every witnessed time. Source: serf/lamport_test.go."""

from hypothesis import given
from hypothesis import strategies as st

from serfevents.lamport import LTIME_MAX, LamportClock


def test_the_clock_starts_at_0_and_increments() -> None:
    clock = LamportClock()

    assert clock.time == 0
    assert clock.increment() == 1
    assert clock.time == 1


def test_the_clock_advances_past_witnessed_times_and_never_decreases() -> None:
    clock = LamportClock()

    assert clock.witness(41) == 42
    assert clock.witness(41) == 42
    assert clock.witness(30) == 42
    assert clock.witness(42) == 43


def test_the_clock_stops_at_its_maximum_where_serf_wraps_around() -> None:
    clock = LamportClock()

    assert clock.witness(LTIME_MAX) == LTIME_MAX
    assert clock.increment() == LTIME_MAX
    assert clock.witness(LTIME_MAX) == LTIME_MAX


@given(
    st.lists(st.tuples(st.integers(0, 2), st.integers(0, 2), st.booleans()), max_size=40),
)
def test_an_earlier_event_has_a_smaller_lamport_time(steps: list[tuple[int, int, bool]]) -> None:
    """Clock condition (Lamport 1978): a -> b implies C(a) < C(b)."""
    clocks = [LamportClock(1) for _ in range(3)]
    # Each event: its time and the events that happened before it.
    events: list[tuple[int, frozenset[int]]] = []
    known: list[frozenset[int]] = [frozenset() for _ in clocks]

    for sender, receiver, delivered in steps:
        stamp = clocks[sender].time
        clocks[sender].increment()
        past = known[sender]
        assert all(events[index][0] < stamp for index in past)
        events.append((stamp, past))
        known[sender] = past | {len(events) - 1}
        if delivered:
            clocks[receiver].witness(stamp)
            known[receiver] = known[receiver] | known[sender]
