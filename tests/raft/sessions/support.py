"""A `RemoteClient` with scripted replies."""

from random import Random

from raft import ProposalDropped
from raft.sessions import Register, RemoteClient, SessionRegistered, decode_request, encode_reply
from raft.statemachine import RequestCompleted, RequestFailed

SERVERS = ("a", "b", "c")


def drain(client):
    return list(iter(client.poll, None))


def answer(client, attempt, outcome, now=0.0, leader=None):
    if not isinstance(outcome, (ProposalDropped, RequestFailed)):
        outcome = RequestCompleted(1, outcome)
    client.receive(attempt, encode_reply(attempt.data, outcome, leader), now)
    return drain(client)


def started(*commands, servers=SERVERS, **options):
    """Return a client with session 7, and the attempts of `commands`."""
    client = RemoteClient(servers, rng=Random(1), **options)
    for command in commands:
        client.submit(command, 0.0, context=command)
    (register,) = drain(client)
    assert decode_request(register.data) == Register()
    return client, answer(client, register, SessionRegistered(7, ()))


def slowed():
    """Return a client whose second result came at 0.4 s, so a race is due, and that attempt."""
    client, (first, second) = started(b"0", b"1")
    answer(client, first, b"", 0.0)
    answer(client, second, b"", 0.4)
    return client, second


def wait(client):
    now = client.next_timeout()
    client.handle_timeout(now)
    return now, drain(client)


def failure(finished):
    return finished.outcome.code, finished.outcome.indeterminate
