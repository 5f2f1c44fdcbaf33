"""The client side of a session, which numbers commands and stores them for retries.

The caller proposes each encoded request as a Raft log entry, and `raft.sessions.table` applies the
committed requests on every replica.

Source: Raft dissertation 6.3.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raft.arguments import not_bytes
from raft.copying import NoShallowCopy
from raft.errors import RaftError
from raft.sessions.requests import OUTSTANDING_MAX, encode_command, encode_run


class SessionFull(RaftError):
    """The session cannot accept a new command until its oldest command has received a response.

    Wait for the result of `oldest`, and call `ClientSession.answered`.

    Attributes:
        oldest: Serial number of the oldest command in flight.
    """

    def __init__(self, oldest: int) -> None:
        super().__init__(f"too many commands are outstanding: command {oldest} is still in flight")
        self.oldest = oldest


class ClientSession(NoShallowCopy):
    """A client's session, which numbers commands and stores them until they have a response.

    Args:
        id: The session ID from `SessionRegistered`.
        outstanding_max: The size of the window of serial numbers. If the oldest command in flight
            has the serial number `n`, a new command's serial number must be less than `n +
            outstanding_max`. The window must not be larger than the `outstanding_max` of the
            servers' `Sessions` table.

    >>> from raft.sessions.requests import decode_request
    >>> session = ClientSession(5)
    >>> first, data = session.command(b"add 1")
    >>> decode_request(data)
    Command(session=5, serial=1, acknowledged=1, payload=b'add 1')
    >>> session.again(first) == data
    True
    >>> session.answered(first)
    >>> decode_request(session.command(b"add 2")[1])
    Command(session=5, serial=2, acknowledged=2, payload=b'add 2')
    """

    def __init__(
        self,
        id: int,  # noqa: A002  # the standard name
        *,
        outstanding_max: int = OUTSTANDING_MAX,
    ) -> None:
        if not isinstance(id, int):
            raise TypeError(f"id must be the number that `Register` returned, not {id!r}")
        if id < 1 or outstanding_max < 1:
            raise ValueError("id and outstanding_max must be at least 1")
        self.id = id
        self._outstanding_max = outstanding_max
        self._next = 1
        # The lowest serial number without a response; `_next` if no command is in flight.
        self._acknowledged = 1
        # Payloads by serial, in the order of serials.
        self._outstanding: dict[int, bytes] = {}

    @property
    def outstanding(self) -> tuple[int, ...]:
        """The serial numbers of the commands in flight, in order."""
        return tuple(self._outstanding)

    @property
    def is_full(self) -> bool:
        """Whether `command` would raise `SessionFull`."""
        return self._next >= self._acknowledged + self._outstanding_max

    def command(self, payload: bytes) -> tuple[int, bytes]:
        """Start a new command; return its serial number and the encoded request to propose.

        Raises:
            SessionFull: The new serial number would exceed the serial number of the oldest command
                in flight by `outstanding_max` or more.
        """
        if not isinstance(payload, bytes):
            raise not_bytes(payload, "payload")
        serial, acknowledged = self._next, self._acknowledged
        if serial >= acknowledged + self._outstanding_max:
            raise SessionFull(acknowledged)
        self._next += 1
        self._outstanding[serial] = payload
        return serial, encode_command(self.id, serial, acknowledged, payload)

    def again(self, serial: int) -> bytes:
        """Return the encoded request with which to retry the command numbered `serial`.

        Raises:
            ValueError: The command is not in flight.
        """
        payload = self._outstanding.get(serial)
        if payload is None:
            raise ValueError(f"command {serial} is not in flight")
        return encode_command(self.id, serial, self._acknowledged, payload)

    def answered(self, serial: int) -> None:
        """Record that the command with the serial number `serial` has received its response.

        A repeated call has no effect.

        Raises:
            ValueError: No command of this session has the serial number `serial`.
        """
        if not 1 <= serial < self._next:
            raise ValueError(f"session {self.id} has not issued the serial number {serial}")
        outstanding = self._outstanding
        outstanding.pop(serial, None)
        while self._acknowledged not in outstanding and self._acknowledged < self._next:
            self._acknowledged += 1


class RunSession(ClientSession):
    """A session that can also start and end many commands at once, without checking them."""

    @property
    def room(self) -> int:
        """The number of commands that may start."""
        return self._acknowledged + self._outstanding_max - self._next

    def start_run(self, payloads: list[bytes]) -> tuple[int, Iterator[bytes]]:
        """Return the first serial number, and the encoded requests."""
        first, self._next = self._next, self._next + len(payloads)
        self._outstanding.update(enumerate(payloads, first))
        return first, encode_run(self.id, first, self._acknowledged, payloads)

    def end_run(self, serials: Iterable[int]) -> None:
        """Like `answered`, for commands that are in flight."""
        outstanding = self._outstanding
        for serial in serials:
            del outstanding[serial]
        self._acknowledged = next(iter(outstanding), self._next)
