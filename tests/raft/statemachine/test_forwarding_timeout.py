"""A timeout names the forwarded bytes that the leader has not acknowledged."""

from tests.raft.statemachine.support import Service


def test_a_timeout_names_a_large_command_that_has_not_reached_the_leader():
    service = Service(request_timeout=0.5)
    service.request("n2", "submit", b"a")
    service.partition(["n1", "n3"], ["n2"])

    failure = service.request("n2", "submit", bytes(100_000))

    assert "forwarded bytes: check the transport's size limit" in failure.reason
