"""The ordered key set matches a sorted list after any insertions and removals."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.state.ordered import OrderedKeys

WORDS = st.text("ab/", min_size=1, max_size=4)


def test_a_range_has_its_low_end_and_not_its_high_one() -> None:
    keys = OrderedKeys(["a", "b", "c", "d"])

    assert keys.between("b", "d") == ["b", "c"]
    assert keys.between("bb", None) == ["c", "d"]
    assert keys.between("", "a") == []
    assert keys.between("d", "b") == []
    assert keys.count("d", "b") == 0


def test_a_limit_takes_the_first_and_in_reverse_the_last() -> None:
    keys = OrderedKeys(["a", "b", "c", "d"])

    assert keys.between("a", None, 2) == ["a", "b"]
    assert keys.between("a", None, 2, reverse=True) == ["d", "c"]
    assert keys.between("a", "d", reverse=True) == ["c", "b", "a"]
    assert keys.between("a", None, 0) == []


@pytest.mark.slow
def test_ordered_keys_match_a_sorted_list_over_many_random_changes(seed: int) -> None:
    rng = Random(seed)
    keys, model = OrderedKeys(), set[str]()
    for step in range(20_000):
        key = f"{rng.randrange(6000):04}"
        if key in model and rng.random() < 0.45:
            keys.remove(key)
            model.discard(key)
        elif key not in model:
            keys.add(key)
            model.add(key)
        if step % 500 == 0:
            low, high = sorted(f"{rng.randrange(6000):04}" for _ in range(2))
            expected = [one for one in sorted(model) if low <= one < high]
            assert keys.between(low, high) == expected
            assert keys.count(low, high) == len(expected)

    assert list(keys) == sorted(model)


@given(st.lists(WORDS, unique=True), WORDS, st.none() | WORDS, st.none() | st.integers(0, 5))
def test_range_queries_agree_with_a_scan(
    words: list[str], low: str, high: str | None, limit: int | None
) -> None:
    keys = OrderedKeys()
    for word in words:
        keys.add(word)
    expected = [word for word in sorted(words) if word >= low and (high is None or word < high)]

    assert keys.count(low, high) == len(expected)
    assert keys.between(low, high, limit) == expected[:limit]
    assert keys.between(low, high, limit, reverse=True) == expected[::-1][:limit]


def test_removing_an_absent_key_raises() -> None:
    with pytest.raises(ValueError, match="not in list"):
        OrderedKeys(["a", "c"]).remove("b")
