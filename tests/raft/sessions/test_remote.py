"""`RemoteClient` against scripted replies, and against a cluster on a faulty network."""

from __future__ import annotations

import pickle
from collections import Counter
from heapq import heappop, heappush
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest

from raft import Drop, NotLeader, ProposalDropped
from raft.sessions import (
    OUTSTANDING_MAX,
    Attempt,
    Close,
    Command,
    CommandFinished,
    Register,
    RemoteClient,
    SerialAhead,
    SessionExpired,
    SessionRegistered,
    decode_request,
    encode_reply,
    encode_request,
)
from raft.sessions.batches import Batcher, join_replies, split_requests
from raft.statemachine import InlineStateMachine, MemoryStorage, RequestCompleted, RequestFailed
from tests.raft.sessions.support import SERVERS, answer, drain, failure, started, wait
from tests.raft.statemachine.support import Ledger


def test_a_failure_omits_the_repr_of_the_transports_error():
    class HttpError(Exception):
        def __str__(self):
            return "503"

    client, (attempt,) = started(b"x", servers=["a"])
    client.receive(attempt, HttpError("Authorization: secret"), 10.0)
    client.handle_timeout(10.0)

    (finished,) = (each for each in drain(client) if isinstance(each, CommandFinished))
    assert "HttpError: 503" in str(finished.outcome)
    assert "secret" not in str(finished.outcome)


def test_concurrent_commands_share_one_registration():
    client, (first, second) = started(b"x", b"y")

    assert decode_request(second.data) == Command(7, 2, 1, b"y")
    assert answer(client, second, b"2") == [CommandFinished(3, b"2", b"y")]
    assert answer(client, first, b"1")[0].result() == b"1"
    assert answer(client, first, b"1") == []
    assert client.next_timeout() is None


@pytest.mark.parametrize("suffix", ["", ".8f03c1d2e4a5"])
def test_a_redirect_is_followed_at_once(suffix):
    servers = [f"10.0.0.{n}" for n in range(9)]
    client, (attempt,) = started(b"x", servers=servers)
    leader = servers[servers.index(attempt.server) - 3]

    (retry,) = answer(client, attempt, NotLeader(leader + suffix))

    assert (retry.server, retry.data) == (leader, attempt.data)


def test_a_stale_hint_does_not_hide_the_other_servers():
    client, (attempt,) = started(b"x", servers=["a", "b", "c", "d", "e"])
    dead, now, seen = attempt.server, 0.0, set()

    for _ in range(10):
        seen.add(attempt.server)
        if attempt.server == dead:
            client.receive(attempt, OSError(), now)
        else:
            client.receive(attempt, encode_reply(attempt.data, NotLeader(dead), None), now)
        now, (attempt,) = wait(client) if not (sent := drain(client)) else (now, sent)

    assert len(seen) == 5


def test_the_clients_of_a_failed_server_spread_over_the_others():
    moves = Counter()
    for seed in range(300):
        client = RemoteClient(SERVERS, rng=Random(seed))
        client.submit(b"x", 0.0)
        (first,) = drain(client)
        client.receive(first, ConnectionRefusedError(), 0.0)
        (second,) = drain(client) or wait(client)[1]
        moves[first.server, second.server] += 1

    assert moves.keys() == {(old, new) for old in SERVERS for new in SERVERS if old != new}
    assert min(moves.values()) > 25


def test_after_a_timeout_one_attempt_probes_another_server():
    client, attempts = started(b"x", b"y", b"z")

    now, (probe,) = wait(client)
    finished, *retries = answer(client, probe, b"1", now)

    assert (now, probe.timeout, finished.outcome) == (1.0, 9.0, b"1")
    assert probe.server != attempts[0].server
    assert [decode_request(each.data).serial for each in retries] == [2, 3]


def test_a_late_reply_completes_the_command():
    client, (attempt,) = started(b"x")
    now, _ = wait(client)

    assert answer(client, attempt, b"1", now)[0].outcome == b"1"


def test_a_slow_queue_causes_no_retries():
    client, attempts = started(*[b"x"] * 10)

    for n, attempt in enumerate(attempts, 1):
        assert [type(each) for each in answer(client, attempt, b"", n * 0.9)] == [CommandFinished]


def test_refused_connections_back_off_until_the_command_fails_without_effect():
    client, (output,) = started(b"x")
    now, attempts = 0.0, 0

    while isinstance(output, Attempt):
        attempts += 1
        client.receive(output, ConnectionRefusedError(), now)
        now, (output,) = (now, sent) if (sent := drain(client)) else wait(client)

    assert (now, failure(output)) == (10.0, ("timeout", False))
    assert 60 < attempts < 130
    with pytest.raises(
        Exception, match=r"had no effect: no result within 10 s .*ConnectionRefused"
    ):
        output.result()


