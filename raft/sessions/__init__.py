"""Client sessions, which ensure that a retried command is executed at most once.

A client that does not learn the outcome of a proposal must retry it, so the command may appear in
the log twice. Each command therefore carries a session ID and a serial number. The command's
response is stored until the client acknowledges the response or the session ends. A duplicate of
the command returns the stored response instead of being executed. The session table is replicated
state: only log entries change it, and snapshots include it.

`RemoteClient` is a complete client for `raft.statemachine`, and `encode_reply` is its server side.
It builds on `ClientSession`, which numbers commands. `Sessions` is a replica's table. None of them
depends on `Raft`: a session request is an ordinary payload of a log entry.

The table's size is bounded. When `sessions_max` or `retained_bytes_max` is exceeded, the least
recently used sessions expire. The least recently used session is the session whose latest request
is earliest in the log. All replicas must have the same limits.

Several commands of one session may be in flight, and may be committed in any order.

Source: Raft dissertation 6.3, including concurrent requests, least-recently-used expiry and the
error for expired sessions; dragonboat's client sessions.

>>> from raft.sessions import Sessions
>>> sessions = Sessions()
>>> sessions.apply(5, encode_request(Register()))
SessionRegistered(session=5, expired=())
>>> session = ClientSession(5)
>>> serial, command = session.command(b"add 1")
>>> sessions.apply(6, command)
Execute(session=5, serial=1, payload=b'add 1')
>>> sessions.executed(b"now 1")
()
>>> sessions.apply(7, session.again(serial))
Duplicate(session=5, serial=1, response=b'now 1')
>>> session.answered(serial)
"""

from raft.sessions.client import ClientSession, SessionFull
from raft.sessions.outcomes import (
    Duplicate,
    Execute,
    Outcome,
    RequestMalformed,
    SerialAhead,
    SerialStale,
    SessionClosed,
    SessionExpired,
    SessionRegistered,
)
from raft.sessions.remote import Attempt, CommandFailed, CommandFinished, RemoteClient
from raft.sessions.replies import encode_reply
from raft.sessions.requests import (
    OUTSTANDING_MAX,
    Close,
    Command,
    Register,
    Request,
    decode_request,
    encode_request,
)
from raft.sessions.table import RETAINED_BYTES_MAX, SESSIONS_MAX, Sessions

__all__ = [
    "OUTSTANDING_MAX",
    "RETAINED_BYTES_MAX",
    "SESSIONS_MAX",
    "Attempt",
    "ClientSession",
    "Close",
    "Command",
    "CommandFailed",
    "CommandFinished",
    "Duplicate",
    "Execute",
    "Outcome",
    "Register",
    "RemoteClient",
    "Request",
    "RequestMalformed",
    "SerialAhead",
    "SerialStale",
    "SessionClosed",
    "SessionExpired",
    "SessionFull",
    "SessionRegistered",
    "Sessions",
    "decode_request",
    "encode_reply",
    "encode_request",
]
