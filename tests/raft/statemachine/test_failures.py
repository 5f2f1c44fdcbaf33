"""Every request ends, and its code says why."""

from random import Random

import pytest

from raft.sessions import Register, encode_request
from raft.statemachine import (
    FailureCode,
    InlineStateMachine,
    MemoryStorage,
    RequestCompleted,
    RequestFailed,
)
from tests.raft.statemachine.support import Lagging, Ledger, Service

REGISTER = encode_request(Register())


def test_the_code_does_not_affect_comparisons_patterns_or_repr():
    failed = RequestFailed(1, "why", True, code=FailureCode.TIMEOUT)

    assert failed == RequestFailed(1, "why", True)
    assert RequestFailed(1, "why", True).code is FailureCode.UNKNOWN
    assert RequestFailed.__match_args__ == ("request", "reason", "indeterminate", "context")
    assert (
        repr(failed) == "RequestFailed(request=1, reason='why', indeterminate=True, context=None)"
    )


def test_the_values_are_stable():
    assert set(FailureCode) >= {
        *("timeout", "leadership_lost", "session_expired", "removed", "witness", "halted"),
        *("diverged", "stopped", "query_raised", "snapshot_skipped", "change_refused"),
        *("group_dropped", "unknown"),
    }


@pytest.mark.parametrize(
    ("method", "argument"), [("execute", REGISTER), ("hold_versions", True), ("submit", b"x")]
)
def test_requests_on_a_leader_that_is_cut_off_time_out_at_their_deadlines(method, argument):
    service = Service(request_timeout=3.0)
    service.request("n1", "submit", b"opens the session")
    service.partition(["n1"], ["n2", "n3"])
    first = service.call("n1", method, argument)
    service.run(0.25)
    second = service.call("n1", method, argument, context="second")

    service.run(2.74)
    assert not service.outcomes("n1", first)
    service.run(0.02)
    assert service.outcomes("n1", first)
    assert not service.outcomes("n1", second)
    service.run(0.25)
    (failed,) = service.outcomes("n1", second)
    assert (failed.code, failed.indeterminate, failed.context) == ("timeout", True, "second")


def test_a_request_that_is_applied_after_its_timeout_has_one_outcome():
    service = Service(Lagging, request_timeout=1.0)
    service.run(1)
    service.server("n1").is_stalled = True
    request = service.call("n1", "execute", REGISTER)
    service.run(2)
    service.server("n1").is_stalled = False

    assert isinstance(service.request("n1", "execute", REGISTER), RequestCompleted)
    assert service.outcome("n1", request).code is FailureCode.TIMEOUT


def test_a_request_of_a_replaced_leader_reports_the_lost_leadership():
    service = Service(request_timeout=60.0)
    service.partition(["n1"], ["n2", "n3"])
    request = service.call("n1", "execute", REGISTER)
    service.run(5)
    service.heal()

    assert service.outcome("n1", request).code is FailureCode.LEADERSHIP_LOST


def test_a_request_still_times_out_after_a_later_one_was_lost():
    service = Service(Lagging)
    service.run(1)
    service.server("n1").is_stalled = True
    committed = service.call("n1", "execute", REGISTER)
    service.run(0.5)
    service.partition(["n1"], ["n2", "n3"])
    lost = service.call("n1", "execute", REGISTER)
    service.run(5)
    service.heal()

    assert service.outcome("n1", lost).code is FailureCode.LEADERSHIP_LOST
    assert service.outcome("n1", committed).code is FailureCode.TIMEOUT


@pytest.mark.parametrize(
    ("method", "argument"), [("query", b""), ("add_server", "n4"), ("remove_server", "n3")]
)
def test_requests_without_a_quorum_time_out(method, argument):
    service = Service(membership_timeout=2.0)
    service.partition(["n2"], ["n1", "n3"])

    assert service.request("n2", method, argument).code is FailureCode.TIMEOUT


def test_a_removed_server_says_so():
    service = Service()
    service.request("n1", "remove_server", "n1")

    assert service.request("n1", "submit", b"x").code is FailureCode.REMOVED
    assert service.request("n1", "check_quorum").code is FailureCode.REMOVED


def test_a_witness_says_so():
    assert Service(witnesses=["n3"]).request("n3", "submit", b"x").code is FailureCode.WITNESS


def test_the_removal_of_the_last_voter_is_refused():
    assert Service(count=1).request("n1", "remove_server", "n1").code is FailureCode.CHANGE_REFUSED


def single(application, storage):
    server = InlineStateMachine(
        application, "n1", rng=Random(1), now=0.0, initial=["n1"], storage=storage
    )
    for now in (0.0, 5.0):
        server.pump(now, print)
    return server


def test_a_query_that_raises_says_so():
    class Raising(Ledger):
        def query(self, query):
            raise KeyError(query)

    server = single(Raising(), MemoryStorage())
    server.query(b"", 5.0)

    assert [each.code for each in server.pump(5.0, print)] == [FailureCode.QUERY_RAISED]


def test_a_halted_server_says_so():
    class Later(Ledger):
        supported_versions = (1, 2)

        def apply(self, index, command, version):
            pass

    single(Later(), storage := MemoryStorage())
    server = single(Ledger(), storage)
    server.submit(b"x", 5.0)
    server.take_snapshot(5.0)

    assert [each.code for each in server.pump(5.0, print)] == [FailureCode.HALTED] * 2


def test_abandoned_requests_are_stopped():
    server = single(Ledger(), MemoryStorage())
    server.submit(b"x", 5.0)
    server.execute(REGISTER, 5.0)
    server.query(b"", 5.0)

    assert [each.code for each in server.abandon("closed", 5.0)] == [FailureCode.STOPPED] * 3
