"""The order of a `WaitQueue`."""

import pytest
from attrs import frozen

from raft.statemachine.overload.waiting import WaitQueue


@frozen
class Request:
    since: float


def test_a_request_that_is_put_back_keeps_its_place():
    queue, requests = WaitQueue(10.0), [Request(0.0), Request(1.0)]
    for request in requests:
        queue.add(request)

    first = queue.pop(2.0)
    assert first not in queue
    queue.put_back(first)

    assert first in queue
    assert queue.clear() == requests
    assert queue.length == 0


def test_late_requests_yield_while_callers_give_up():
    queue = WaitQueue(10.0)
    for since in 0.1, 0.2, 1.0, 1.5:
        queue.add(Request(since))

    for _ in range(8):
        queue.on_loss(Request(0.0), 2.0)

    assert [queue.pop(2.0).since for _ in range(4)] == [1.0, 1.5, 0.2, 0.1]


@pytest.mark.parametrize("is_growing", [False, True])
def test_only_a_growing_queue_sheds_load(is_growing):
    queue = WaitQueue(10.0)
    for number in range(100):
        queue.add(Request(number / 1000))
    queue.on_progress(1, 5.0, 0.2, 1.0)

    if is_growing:
        queue.add(Request(1.5))
    queue.on_progress(1, 4.0, 0.2, 2.0)

    assert queue.is_overloaded == is_growing
