"""A server registers the session of its own commands, even if their callers have left."""

import pytest

from raft.statemachine import FailureCode
from tests.raft.statemachine.support import Service


def assert_completes_within(service, name, seconds):
    request = service.call(name, "submit", b"next")
    assert service.outcome(name, request, seconds).result == b"1"


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_a_registration_counts_although_its_only_command_is_cancelled(name):
    service = Service()
    service.conditions(latency=(0.001, 0.001))
    service.run(0.03)
    request = service.call(name, "submit", b"cancelled")
    assert service.call(name, "cancel", request)
    service.run(0.04)

    assert_completes_within(service, name, 0.1)
    assert service.outcome(name, request).code is FailureCode.CANCELLED


def test_a_follower_repeats_a_lost_registration_for_the_next_command():
    service = Service()
    service.partition(["n2"])
    service.call("n2", "cancel", service.call("n2", "submit", b"cancelled"))
    service.run(0.02)
    service.heal()

    assert_completes_within(service, "n2", 2.0)
