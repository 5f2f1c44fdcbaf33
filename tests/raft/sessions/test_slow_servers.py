"""The rules with which a `RemoteClient` copes with a slow or silent server."""

import pytest

from raft import NotLeader
from raft.sessions import (
    Attempt,
    RequestMalformed,
    SessionExpired,
    SessionRegistered,
    decode_request,
    encode_reply,
)
from raft.sessions.replies import SLOW_SERVER
from raft.sessions.requests import encode_command, redirectable, without_mark
from raft.statemachine import RequestCompleted
from tests.raft.sessions.support import answer, drain, failure, slowed, started, wait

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


def test_a_timeout_abandons_the_calls_that_a_quick_result_has_overtaken():
    client, attempts = started(b"1", b"2", b"3", b"4", servers=["balancer"])
    answer(client, attempts.pop(2), b"", 0.1)
    assert abandoned(client, attempts) == [0, 0, 0]
    losses = client.losses

    wait(client)

    assert client.losses > losses
    assert abandoned(client, attempts) == [1, 1, 0]
    assert (client.abandon(attempts[:2]), client.abandon(attempts)) == (True, False)


@pytest.mark.parametrize("servers", [["a"], ["a", "b", "c"]])
def test_no_call_is_abandoned_unless_a_later_one_has_a_result(servers):
    client, attempts = started(b"1", b"2", b"3", servers=servers)

    while wait(client)[0] < 9:
        assert abandoned(client, attempts) == [0, 0, 0]


def test_no_call_is_abandoned_while_slow_results_arrive():
    client, (first, second) = started(b"1", b"2", servers=["balancer"])
    answer(client, second, b"", 0.8)

    assert (wait(client)[0], client.abandon([first])) == (1.0, False)
    assert (wait(client)[0], client.abandon([first])) == (2.0, True)


def test_beside_quick_results_calls_are_abandoned_once_in_a_request_timeout():
    client, (first,) = started(b"1", servers=["balancer"])
    answer(client, first, b"")

    for start, is_abandoned in (1, True), (4, False), (12, True):
        (silent,) = submit(client, start)
        answer(client, *submit(client, start + 0.9), b"", start + 0.95)
        now, (retry,) = wait(client)
        assert client.abandon([silent]) is is_abandoned
        answer(client, retry, b"", now)


def test_a_retry_overtakes_the_overdue_calls_but_only_a_timeout_abandons_them():
    client, attempts = started(b"1", b"2", b"3")
    now, (probe,) = wait(client)
    _, *retries = answer(client, probe, b"", now + 0.01)
    assert abandoned(client, attempts) == [0, 0, 0]

    wait(client)

    assert abandoned(client, attempts + retries) == [1, 1, 1, 0, 0]


def test_after_an_overtaken_call_the_calls_that_fill_the_pool_are_abandoned():
    client, (_, second, third, fourth) = started(b"1", b"2", b"3", b"4", servers=["balancer"])
    answer(client, second, b"", 0.1)
    _, (retry,) = wait(client)
    answer(client, third, b"", 1.1)
    assert abandoned(client, [fourth, retry]) == [0, 0]

    wait(client)

    assert abandoned(client, [fourth, retry]) == [1, 0]


def test_calls_that_may_be_in_their_handshakes_are_kept_until_one_has_a_result():
    client, (first, second, third) = started(b"1", b"2", b"3", servers=["balancer"])
    answer(client, second, b"", 0.1)
    _, (retry,) = wait(client)

    while wait(client)[0] < 9:
        assert abandoned(client, [first, third, retry]) == [1, 0, 0]


@pytest.mark.parametrize(("round_trip", "late_result_at", "kept_until"), [
    (0.25, 3.0, 5.0), (0.25, 4.0, 6.0), (0.125, 3.0, 9.0),
])  # fmt: skip
def test_silent_calls_are_abandoned_without_a_timeout_if_others_queue_for_a_connection(
    round_trip, late_result_at, kept_until
):
    client, (_, second) = started(b"1", b"2", servers=["balancer"])
    answer(client, second, b"", 0.1)
    answer(client, *wait(client)[1], b"", 1.0)
    late, silent = *submit(client, 2.0), *submit(client, 2.0)
    answer(client, *submit(client, 2.9), b"", 2.95)
    now, attempts = wait(client)

    while not client.abandon([silent]) and now < 9:
        if now == late_result_at:
            answer(client, late, b"", now)
        attempts += submit(client, now)
        now += round_trip
        outputs = [output for each in attempts for output in answer(client, each, b"", now)]
        attempts = [each for each in outputs if isinstance(each, Attempt)]

    assert now == kept_until
    assert not client.abandon(submit(client, now))


def test_a_result_that_has_waited_behind_abandoned_calls_does_not_lengthen_the_timer():
    client, (_, second, third) = started(b"1", b"2", b"3", servers=["balancer"])
    answer(client, second, b"", 0.1)
    wait(client)

    answer(client, third, b"", 1.5)

    assert client.next_timeout() == 2.5


