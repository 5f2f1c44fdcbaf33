"""Callers that give up at random, for the chaos tests of the state machine and the layers above.

A server that a cancellation has left stuck often recovers once no request is pending. The check of
its progress therefore never lets the traffic pause.
"""

from contextlib import suppress

from raft import RaftError
from raft.sessions import Close, encode_request
from raft.statemachine import RequestCompleted, RequestFailed
from raft.statemachine.requests.commands import Commands

#: The share of the requests that are cancelled during the faults.
IMPATIENT = 0.3
_ROUNDS = 12
STUCK = "completed no command"


def later(cluster, rng, action):
    """Call `action` after a caller's patience, which may end in any stage of a request."""
    seconds = rng.uniform(0, rng.choice((0.003, 0.03, 0.03, 0.06, 0.3, 3.0)))
    cluster.at(cluster.now + seconds, lambda *_: action(), "")


def close_session(machine, execute):
    """End the session of a server's own commands, as an eviction would."""
    if (session := machine._commands._session) is not None:
        mask = machine._origin.stamp if machine._origin else 0
        with suppress(RaftError):
            execute(encode_request(Close(session.id ^ mask)))


def check_progress(cluster, rng, servers, submit, within):
    """Send commands to all `servers()` until each has completed one.

    `submit(server)` returns an object whose `outcome` is set later, or None after a refusal.
    """
    calls, deadline = {}, cluster.now + within

    def is_served(server):
        outcomes = (call.outcome for call in calls.get(server, ()) if call)
        return any(isinstance(each, RequestCompleted) for each in outcomes)

    while not (names := servers()) or (waiting := [each for each in names if not is_served(each)]):
        assert cluster.now < deadline, f"{names and waiting} {STUCK} in {within} s"
        for name in names:
            calls.setdefault(name, []).append(submit(name))
        cluster.run(rng.uniform(0.02, 0.2))


def check_recovery(cluster, rng, servers, submit, close_sessions, within):
    """Check the progress after the faults, and then after rounds in which callers only cancel.

    `submit(server, is_impatient=True)` must cancel its command `later`.
    """
    check_progress(cluster, rng, servers, submit, within)
    for _ in range(_ROUNDS):
        close_sessions()
        cluster.run(rng.uniform(0.2, 0.4))
        for name in servers():
            submit(name, is_impatient=True)
        cluster.run(rng.uniform(0.02, 0.1))
        check_progress(cluster, rng, servers, submit, within)


def had_no_effect(call):
    """Return whether the outcome of a request, or the result of its `cancel`, denies any effect."""
    is_denied = isinstance(call.outcome, RequestFailed) and not call.outcome.indeterminate
    assert is_denied or not call.was_unsent, f"`cancel` contradicts {call.outcome}"
    return is_denied


def miss_registrations(monkeypatch):
    """Plant a bug: a server ignores its session's registration while no command is pending."""
    original = Commands.on_applied
    monkeypatch.setattr(
        Commands, "on_applied", lambda self, *args: original(self, *args) if self.pending else None
    )
