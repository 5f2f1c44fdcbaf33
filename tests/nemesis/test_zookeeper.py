"""`shoal zookeeper` servers under fault injection, observed by kazoo clients."""

from __future__ import annotations

import pytest

from tests.nemesis.history import History
from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.run import run


@pytest.mark.interop
def test_shoal_zookeeper_stays_durable_consistent_and_exclusive_under_faults() -> None:
    if reason := missing():
        pytest.skip(reason)
    _, history = run(["halves", "power", "stall", "demote"], 1, kind="zookeeper", tag="shoal-zk")

    assert judge(history) == []
    assert min(len(history.held), len(history.added), len(history.orders)) > 0


def test_the_checker_finds_a_write_that_was_applied_after_a_later_one() -> None:
    assert judge(History(orders=((1, 2, 4),))) == []
    assert judge(History(orders=((1, 3, 2),))) == [
        "a session's write 2 was applied after its write 3"
    ]