def test_a_late_result_lengthens_the_timer_of_a_client_that_has_left_for_another_pool():
    client, (_, second, third) = started(b"1", b"2", b"3")
    answer(client, second, b"", 0.1)
    wait(client)

    answer(client, third, b"", 1.5)

    assert (wait(client)[0], client.next_timeout()) == (2.0, 6.5)


def test_a_call_that_outlasts_an_election_does_not_save_those_at_the_frozen_leader():
    client, (oldest, frozen, newest) = started(b"1", b"2", b"3", servers=["balancer"])
    wait(client)
    answer(client, newest, b"", 1.3)
    answer(client, oldest, b"", 1.3)

    wait(client)

    assert client.abandon([frozen])


def test_a_failed_call_overtakes_none():
    client, (first, second) = started(b"1", b"2")
    client.receive(second, OSError(), 0.1)

    wait(client)

    assert not client.abandon([first])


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
    client, first = slowed()
    (original,) = submit(client, 0.499)
    now, (copy,) = wait(client)
    assert now == pytest.approx(0.5)
    assert (original.server, original.data) == (first.server, copy.data)
    assert copy.server != original.server
    return client, original, copy


@pytest.mark.parametrize(("now", "copies"), [(0.4, 0), (0.64, 0), (0.66, 1)])
def test_a_new_client_sends_no_copy_soon_after_its_first_result(now, copies):
    client, (first,) = started(b"1")
    answer(client, first, b"", 0.4)
    submit(client, now)

    client.handle_timeout(now + 0.002)

    assert len(drain(client)) == copies


def test_a_new_client_that_is_redirected_races_at_once():
    client, (first,) = started(b"1")

    retry, copy = answer(client, first, SLOW, 0.01)

    assert retry.server == first.server != copy.server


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
        (attempt,) = submit(client, now)
        assert attempt.server == first.server
        client.handle_timeout(now + 0.01)
        copies += drain(client)
        answer(client, attempt, b"", now + round_trip)

    assert len(copies) == races
    assert len({each.server for each in copies}) == min(races, 2)


@pytest.mark.parametrize("retry_timeout", [1.0, 3.0])
@pytest.mark.parametrize(("silence", "copies"), [(0.9, 1), (1.1, 0), (5.0, 0)])
def test_a_client_that_was_silent_for_a_retry_timeout_sends_no_copy(silence, copies, retry_timeout):
    client, (first,) = started(b"1", retry_timeout=retry_timeout)
    answer(client, first, b"", 0.4)
    now = 0.4 + silence * retry_timeout
    submit(client, now)

    client.handle_timeout(now + 0.01)

    assert len(drain(client)) == copies


def test_a_quiet_client_still_leaves_a_server_that_redirects_it():
    client, (first,) = started(b"1")
    answer(client, first, b"", 0.4)
    (attempt,) = submit(client, 5.0)

    retry, copy = answer(client, attempt, SLOW, 5.0)
    answer(client, copy, b"", 5.01)
    answer(client, retry, b"", 5.4)

    assert submit(client, 10.0)[0].server == copy.server != first.server


def test_a_command_after_a_long_pause_is_not_raced_so_it_can_move_to_a_new_session():
    client, (first,) = started(b"1")
    answer(client, first, b"", 0.4)

    (attempt,) = submit(client, 60.0)
    assert client.next_timeout() == 61.0

    assert isinstance(answer(client, attempt, SessionExpired(7, 2), 60.0)[0], Attempt)


def assert_moves_to_a_new_session(client, register, now):
    (attempt,) = answer(client, register, SessionRegistered(8, ()), now)
    assert decode_request(attempt.data).session == 8
    assert answer(client, attempt, b"2", now)[0].outcome == b"2"


@pytest.mark.parametrize("refusal", [SessionExpired(7, 2), NotLeader()])
@pytest.mark.parametrize("is_copy_first", [False, True])
def test_a_raced_command_moves_to_a_new_session_once_both_copies_are_refused(
    refusal, is_copy_first
):
    client, original, copy = racing()
    replies = [(original, SessionExpired(7, 2)), (copy, refusal)]
    first, second = reversed(replies) if is_copy_first else replies

    assert answer(client, *first, 0.6) == []
    assert_moves_to_a_new_session(client, *answer(client, *second, 0.7), 0.7)


def test_a_copy_that_was_not_polled_is_withdrawn_when_the_session_expires():
    client, _ = slowed()
    (original,) = submit(client, 0.499)
    assert client.next_timeout() < 0.51
    client.handle_timeout(0.51)

    assert_moves_to_a_new_session(client, *answer(client, original, SessionExpired(7, 2), 0.6), 0.6)


def test_a_copy_that_ran_before_the_session_expired_completes_its_command():
    client, original, copy = racing()
    answer(client, original, SessionExpired(7, 2), 0.6)

    assert [each.outcome for each in answer(client, copy, b"2", 0.7)] == [b"2"]
    assert client.next_timeout() is None


