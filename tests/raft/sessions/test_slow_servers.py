"""The rules with which a `RemoteClient` copes with a slow or silent server."""

import pytest

from raft import NotLeader
from raft.sessions import (
    Attempt,
    RequestMalformed,
    SessionExpired,
    decode_request,
)
from raft.sessions.replies import SLOW_SERVER
from raft.sessions.requests import encode_command, redirectable, without_mark
from tests.raft.sessions.support import answer, drain, failure, started, wait

SLOW = NotLeader("a")
SLOW.args = (f"{SLOW_SERVER}: its disk",)


def abandoned(client, attempts):
    return [client.abandon([each]) for each in attempts]


def is_marked(attempt):
    return without_mark(attempt.data)[1]


def submit(client, now):
    client.submit(b"x", now)
    return drain(client)


def test_a_marked_command_is_the_same_request():
    command = encode_command(7, 2, 1, b"x")

    assert decode_request(redirectable(command)) == decode_request(command)
    assert without_mark(redirectable(command)) == (command, True)
    assert without_mark(command) == (command, False)


# --- overdue calls


def test_overdue_calls_but_the_oldest_are_abandoned_once_a_retry_is_quick():
    client, attempts = started(b"1", b"2", b"3")
    now, (probe,) = wait(client)
    losses = client.losses
    assert abandoned(client, attempts) == [0, 0, 0]

    _, *retries = answer(client, probe, b"", now + 0.4)

    assert client.losses > losses
    assert abandoned(client, attempts) == [0, 1, 1]
    assert set(abandoned(client, retries)) == {False}
    assert not client.abandon(attempts[:2])


def test_a_timeout_abandons_the_calls_that_a_quick_result_has_overtaken():
    client, attempts = started(b"1", b"2", b"3", b"4", servers=["balancer"])
    answer(client, attempts.pop(2), b"", 0.1)
    assert abandoned(client, attempts) == [0, 0, 0]

    wait(client)

    assert abandoned(client, attempts) == [0, 1, 0]


@pytest.mark.parametrize("servers", [["a"], ["a", "b", "c"]])
def test_no_call_is_abandoned_unless_a_later_one_has_a_result(servers):
    client, attempts = started(b"1", b"2", b"3", servers=servers)

    while wait(client)[0] < 9:
        assert abandoned(client, attempts) == [0, 0, 0]


def test_a_slow_result_counts_after_an_equally_long_silence():
    client, attempts = started(b"1", b"2", b"3", b"4", b"5", b"6", servers=["balancer"])
    answer(client, attempts[2], b"", 0.8)
    assert (wait(client)[0], abandoned(client, attempts[:2])) == (1.0, [0, 0])
    assert (wait(client)[0], abandoned(client, attempts[:2])) == (2.0, [0, 1])
    assert not client.abandon([attempts[3]])

    answer(client, attempts[4], b"", 2.1)  # It has waited for a connection.

    assert abandoned(client, attempts[3::2]) == [1, 0]


def test_no_call_is_abandoned_for_a_while_after_the_kept_one_has_returned():
    client, (first,) = started(b"1", servers=["a"])
    now, (probe,) = wait(client)
    answer(client, probe, b"", now)
    answer(client, first, b"", 1.5)
    answer(client, *submit(client, 2.0), b"", 2.0)
    attempts = submit(client, 3.0) + submit(client, 3.0)
    answer(client, *submit(client, 3.0), b"", 3.0)

    while wait(client)[0] < 11.5:
        assert abandoned(client, attempts) == [0, 0]

    assert abandoned(client, attempts) == [0, 1]


def test_a_quick_result_soon_after_a_slow_one_also_needs_a_silence():
    client, (first,) = started(b"1", servers=["a"])
    answer(client, first, b"", 0.6)
    attempts = submit(client, 3.0) + submit(client, 3.0)
    answer(client, *submit(client, 3.5), b"", 3.5)

    assert (wait(client)[0], abandoned(client, attempts)) == (4.0, [0, 0])
    assert (wait(client)[0], abandoned(client, attempts)) == (5.0, [0, 1])


def test_an_overdue_call_that_waited_for_a_connection_does_not_save_the_others():
    client, (_, second, third) = started(b"1", b"2", b"3")
    now, (probe,) = wait(client)
    answer(client, third, b"", now + 0.1)

    answer(client, probe, b"", now + 0.2)

    assert client.abandon([second])


def test_another_call_is_kept_after_the_kept_one_has_failed():
    client, (first, second) = started(b"1", b"2")
    now, (probe,) = wait(client)
    client.receive(first, OSError(), now)
    now, (retry,) = wait(client)

    answer(client, retry, b"", now)

    assert abandoned(client, [second, probe]) == [1, 0]


def test_the_command_of_an_abandoned_call_stays_indeterminate():
    client, (_, second, third) = started(b"1", b"2", b"3")
    answer(client, third, b"", 0.1)
    now, _ = wait(client)
    assert client.abandon([second])

    client.cancel(3, now)

    assert failure(client.poll()) == ("cancelled", True)


def test_a_late_result_lengthens_the_timer():
    client, (first, _) = started(b"1", b"2")
    wait(client)
    answer(client, first, b"", 1.5)

    assert (wait(client)[0], client.next_timeout()) == (2.0, 6.5)


def test_a_late_result_of_the_current_server_restarts_the_timer():
    client, (first, _) = started(b"1", b"2", servers=["a"])
    wait(client)
    answer(client, first, b"", 1.5)

    assert client.next_timeout() == 6.0