@pytest.mark.parametrize(
    ("outcome", "indeterminate"),
    [
        (RequestFailed(1, "lost", True), True),
        (RequestFailed(1, "lost", False), False),
        (ProposalDropped(Drop.BACKLOG_FULL), False),
        (SerialAhead(7, 1), False),
    ],
)
def test_cancel_tells_whether_a_retried_command_may_take_effect(outcome, indeterminate):
    client, (attempt,) = started(b"x")
    for _ in range(2):
        (attempt,) = answer(client, attempt, NotLeader())
    assert answer(client, attempt, outcome) == []

    client.cancel(1, 0.0)
    client.cancel(1, 0.0)

    (finished,) = drain(client)
    assert failure(finished) == ("cancelled", indeterminate)
    assert str(pickle.loads(pickle.dumps(finished.outcome))) == str(finished.outcome)


def test_cancelling_the_oldest_command_moves_the_window():
    client, attempts = started(*[b"x"] * (OUTSTANDING_MAX + 1))
    assert len(attempts) == OUTSTANDING_MAX

    client.cancel(1, 0.0)

    _, attempt = drain(client)
    assert decode_request(attempt.data) == Command(7, OUTSTANDING_MAX + 1, 2, b"x")


def test_impatient_callers_still_leave_a_silent_server():
    client, (attempt,) = started(b"x")
    client.cancel(1, 0.5)

    client.submit(b"y", 1.0)

    assert drain(client)[1].server != attempt.server


def test_a_command_that_is_too_large_is_not_retried():
    client, (attempt,) = started(b"x")

    (finished,) = answer(client, attempt, ProposalDropped(Drop.TOO_LARGE))

    assert failure(finished) == ("rejected", False)


def test_commands_that_were_never_executed_move_to_a_new_session():
    client, (first, second) = started(b"x", b"y")

    (register,) = answer(client, first, SessionExpired(7, 1))
    (moved,) = answer(client, register, SessionRegistered(9, ()))
    (later,) = answer(client, second, SessionExpired(7, 2))

    assert decode_request(moved.data) == Command(9, 1, 1, b"x")
    assert decode_request(later.data) == Command(9, 2, 1, b"y")


def test_expiry_after_a_lost_reply_is_indeterminate():
    client, _ = started(b"x")
    now, (retry,) = wait(client)

    (finished,) = answer(client, retry, SessionExpired(7, 1), now)
    client.submit(b"y", now)

    assert failure(finished) == ("session_expired", True)
    assert decode_request(client.poll().data) == Register()


def test_a_duplicated_reply_does_not_reopen_a_session():
    client = RemoteClient(SERVERS, rng=Random(1))
    client.submit(b"x", 0.0)
    (register,) = drain(client)
    (attempt,) = answer(client, register, SessionRegistered(7, ()))
    answer(client, attempt, SessionExpired(7, 1))

    assert answer(client, register, SessionRegistered(7, ())) == []


def test_the_reply_to_another_request_is_not_a_result():
    client, (first, second) = started(b"x", b"y")

    client.receive(second, encode_reply(first.data, RequestCompleted(1, b"1"), None), 0.0)

    assert [type(each) for each in drain(client)] == [Attempt]


def test_the_servers_may_change():
    servers = {}
    client = RemoteClient(servers, rng=Random(1))
    client.submit(b"x", 0.0)
    client.handle_timeout(10.0)
    assert "`servers` is empty" in str(client.poll().outcome)

    client.submit(b"y", 10.0)
    servers["d"] = "address"

    assert wait(client)[1][0].server == "d"


def test_misuse_raises():
    for servers in "abc", iter(SERVERS), [("host", 1)]:
        with pytest.raises(TypeError, match="collection of strings"):
            RemoteClient(servers, rng=Random(1))
    with pytest.raises(ValueError, match="retry_timeout"):
        RemoteClient(SERVERS, rng=Random(1), retry_timeout=0)
    client, (attempt,) = started(b"x")
    with pytest.raises(TypeError, match="command"):
        client.submit("x", 0.0)
    with pytest.raises(TypeError, match="reply"):
        client.receive(attempt, None, 0.0)


