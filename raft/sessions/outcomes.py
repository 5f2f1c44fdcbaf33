"""The outcomes of applying session requests. Every replica computes the same outcomes.

`raft.sessions.table` returns these values.
"""

from __future__ import annotations

from typing import TypeAlias

import attrs


@attrs.frozen
class _OfCommand:
    """The fields that every outcome of a command has.

    Attributes:
        session: The id of the session.
        serial: The command's number in the session.
    """

    session: int
    serial: int


@attrs.frozen
class SessionRegistered:
    """A session was opened.

    Attributes:
        session: The session's ID.
        expired: The IDs of the sessions that expired to make room for the new session.
    """

    session: int
    expired: tuple[int, ...]


@attrs.frozen
class SessionClosed:
    """A session was closed by its client.

    Attributes:
        session: The session's ID.
    """

    session: int


@attrs.frozen
class Execute(_OfCommand):
    """A new command: the application executes it now and calls `Sessions.executed`.

    Attributes:
        payload: The command to execute.
    """

    payload: bytes


@attrs.frozen
class Duplicate(_OfCommand):
    """A command that was already executed: send the client the original response.

    Attributes:
        response: The response of the original execution.
    """

    response: bytes


@attrs.frozen
class SessionExpired(_OfCommand):
    """The session has expired or never existed, so the command is not executed.

    An earlier copy of the command may have been executed. The client must determine the outcome
    itself and register a new session. If the request was a `Close`, `serial` is 0.
    """


@attrs.frozen
class SerialStale(_OfCommand):
    """A late copy of a command whose response the client has acknowledged."""


@attrs.frozen
class SerialAhead(_OfCommand):
    """The command was not executed, because its serial is outside the session's window.

    The command's serial number exceeds the session's lowest unacknowledged serial number by
    `outstanding_max` or more. The client may retry the command later.
    """


@attrs.frozen
class RequestMalformed:
    """The entry is not a valid session request in a supported format version, and had no effect.

    Attributes:
        reason: A description of the error, which is the same on every replica.
    """

    reason: str


Outcome: TypeAlias = (
    SessionRegistered
    | SessionClosed
    | Execute
    | Duplicate
    | SessionExpired
    | SerialStale
    | SerialAhead
    | RequestMalformed
)