# --- races


def racing():
    """Return a client whose last result took 0.4 s, and the two copies of its next command."""
    client, (first,) = started(b"1")
    answer(client, first, b"", 0.4)
    original, copy = submit(client, 0.5)
    assert (original.server, original.data) == (first.server, copy.data)
    assert copy.server != original.server
    return client, original, copy


def test_the_client_stays_at_the_winner_when_calls_to_the_loser_time_out():
    client, _, copy = racing()
    submit(client, 0.5)
    answer(client, copy, b"", 0.51)
    client.handle_timeout(0.6)

    client.handle_timeout(1.5)

    assert drain(client)[0].server == copy.server


@pytest.mark.parametrize(("rival", "current", "moves"), [
    (0.51, 0.9, True), (0.7, 0.85, False), (0.501, 0.51, False), (0.9, 0.6, False),
])  # fmt: skip
def test_the_client_moves_only_to_a_much_faster_server(rival, current, moves):
    client, original, copy = racing()

    for now, attempt in sorted([(rival, copy), (current, original)]):
        answer(client, attempt, b"", now)

    assert submit(client, 2.0)[0].server == (copy if moves else original).server


@pytest.mark.parametrize("reply", [NotLeader(), SessionExpired(7, 2), RequestMalformed("no")])
def test_a_rivals_refusal_changes_nothing(reply):
    client, original, copy = racing()

    assert answer(client, copy, reply, 0.5) == []
    assert answer(client, original, b"2", 0.9)[0].outcome == b"2"


@pytest.mark.parametrize(("round_trip", "races"), [(0.04, 0), (0.5, 9)])
def test_a_uniformly_slow_cluster_gets_ever_fewer_copies(round_trip, races):
    client, (first,) = started(b"1")
    answer(client, first, b"", round_trip)
    copies = []

    for now in range(1, 120):
        attempt, *more = submit(client, now)
        assert attempt.server == first.server
        copies += more
        answer(client, attempt, b"", now + round_trip)

    assert len(copies) == races
    assert len({each.server for each in copies}) == min(races, 2)


def test_a_command_after_a_long_pause_is_not_raced_so_it_can_move_to_a_new_session():
    client, (first,) = started(b"1")
    answer(client, first, b"", 0.4)

    (attempt,) = submit(client, 60.0)

    assert isinstance(answer(client, attempt, SessionExpired(7, 2), 60.0)[0], Attempt)


# --- redirects


def test_a_redirect_repeats_one_command_at_once_and_keeps_the_window():
    client, (first, _) = started(b"1", b"2", servers=["balancer"])

    (retry,) = answer(client, first, SLOW)

    assert retry.data == first.data
    assert all(submit(client, 0.0) for _ in range(10))


def insisting():
    """Return a client whose six commands were redirected in turn, and their retries."""
    client, attempts = started(*[b"x"] * 6, servers=["a"])
    retries = [answer(client, each, SLOW, 0.1 * n)[0] for n, each in enumerate(attempts)]
    assert [*map(is_marked, retries)] == [True] * 5 + [False]
    return client, retries


def test_a_client_that_finds_no_other_server_marks_one_new_command_a_second():
    client, retries = insisting()
    for retry in retries[:-1]:
        answer(client, *answer(client, retry, SLOW, 0.6), b"", 0.7)
    answer(client, retries[-1], b"", 0.7)

    early, probe, other = [submit(client, now)[0] for now in (1.4, 1.5, 1.6)]
    (retry,) = answer(client, probe, SLOW, 1.7)

    assert [*map(is_marked, (early, probe, other, retry))] == [False, True, False, False]


@pytest.mark.parametrize(("round_trip", "expected"), [(2.4, True), (2.6, False)])
def test_a_probe_needs_time_to_spare(round_trip, expected):
    client, retries = insisting()
    for retry in retries[:-1]:
        answer(client, *answer(client, retry, SLOW, 0.6), b"", 0.7)

    answer(client, retries[-1], b"", 0.5 + round_trip)

    assert is_marked(submit(client, 0.5 + round_trip)[0]) is expected


def test_the_client_follows_redirects_again_once_a_marked_command_is_served():
    client, retries = insisting()

    answer(client, retries[0], b"", 0.6)

    assert is_marked(submit(client, 0.6)[0])


def test_a_result_from_before_the_redirects_shows_no_other_server():
    client, (old, attempt) = started(b"1", b"2", servers=["a"])
    for count in range(6):
        (attempt,) = answer(client, attempt, SLOW, 0.1 * count)
        if count == 3:
            answer(client, old, b"", 0.3)

    assert not is_marked(submit(client, 0.5)[0])


def test_one_unlucky_command_does_not_forbid_the_redirects_of_others():
    client, (attempt,) = started(b"1", servers=["balancer"])
    for count in range(6):
        assert is_marked(attempt)
        (attempt,) = answer(client, attempt, SLOW, 0.02 * count)

    assert (is_marked(attempt), is_marked(submit(client, 0.1)[0])) == (False, True)


def test_a_redirect_starts_a_race_and_other_redirects_do_not_judge_the_winner():
    client, (first, second) = started(b"1", b"2")
    _, copy = answer(client, first, SLOW)
    answer(client, copy, b"", 0.01)

    (retry,) = answer(client, second, SLOW, 0.5)

    assert retry.server == copy.server != first.server