class World:
    """Three servers and three clients. Faults stop at `CALM`."""

    CALM = 25.0

    def __init__(self, seed):
        self.rng, self.now, self.events, self.order = Random(seed), 0.0, [], count()
        self.storages = {name: MemoryStorage() for name in SERVERS}
        self.servers = {name: self.start(name) for name in SERVERS}
        self.clients = [RemoteClient(SERVERS, rng=Random(seed + n)) for n in range(3)]
        self.isolated, self.sessions, self.finished, self.submitted = None, [], {}, {}

    def start(self, name):
        options = {"rng": Random(self.rng.random()), "now": self.now, "initial": SERVERS}
        return InlineStateMachine(Ledger(), name, storage=self.storages[name], **options)

    def later(self, call, *arguments, loss=0.05):
        delay = self.rng.uniform(0, 0.02)
        if self.now < self.CALM:
            if self.rng.random() < loss:
                return
            delay += 3 * (self.rng.random() < loss / 2)
        heappush(self.events, (self.now + delay, next(self.order), call, arguments))

    def deliver(self, source, to, data):
        if self.isolated not in (source, to):
            self.servers[to].receive(data, self.now)

    def execute(self, client, attempt):
        try:
            self.servers[attempt.server].execute(attempt.data, self.now, context=(client, attempt))
        except ProposalDropped as error:
            self.reply(client, attempt, error)

    def reply(self, client, attempt, outcome):
        if isinstance(getattr(outcome, "result", None), SessionRegistered):
            self.sessions.append(outcome.result.session)
        data = encode_reply(attempt.data, outcome, self.servers[attempt.server].raft.leader)
        for _ in range(self.rng.choice((1, 1, 2))):
            self.later(lambda: client.receive(attempt, data, self.now))

    def disturb(self):
        rng, name = self.rng, self.rng.choice(SERVERS)
        match rng.randrange(4):
            case 0:
                self.isolated = rng.choice((name, None))
            case 1:
                self.servers[name] = self.start(name)
            case _ if self.sessions:
                for server in self.servers.values():
                    if server.raft.leader == server.raft.id:
                        close = Close(rng.choice(self.sessions[-3:]))
                        server.execute(encode_request(close), self.now)

    def step(self):
        self.now += 0.02
        rng, now = self.rng, self.now
        if now >= self.CALM:
            self.isolated = None
        elif rng.random() < 0.03:
            self.disturb()
        if now < self.CALM + 8 and rng.random() < 0.4:
            client, command = rng.choice(self.clients), b"%d" % len(self.submitted)
            request = client.submit(command, now, context=command)
            self.submitted[command] = now
            if now < self.CALM and rng.random() < 0.1:
                self.later(lambda: client.cancel(request, self.now))
        while self.events and self.events[0][0] <= now:
            _, _, call, arguments = heappop(self.events)
            call(*arguments)
        self.pump()

    def pump(self):
        for name, server in self.servers.items():

            def send(to, data, name=name):
                self.later(self.deliver, name, to, data, loss=0)

            for outcome in server.pump(self.now, send):
                if outcome.context is not None:
                    self.reply(*outcome.context, outcome)
        for client in self.clients:
            if (due := client.next_timeout()) is not None and due <= self.now:
                client.handle_timeout(self.now)
                assert (client.next_timeout() or self.now + 1) > self.now
            outputs = drain(client)
            self.send(client, [each for each in outputs if isinstance(each, Attempt)])
            for output in outputs:
                if isinstance(output, CommandFinished):
                    assert output.context not in self.finished
                    self.finished[output.context] = output.outcome

    def send(self, client, attempts):
        for attempt in attempts:
            self.later(self.execute, client, attempt)


class BatchWorld(World):
    """The clients submit bursts, which share calls. Until `UPGRADED`, "c" refuses one's batches."""

    UPGRADED = 10.0

    def __init__(self, seed):
        super().__init__(seed)
        self.batchers = {client: Batcher() for client in self.clients}
        self.repeats = 0

    def step(self):
        if self.now < self.CALM + 8 and self.rng.random() < 0.05:
            client = self.rng.choice(self.clients)
            for _ in range(self.rng.randint(2, 6)):
                command = b"%d" % len(self.submitted)
                client.submit(command, self.now, context=command)
                self.submitted[command] = self.now
        super().step()

    def send(self, client, attempts):
        for call in self.batchers[client].group(attempts, self.now):
            self.later(self.serve, client, call)

    def serve(self, client, call):
        data = call.encode()
        is_old = call.server == "c" and client is self.clients[0] and self.now < self.UPGRADED
        parts = [] if is_old else split_requests(data)
        pending = SimpleNamespace(
            call=call, is_batch=bool(parts), data=parts or [data], outcomes={}
        )
        for position, request in enumerate(pending.data):
            part = SimpleNamespace(server=call.server, data=request, of=pending, position=position)
            self.execute(client, part)

    def reply(self, client, part, outcome):
        if isinstance(getattr(outcome, "result", None), SessionRegistered):
            self.sessions.append(outcome.result.session)
        pending, leader = part.of, self.servers[part.server].raft.leader
        pending.outcomes[part.position] = outcome
        if len(pending.outcomes) == len(pending.data):
            outcomes = self.in_order(pending.outcomes)
            replies = [
                encode_reply(*each, leader) for each in zip(pending.data, outcomes, strict=True)
            ]
            if pending.is_batch:  # Some replies stand for results that do not fit.
                replies = [join_replies(b"" if self.rng.random() < 0.2 else r for r in replies)]
            self.later(self.receive, client, pending.call, *replies)

    def in_order(self, outcomes):
        return [outcomes[position] for position in sorted(outcomes)]

    def receive(self, client, call, reply):
        replies, calls = self.batchers[client].receive(call, reply, self.now)
        for attempt, each in replies:
            client.receive(attempt, each, self.now)
        for each in calls:
            self.repeats += each.is_repeat
            self.later(self.serve, client, each)


