"""The examples' tests pass when a user copies an example."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import test_fastapi_service
import test_live_settings
import test_raft_service
import test_seats
import test_work_queue

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "test",
    [
        test_live_settings.test_all_servers_end_with_the_same_settings,
        test_fastapi_service.test_no_seat_is_sold_twice,
        test_raft_service.test_acknowledged_writes_are_kept,
        test_seats.test_each_order_has_a_seat_of_its_own,
        test_work_queue.test_no_task_is_lost,
    ],
)
def test_an_example_passes(test: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_SEED", "1")
    test()


@pytest.mark.parametrize(
    "test",
    [
        test_fastapi_service.test_a_lost_update_is_found,
        test_raft_service.test_a_missing_fsync_is_found,
    ],
)
def test_a_planted_mistake_is_found(test, monkeypatch):
    monkeypatch.setattr("shoal.testing.runner.decorator.TRIES", 0)  # no shrinking
    test(monkeypatch)