def test_a_command_that_is_cancelled_while_its_copy_is_awaited_is_not_sent_again():
    client, original, copy = racing()
    answer(client, original, SessionExpired(7, 2), 0.6)
    (number,) = client._pending
    client.cancel(number, 0.6)
    drain(client)

    assert answer(client, copy, NotLeader(), 0.7) == []

    client.submit(b"next", 0.7)
    (attempt,) = answer(client, *drain(client), SessionRegistered(8, ()), 0.7)
    assert decode_request(attempt.data).payload == b"next"


def test_a_lost_copy_makes_the_expiry_indeterminate():
    client, original, copy = racing()
    answer(client, original, SessionExpired(7, 2), 0.6)

    client.receive(copy, ConnectionResetError(), 0.7)

    assert [*map(failure, drain(client))] == [("session_expired", True)]


def test_a_silent_rival_is_awaited_for_one_retry_timeout():
    client, original, _ = racing()
    answer(client, original, SessionExpired(7, 2), 0.6)

    now, (retry,) = wait(client)

    assert (now, retry.data) == (1.6, original.data)
    assert failure(*answer(client, retry, SessionExpired(7, 2), now)) == ("session_expired", True)


def test_a_copy_is_awaited_after_its_original_has_timed_out():
    client, original, copy = racing()
    now, (retry,) = wait(client)
    (retry,) = answer(client, retry, NotLeader(), now)
    assert answer(client, retry, NotLeader(), now) == []  # It backs off.

    assert answer(client, original, SessionExpired(7, 2), now) == []
    assert wait(client)[0] == now + 1
    assert answer(client, copy, b"2", now + 1)[0].outcome == b"2"


def test_a_cancelled_command_is_not_raced():
    client, (earlier, first, _) = started(b"0", b"1", b"2")
    answer(client, earlier, b"", 0.0)
    answer(client, first, b"", 0.4)
    client.cancel(client.submit(b"x", 0.5), 0.5)
    drain(client)

    assert wait(client) == (0.501, [])


def test_a_stream_of_commands_does_not_postpone_a_race():
    client, _ = slowed()
    (original,) = submit(client, 0.5)
    submit(client, 0.5009)

    now, (copy,) = wait(client)

    assert (now, copy.data) == (0.501, original.data)


class BlockingDriver:
    """Repeats its steps, which are the other methods, in any order. A call takes 60 ms."""

    def __init__(self, slow=False):
        self.client, self.unsent = started(b"1")
        self.now, self.replies, self.called, self.finished = 0.0, [], [], 0
        self.slow = self.unsent[0].server if slow else None

    def run(self, steps, burst):
        for done in range(1, 20 * burst, burst):
            while self.finished < done:
                for step in steps.split():
                    self.now += 0.002
                    getattr(self, step)()
            for _ in range(burst):
                self.client.submit(b"x", self.now)

    def poll(self):
        if isinstance(output := self.client.poll(), Attempt):
            self.unsent.append(output)
        elif output is not None:
            assert output.result() == b""
            self.finished += 1
        return output

    def drain(self):
        while self.poll():
            pass

    def call(self):
        if self.unsent:
            attempt = self.unsent.pop(0)
            self.now += 0.06
            self.called.append(attempt.server)
            is_refused = attempt.server == self.slow and is_marked(attempt)
            outcome = SLOW if is_refused else RequestCompleted(1, b"")
            self.replies.append((attempt, encode_reply(attempt.data, outcome, None)))

    def call_all(self):
        while self.unsent:
            self.call()

    def receive(self):
        while self.replies:
            self.client.receive(*self.replies.pop(0), self.now)

    def timer(self):
        self.client.handle_timeout(self.now)


BLOCKING = [
    "poll call receive",
    "timer poll call receive",
    "poll call timer receive",
    "drain call_all receive",
    "timer drain call_all receive",
    "drain timer call_all receive",
    "drain call_all timer receive",
    "drain call receive timer",
]


@pytest.mark.parametrize("burst", [1, 3])
@pytest.mark.parametrize("steps", BLOCKING)
def test_a_blocking_driver_calls_only_the_server_that_serves_it(steps, burst):
    (driver := BlockingDriver()).run(steps, burst)

    assert driver.called == driver.called[:1] * driver.finished


@pytest.mark.parametrize("steps", BLOCKING)
def test_a_blocking_driver_leaves_a_server_that_redirects_it(steps):
    (driver := BlockingDriver(slow=True)).run(steps, 1)

    assert driver.slow not in driver.called[-15:]


def test_a_copy_without_a_redirect_keeps_its_connection():
    _, original, copy = racing()

    assert copy.timeout == pytest.approx(original.timeout, abs=0.01)


def test_a_silent_rival_blocks_a_driver_only_while_it_could_win():
    client, (first,) = started(b"1")

    retry, copy = answer(client, first, SLOW)

    assert (retry.timeout, copy.timeout) == (10.0, 0.5)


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