@pytest.mark.simulation
def test_commands_are_executed_exactly_once_despite_faults(seed):
    check(World(seed))


@pytest.mark.simulation
def test_batched_commands_are_executed_exactly_once_despite_faults(seed):
    check(world := BatchWorld(seed))

    assert world.repeats


@pytest.mark.simulation
def test_the_simulation_finds_a_mix_up_of_two_results_in_a_batch(seed):
    class Planted(BatchWorld):
        def in_order(self, outcomes):
            ordered = super().in_order(outcomes)
            return ordered[1::-1] + ordered[2:]

    with pytest.raises(AssertionError, match="the result of another command"):
        check(Planted(seed))


def check(world):
    while world.now < World.CALM + 12:
        world.step()

    ledger = world.servers["a"].application.commands
    for command, outcome in world.finished.items():
        if isinstance(outcome, bytes):
            assert ledger[int(outcome) - 1] == command, "the result of another command"
    assert max(Counter(ledger).values()) == 1
    assert world.finished.keys() == world.submitted.keys()
    for command, outcome in world.finished.items():
        if not isinstance(outcome, bytes):
            assert outcome.indeterminate or command not in ledger
            assert world.submitted[command] < World.CALM + 4


def test_a_timeout_names_a_leader_that_the_client_does_not_know():
    client = RemoteClient(["a"], rng=Random(1), request_timeout=0.5)
    client.submit(b"1", 0.0)
    answer(client, client.poll(), NotLeader("z.1f"))
    client.handle_timeout(0.5)

    message = str(drain(client)[-1].outcome)
    assert "a: a follower is behind or does not forward requests" in message
    assert "the leader 'z.1f' is not among the client's servers" in message


@pytest.mark.parametrize(
    ("before", "after", "changes"),
    [
        ([("x", 1)], [("x", 1)], 0),
        ([("x", 1)], [("y", 2), ("x", 1)], 0),
        ([("x", 1)], [("y", 2), ("x", 0)], 0),
        ([("x", 0)], [("x", 1)], 0),
        ([("x", 1)], [], 0),
        ([("x", 1)], [("x", 2)], 1),
        ([("y", 2), ("x", 1)], [("z", 3), ("x", 1)], 1),
    ],
)
def test_only_moves_to_unrelated_clusters_are_counted(before, after, changes):
    client = RemoteClient(SERVERS, rng=Random(1))
    client.submit(b"1", 0.0)
    (command,) = answer(client, client.poll(), SessionRegistered(7, (), lineage=tuple(before)))
    (register,) = answer(client, command, SessionExpired(7, 1))
    answer(client, register, SessionRegistered(8, (), lineage=tuple(after)))

    assert client.cluster_changes == changes


# --- overload


def test_a_relayed_refusal_shrinks_the_window_and_repeats_no_other_command():
    client, (first, second, third) = started(b"x", b"y", b"z", servers=["balancer"])
    busy = ProposalDropped(Drop.TOO_MANY)

    assert answer(client, third, busy, leader="a") == []
    _, again = answer(client, first, b"1")
    assert decode_request(again.data).payload == b"z"
    answer(client, second, b"2")
    answer(client, again, busy, 9.9, leader="a")
    client.handle_timeout(10.0)
    assert f"balancer: {busy}" in str(drain(client)[-1].outcome)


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
    client, (first,) = started(b"1", servers=["a"])
    _, (retry,) = wait(client)
    answer(client, first, b"", 1.5)
    answer(client, retry, b"", 2.5)

    client.submit(b"2", 3.0)
    assert client.next_timeout() == 7.5
    answer(client, *drain(client), b"", 3.125)
    client.submit(b"3", 4.0)
    assert client.next_timeout() == 5.0


def test_a_result_for_a_registration_shows_that_the_server_called_submit():
    client = RemoteClient(["a"], rng=Random(1))
    client.submit(b"1", 0.0)
    answer(client, client.poll(), b"bad command", 9.9)

    assert "to `execute`, not `submit`" in str(wait(client)[1][-1].outcome)
