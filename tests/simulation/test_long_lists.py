"""That a new member does not gossip a long list must not slow a cold start, or a join of halves.

The threshold is scaled down from 1,000 to 32, so that the rule applies to these pools. The members
may take half as long again as they do when every list is gossiped.
"""

import pytest

from memberlist import membership
from tests.benchmarks.release.gossip import Pool

pytestmark = pytest.mark.simulation


@pytest.fixture(autouse=True)
def _short_lists(monkeypatch):
    monkeypatch.setattr(membership, "LIST_GOSSIPED_MAX", 32)


@pytest.mark.parametrize(("size", "seconds"), [(100, 3.0), (300, 4.3)])
def test_a_cold_start(size, seconds):
    pool = Pool(1, *[1] * size)
    first, *others = pool.names

    for number, name in enumerate(others, 1):
        pool.join(name, first)
        if number % 100 == 0:  # The seed would refuse more than `streams_max` joins at once.
            pool.run(0.02)

    assert pool.time_until(lambda: len(pool.known) >= 0.99 * size * size) < seconds


@pytest.mark.parametrize(("size", "seconds"), [(100, 3.3), (300, 9.6)])
def test_halves_that_join(size, seconds):
    pool = Pool(1, size // 2, size // 2)
    pool.run(1)
    left, right = pool.groups

    pool.join(left[0], right[0])

    assert pool.time_to_learn(size * size // 2) < seconds
