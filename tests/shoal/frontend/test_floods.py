"""Clients that flood a cluster with large writes are slowed down, and others keep their locks."""

from statistics import median

import pytest

from tests.support.floods import CLIENTS, measure


@pytest.mark.interop
@pytest.mark.real_time
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_bystander_overtakes_a_flood(kind):
    small, floods = measure(kind, seconds=8)

    large = [latency for flood in floods for latency in flood]
    print(
        f"{kind}: small writes: median {median(small):.2f} s, longest {max(small):.2f} s;", end=" "
    )
    print(f"large writes: median {median(large):.2f} s, counts {[*map(len, floods)]}")
    assert median(small) < median(large) / 4
    assert all(floods)
