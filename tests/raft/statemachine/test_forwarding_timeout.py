"""A timeout names the forwarded bytes that the leader has not acknowledged."""

from tests.raft.statemachine.support import Service
from tests.raft.statemachine.test_machine import fill


def test_a_timeout_names_a_large_command_that_has_not_reached_the_leader():
    service = Service(request_timeout=0.5)
    fill(service, 1, "n2")
    service.partition(["n1", "n3"], ["n2"])

    failure = service.request("n2", "submit", bytes(100_000))

    assert "forwarded bytes: check the transport's size limit" in failure.reason
