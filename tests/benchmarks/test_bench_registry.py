"""The model of `bench_registry` runs, with servers that take no time and so repeat exactly."""

import pytest

from tests.benchmarks.bench_registry import Situations, observe

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("situation", ["outage", "firewall", "change_all", "rebuild"])
def test_a_small_pool_recovers(situation):
    found = observe(Situations(12, seed=1), situation)

    assert found.completed >= 0.9 * found.due
    assert found.right_after <= 15
    assert situation in ("outage", "firewall") or found.right_after > 0
