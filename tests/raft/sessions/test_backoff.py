"""`RemoteClient` at a leader that is overloaded or slow."""

from raft.statemachine import RequestFailed
from tests.raft.sessions.test_remote import answer, drain, started, wait

BUSY = RequestFailed(1, "overloaded", False)


def test_a_refused_command_waits_for_a_result_and_no_other_is_repeated():
    client, (first, _, third) = started(b"1", b"2", b"3")

    assert answer(client, third, BUSY, leader=third.server) == []
    _, retry = answer(client, first, b"")

    assert (retry.server, retry.data[-1:]) == (third.server, b"3")


def test_a_cancelled_command_is_not_repeated_after_its_refusal():
    client, (first, second) = started(b"1", b"2")
    client.cancel(1, 0.0)
    drain(client)

    assert answer(client, first, BUSY, leader=first.server) == []
    assert len(answer(client, second, b"")) == 1


def test_repeated_refusals_cause_a_pause():
    client, (attempt,) = started(b"1")
    for _ in range(2):
        (attempt,) = answer(client, attempt, BUSY, leader=attempt.server)

    assert answer(client, attempt, BUSY, leader=attempt.server) == []
    assert 0 < wait(client)[0] <= 0.01


def test_the_timer_follows_late_and_quick_results():
    client, (first,) = started(b"1")
    _, (retry,) = wait(client)
    answer(client, first, b"", 1.5)
    answer(client, retry, b"", 2.5)

    client.submit(b"2", 3.0)
    assert client.next_timeout() == 7.5
    answer(client, *drain(client), b"", 3.125)
    client.submit(b"3", 4.0)
    assert client.next_timeout() == 5.0
