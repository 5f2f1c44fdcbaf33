"""The retry-after of a refusal, and a `RemoteClient`'s response to it."""

from math import inf, nan
from random import Random

import msgpack
import pytest

from raft import Drop, NotLeader, ProposalDropped
from raft.sessions import Command, Register, RemoteClient, encode_reply, encode_request
from raft.sessions.replies import Status, decode_reply
from raft.statemachine import RequestCompleted
from tests.manual import blocks
from tests.raft.sessions.support import SERVERS, answer, drain, failure, slowed, started, wait


def push_back(client, attempt, seconds, now=0.0):
    client.receive(attempt, encode_reply(attempt.data, NotLeader(), None, retry_after=seconds), now)
    return drain(client)


# --- the reply


@pytest.mark.parametrize(("seconds", "milliseconds"), [(1e-6, 1), (2.5, 2500), (60, 60_000)])
def test_a_retry_after_is_the_seventh_element(seconds, milliseconds):
    reply = encode_reply(b"", NotLeader(), None, retry_after=seconds)

    assert msgpack.unpackb(reply)[4:] == [None, [], milliseconds]
    assert decode_reply(b"", reply).retry_after == milliseconds / 1000


@pytest.mark.parametrize("outcome", [RequestCompleted(1, b""), ProposalDropped(Drop.TOO_LARGE)])
def test_only_a_refusal_that_may_be_retried_has_a_retry_after(outcome):
    assert encode_reply(b"", outcome, "a", retry_after=5) == encode_reply(b"", outcome, "a")


@pytest.mark.parametrize("seconds", [-1, 61, 5000, inf, nan])
def test_an_invalid_retry_after_is_not_encoded(seconds):
    with pytest.raises(ValueError, match="retry_after must be from 0 to 60 seconds"):
        encode_reply(b"", NotLeader(), None, retry_after=seconds)


@pytest.mark.parametrize(
    ("status", "value"), [(2, -1), (2, 60_001), (2, nan), (2, "1"), (2, None), (3, 1000)]
)
def test_an_invalid_retry_after_is_ignored(status, value):
    reply = decode_reply(b"", msgpack.packb([1, 0, status, "no", None, [], value]))

    assert (reply.status, reply.retry_after) == (Status(status), 0)


def guides_driver():
    """Return a function that refuses a request as the guide does, and returns the retry-after."""

    def delay(request, now, leader=None):
        reply = code["refusal"](request, NotLeader(), leader, now)
        return decode_reply(request, reply).retry_after

    (block,) = [it for it in blocks("reference/raft-core.md", "python") if "retry_after" in it]
    exec(block, code := {})
    return delay


@pytest.mark.parametrize(
    "requests",
    [
        [encode_request(Command(session, 1, 1, b"")) for session in range(1, 702)],
        [encode_request(Register())] * 701,
        [b"malformed"] * 701,
    ],
    ids=["commands", "registrations", "malformed"],
)
def test_the_guides_driver_sends_one_only_while_it_is_overloaded_and_has_no_leader(requests):
    delay = guides_driver()

    assert [delay(each, call / 3000) for call, each in enumerate(requests)] == [0] * 699 + [13] * 2
    assert [delay(requests[-1], 0.7, leader) for leader in (None, "a")] == [13, 0]
    assert delay(requests[0], 2) == 0


def test_the_guides_driver_sends_none_to_a_few_busy_clients():
    delay = guides_driver()
    burst = [
        Command(session, serial, 1, b"") for session in range(1, 21) for serial in range(1, 257)
    ]

    assert {delay(encode_request(each), call / 3000) for call, each in enumerate(burst)} == {0}


# --- the client


def test_clients_pause_for_between_a_third_of_the_retry_after_and_all_of_it():
    def pause(seed):
        client = RemoteClient(SERVERS, rng=Random(seed))
        client.submit(b"", 0.0)
        assert push_back(client, client.poll(), 9) == []
        now, (_,) = wait(client)
        return now

    assert {int(pause(seed)) for seed in range(60)} == {3, 4, 5, 6, 7, 8}


def test_the_pause_outlasts_a_command_which_fails_without_effect():
    client, (attempt,) = started(b"1")
    assert push_back(client, attempt, 10, now=9.0) == []

    _, (finished,) = wait(client)
    assert failure(finished) == ("timeout", False)
    assert "asked the client to pause" in str(finished.outcome)
    client.submit(b"2", 10.0)

    assert drain(client) == []
    assert 12 <= client.next_timeout() <= 19


def test_a_result_ends_the_pause():
    client, (first, second) = started(b"1", b"2")
    push_back(client, first, 10)

    assert answer(client, second, b"", 0.1)[-1].data == first.data


def test_a_refusal_that_a_result_has_overtaken_causes_no_pause():
    client, (first,) = started(b"1")
    now, (retry,) = wait(client)
    answer(client, retry, b"", now)
    push_back(client, first, 10, now)

    client.submit(b"2", now)

    assert client.poll().server == retry.server


def test_a_rivals_refusal_causes_no_pause():
    client, _ = slowed()
    client.submit(b"2", 0.4)
    original = client.poll()
    now, (copy,) = wait(client)
    assert now == 0.401
    assert copy.server != original.server
    answer(client, original, b"", 0.8)
    push_back(client, copy, 10, 0.9)

    client.submit(b"3", 0.9)

    assert client.poll().server == original.server


def test_after_the_pause_the_client_adds_no_calls_for_a_while():
    client, (attempt,) = started(b"1")
    push_back(client, attempt, 4)
    now, (attempt,) = wait(client)
    answer(client, attempt, b"", now + 0.4)

    client.submit(b"2", 5.0)
    assert client.next_timeout() == 8.5
    answer(client, drain(client)[0], b"", 5.4)

    # Three times the retry-after has passed at 12 s. Then a slow result starts a race again.
    for now, due in (11.0, 12.0), (11.5, 12.5), (12.0, 12.001):
        client.submit(b"3", now)
        assert client.next_timeout() == due
        answer(client, drain(client)[0], b"", now + 0.4)


# --- a transport's own reason to wait


def test_a_patient_client_repeats_no_call_but_keeps_its_deadlines():
    client, [attempt] = started(b"x")
    client.be_patient(inf)
    assert client.next_timeout() == 10

    client.be_patient(4)
    client.handle_timeout(3)
    assert drain(client) == []
    now, [retry] = wait(client)
    assert (now, retry.data) == (4, attempt.data)
