"""`shoal etcd` servers under fault injection, observed by etcd clients."""

from __future__ import annotations

import pytest

from tests.nemesis.history import History
from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.run import run


@pytest.mark.interop
def test_shoal_etcd_stays_durable_consistent_and_exclusive_under_faults() -> None:
    if reason := missing():
        pytest.skip(reason)
    _, history = run(
        ["slow", "halves", "replace", "power", "pause"], 1, kind="etcd", tag="shoal-etcd"
    )

    assert judge(history) == []
    assert min(len(history.held), len(history.watches), len(history.added)) > 0
    assert history.expired_leases == (0,)


def test_the_judge_finds_a_renewed_lease_that_expired() -> None:
    assert judge(History(expired_leases=(0, 2))) == ["2 renewed leases expired"]
