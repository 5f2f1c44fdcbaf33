"""The order in which a `RemoteClient` sends the commands that wait for room."""

from collections import deque
from heapq import heappop, heappush
from itertools import count
from math import inf
from random import Random

import pytest

from raft.sessions import (
    OUTSTANDING_MAX,
    Attempt,
    CommandFailed,
    Register,
    RemoteClient,
    SessionRegistered,
    decode_request,
    encode_reply,
)
from raft.statemachine import RequestCompleted
from tests.raft.sessions.support import answer, drain, started


def with_waiting_commands():
    """A caller gives up at 4 s. Three commands have then waited for 3, 2.5 and 1 s."""
    client, attempts = started(*[b""] * OUTSTANDING_MAX, retry_timeout=20)
    impatient = client.submit(b"", 0.0)
    for now, command in (1, b"oldest"), (1.5, b"old"), (3, b"new"):
        client.submit(command, now)
    client.cancel(impatient, 4.0)
    drain(client)
    client.submit(b"newest", 4.0)

    def send_next(now):
        return decode_request(answer(client, attempts.pop(0), b"", now)[-1].data).payload

    return send_next


def test_a_command_whose_caller_is_about_to_give_up_yields_to_newer_ones():
    send_next = with_waiting_commands()

    assert [send_next(4.0) for _ in range(4)] == [b"new", b"newest", b"old", b"oldest"]


def test_a_command_whose_caller_has_proved_patient_regains_its_place():
    send_next = with_waiting_commands()

    assert [send_next(now) for now in (4.0, 5.1, 5.1)] == [b"new", b"oldest", b"newest"]


class BusyClient:
    """Callers that always have another command, and a pool of connections to a healthy server."""

    def __init__(self, seed, callers, connections, round_trip):
        self.rng, self.connections, self.round_trip = Random(seed), connections, round_trip
        self.client = RemoteClient(["balancer"], rng=self.rng)
        self.now, self.order, self.calls, self.waiting = 0.0, count(), [], deque()
        self.results, self.timeouts = 0, []
        for _ in range(callers):
            self.client.submit(b"", 0.0)

    def run(self, seconds, *, is_frozen=False):
        client, end = self.client, self.now + seconds
        while self.now < end:
            self.pump()
            while self.waiting and len(self.calls) < self.connections:
                attempt, deadline = self.waiting.popleft()
                if deadline > self.now:
                    at = self.now + self.round_trip * self.rng.uniform(0.7, 1.3)
                    heappush(self.calls, (at, next(self.order), attempt))
            reply_at = self.calls[0][0] if self.calls and not is_frozen else inf
            self.now = max(self.now, min(reply_at, client.next_timeout(), end))
            if reply_at <= self.now:
                self.reply(heappop(self.calls)[2])
            client.handle_timeout(self.now)

    def reply(self, attempt):
        result = SessionRegistered(7, ()) if decode_request(attempt.data) == Register() else b""
        reply = encode_reply(attempt.data, RequestCompleted(1, result), None)
        self.client.receive(attempt, reply, self.now)

    def pump(self):
        while (output := self.client.poll()) is not None:
            if isinstance(output, Attempt):
                self.waiting.append((output, self.now + output.timeout))
                continue
            if not isinstance(output.outcome, CommandFailed):
                self.results += 1
            elif output.outcome.code == "timeout":
                self.timeouts.append(self.now)
            self.client.submit(b"", self.now)


@pytest.mark.slow
def test_failures_end_soon_after_an_outage(seed):
    busy = BusyClient(seed, callers=56, connections=4, round_trip=0.3)
    busy.run(20)
    busy.run(10, is_frozen=True)
    busy.run(120)

    assert 20 <= busy.timeouts[0] <= busy.timeouts[-1] < 60


@pytest.mark.slow
def test_one_cancelled_command_fails_no_other(seed):
    busy = BusyClient(seed, callers=500, connections=16, round_trip=0.04)
    busy.run(3)
    request = busy.client.submit(b"", busy.now)
    busy.run(0.2)
    busy.client.cancel(request, busy.now)
    busy.run(15)

    assert busy.timeouts == []
    assert busy.results > 0.9 * 400 * busy.now
