"""Clients that flood a cluster with large writes are slowed down, and others keep their locks."""

from statistics import mean, median

import pytest

from tests.support.floods import CLIENTS, measure

CALLERS = 96


@pytest.mark.interop
@pytest.mark.real_time
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_bystander_overtakes_a_flood(kind):
    small, floods = measure(kind, seconds=8, callers=CALLERS)

    large = [write for flood in floods for write in flood]
    waits = [end - start for start, end in small]
    # Unlike a latency, this count does not depend on the machine's speed.
    ahead = mean(sum(start < done < end for _, done in large) for start, end in small)
    print(
        f"{kind}: small writes: median {median(waits):.2f} s, longest {max(waits):.2f} s,",
        f"behind {ahead:.1f} large writes; large writes: counts {[*map(len, floods)]},",
        f"median {median(end - start for start, end in large):.2f} s",
    )
    assert ahead < CALLERS / 3
    assert all(floods)
