"""A replica's session table: which commands were executed, and their responses.

The table is replicated state: only log entries change it, and snapshots include it.

A table is stored as a msgpack array. The array holds the format version, the table's limits
(`sessions_max`, `outstanding_max` and `retained_bytes_max`), and the sessions' fields.
`raft.packing` packs the sessions' fields into columns. A later release may append elements
to the array, provided that earlier releases can ignore those elements. Any other format change
needs a new format version. The version is 1. Earlier releases reject a table with a new version,
and the `ValueError` names that version.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice, repeat
from typing import Any

import msgpack

from raft.copying import NoShallowCopy
from raft.packing import describe_number, pack_numbers, pack_strings, unpack_numbers, unpack_strings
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
from raft.sessions.requests import OUTSTANDING_MAX, Close, Register, read_request

SESSIONS_MAX = 4096
"""The default maximum number of sessions in a table, as in dragonboat."""

RETAINED_BYTES_MAX = 64 * 2**20
"""The default maximum total size, in bytes, of the responses that a session table stores."""

_VERSION = 1
_COLUMNS = 6
_LARGE_RESPONSE = 4096


class _Record:
    """The state of one session, with the responses that its client has not acknowledged."""

    __slots__ = ("acknowledged", "responses")

    def __init__(self, acknowledged: int, responses: dict[int, bytes]) -> None:
        # Invariant: every serial in `responses` is in range(acknowledged, acknowledged +
        # outstanding_max).
        self.acknowledged = acknowledged
        self.responses = responses


class Sessions(NoShallowCopy):
    """One replica's table of Raft client sessions, which detects retried commands.

    Pass every committed entry that holds a session request to `apply`, in log order. Whenever
    `apply` returns an `Execute`, execute its command and pass the response to `executed`.

    Args:
        sessions_max: Maximum number of sessions. When this limit is exceeded, the least recently
            used session expires.
        outstanding_max: Size of the window of command serial numbers that a session accepts. The
            window starts at the lowest serial number whose response the client has not
            acknowledged.
        retained_bytes_max: Maximum total size, in bytes, of the responses that are stored until
            their clients acknowledge them. When this limit is exceeded, the least recently used
            sessions expire.

    >>> from raft.sessions.requests import Command, Register, encode_request
    >>> sessions = Sessions()
    >>> sessions.apply(5, encode_request(Register()))
    SessionRegistered(session=5, expired=())
    >>> command = encode_request(Command(5, 1, 1, b"add 1"))
    >>> sessions.apply(6, command)
    Execute(session=5, serial=1, payload=b'add 1')
    >>> sessions.executed(b"now 1")
    ()
    >>> sessions.apply(7, command)
    Duplicate(session=5, serial=1, response=b'now 1')
    """

    def __init__(
        self,
        *,
        sessions_max: int = SESSIONS_MAX,
        outstanding_max: int = OUTSTANDING_MAX,
        retained_bytes_max: int = RETAINED_BYTES_MAX,
    ) -> None:
        if min(sessions_max, outstanding_max, retained_bytes_max) < 1:
            raise ValueError(
                "sessions_max, outstanding_max and retained_bytes_max must be at least 1"
            )
        self._sessions_max = sessions_max
        self._outstanding_max = outstanding_max
        self._retained_bytes_max = retained_bytes_max
        # The least recently used session comes first.
        self._records: OrderedDict[int, _Record] = OrderedDict()
        # Invariant: equals the total size of all responses in all records.
        self._retained_bytes = 0
        # The command that the application has to execute, until it calls `executed`.
        self._executing: Execute | None = None

    # --- queries

    def __len__(self) -> int:
        return len(self._records)

    def __contains__(self, session: object) -> bool:
        return session in self._records

    @property
    def sessions_max(self) -> int:
        """The maximum number of sessions."""
        return self._sessions_max

    @property
    def retained_bytes(self) -> int:
        """The total size, in bytes, of the stored responses that no client has acknowledged yet."""
        return self._retained_bytes

    def retained(self) -> list[tuple[int, int]]:
        """Return the session ID and serial number of each command whose response is stored.

        >>> from raft.sessions.requests import Command, Register, encode_request
        >>> sessions = Sessions()
        >>> _ = sessions.apply(5, encode_request(Register()))
        >>> _ = sessions.apply(6, encode_request(Command(5, 1, 1, b"add 1")))
        >>> _ = sessions.executed(b"now 1")
        >>> sessions.retained()
        [(5, 1)]
        """
        records = self._records.items()
        return [(session, serial) for session, record in records for serial in record.responses]

    # --- entries of the log

    def _raise_limit(self, sessions_max: int) -> None:
        """Raise `sessions_max`, unless it is higher. Every replica must do so at the same entry."""
        self._sessions_max = max(self._sessions_max, sessions_max)

    def apply(self, index: int, data: bytes) -> Outcome:  # noqa: C901, PLR0911  # hot path
        """Apply a log entry that holds a session request, and return the request's outcome.

        The caller must pass each entry exactly once, in log order.

        Args:
            index: The entry's index.
            data: The entry's payload. Invalid bytes produce `RequestMalformed` instead of an
                exception, because the payload comes from a client.

        Raises:
            ValueError: The previous call returned `Execute`, and the caller has not called
                `executed` since. The error is also raised if `index` is below 1, or if an earlier
                call with the same `index` registered a session that is still open.
        """
        if self._executing is not None:
            raise _unreported(self._executing)
        if index < 1 or index in self._records:
            raise ValueError(f"entry {index} was already applied, or its index is below 1")
        try:
            request = read_request(data)
        except ValueError as error:
            return RequestMalformed(str(error))
        if not isinstance(request, tuple):
            return self._open_or_close(index, request)
        session, serial, acknowledged, payload = request
        record = self._records.get(session)
        if record is None:
            return SessionExpired(session, serial)
        self._records.move_to_end(session)
        if acknowledged > record.acknowledged:
            if acknowledged == record.acknowledged + 1:  # the usual case: one command at a time
                self._retained_bytes -= len(record.responses.pop(record.acknowledged, b""))
            else:
                self._acknowledge(record, acknowledged)
            record.acknowledged = acknowledged
        if serial < record.acknowledged:
            return SerialStale(session, serial)
        if serial >= record.acknowledged + self._outstanding_max:
            return SerialAhead(session, serial)
        if serial in record.responses:
            return Duplicate(session, serial, record.responses[serial])
        self._executing = Execute(session, serial, payload)
        return self._executing

    def executed(self, response: bytes, *, size_max: int | None = None) -> tuple[int, ...]:
        """Record a command's response, after `apply` has returned `Execute` for the command.

        Args:
            response: The application's response, which may be an error. The response must be the
                same on every replica.
            size_max: A limit on the total size of the stored responses that expires no session.
                Above it, responses are replaced with `b""`, so a retry is still detected. Large
                responses go first, then those of the least recently used sessions. The limit must
                be the same on every replica.

        Returns:
            The IDs of the sessions that were expired to keep the stored responses within
            `retained_bytes_max`. The command's own session may be among them.

        Raises:
            ValueError: No `Execute` is waiting for its response, or the response is larger than
                `retained_bytes_max`.
        """
        execute = self._executing
        if execute is None:
            raise ValueError("`executed` was called, but no command is waiting to be executed")
        size = len(response)
        if size > self._retained_bytes_max:
            raise ValueError(f"response must have at most {self._retained_bytes_max} bytes")
        self._executing = None
        self._records[execute.session].responses[execute.serial] = response
        self._retained_bytes += size
        expired = self._expire() if self._retained_bytes > self._retained_bytes_max else ()
        if size_max is not None and self._retained_bytes > size_max:
            self._drop_responses(size_max)
        return expired

    def _record_run(self, session: int, serials: range, responses: Iterable[bytes]) -> None:
        """Do the work of `apply` and `executed` for the successors of the last accepted command.

        They must have that command's session and acknowledgement. Taking an item from `responses`
        executes one. The caller passes those that are not taken to `apply`.
        """
        record = self._records.get(session)
        if (
            record is None
            or serials.stop > record.acknowledged + self._outstanding_max
            or not record.responses.keys().isdisjoint(serials)
        ):
            return
        stored, limit = record.responses, self._retained_bytes_max
        self._executing = Execute(session, serials.start, b"")  # It remains after an exception.
        for serial, response in zip(serials, responses, strict=True):
            if (size := self._retained_bytes + len(response)) > limit:
                self._executing.serial = serial
                self.executed(response)  # This may expire the session.
                return
            stored[serial], self._retained_bytes = response, size
        self._executing = None

    def _drop_responses(self, size_max: int) -> None:
        target = size_max - size_max // 4  # The margin makes scans rare.
        stored = [(each.responses, n) for each in self._records.values() for n in each.responses]
        stored.sort(key=lambda place: len(place[0][place[1]]) < _LARGE_RESPONSE)
        remaining = iter(stored)
        while self._retained_bytes > target:
            responses, serial = next(remaining)
            self._retained_bytes -= len(responses[serial])
            responses[serial] = b""

    # --- snapshots

    def export(self) -> bytes:
        """Serialize the table for a snapshot. Equal tables produce equal bytes.

        Raises:
            ValueError: `apply` returned an `Execute`, and `executed` has not been called since.
        """
        if self._executing is not None:
            raise _unreported(self._executing)
        records = self._records
        responses = [record.responses for record in records.values()]
        limits = (self._sessions_max, self._outstanding_max, self._retained_bytes_max)
        return bytes(
            msgpack.packb(
                (
                    _VERSION,
                    *limits,
                    pack_numbers(list(records)),
                    pack_numbers([record.acknowledged for record in records.values()]),
                    pack_numbers([len(kept) for kept in responses]),
                    pack_numbers([serial for kept in responses for serial in kept]),
                    *pack_strings([answer for kept in responses for answer in kept.values()]),
                )
            )
        )

    @classmethod
    def restore(cls, data: bytes) -> Sessions:
        """Return the table, including its limits, from the result of `export`.

        Raises:
            ValueError: `data` is malformed or has an unsupported version, or the table exceeds the
                limits that are stored with it.
        """
        try:
            elements = msgpack.unpackb(data, use_list=False, max_array_len=64, max_map_len=0)
            table = cls._parsed(elements)
            known = msgpack.unpackb(table.export(), use_list=False)
            is_canonical = known == elements[: len(known)] and msgpack.packb(elements) == data
        except (ValueError, TypeError) as error:
            raise ValueError(f"the exported session table is invalid: {error}") from None
        if not is_canonical:
            raise ValueError("the exported session table is not in the form that `export` writes")
        return table

    # --- internals

    @classmethod
    def _parsed(cls, elements: Any) -> Sessions:
        version, sessions_max, outstanding_max, retained_bytes_max, *columns = elements
        if version != _VERSION:
            raise ValueError(
                f"the format version is {describe_number(version)}, expected {_VERSION}"
            )
        if any(
            type(limit) is not int for limit in (sessions_max, outstanding_max, retained_bytes_max)
        ):
            raise ValueError("the limits must be integers")
        table = cls(
            sessions_max=sessions_max,
            outstanding_max=outstanding_max,
            retained_bytes_max=retained_bytes_max,
        )
        table._fill(*columns[:_COLUMNS])
        return table

    def _fill(self, ids: bytes, bounds: bytes, counts: bytes, serials: bytes, *blob: Any) -> None:
        """Restore the sessions from the packed columns of `export`."""
        remaining = iter(zip(unpack_numbers(serials), unpack_strings(*blob), strict=True))
        for session, acknowledged, count in zip(
            unpack_numbers(ids), unpack_numbers(bounds), unpack_numbers(counts), strict=True
        ):
            if count > self._outstanding_max:
                raise ValueError(
                    f"session {session} has {count} responses, more than outstanding_max"
                )
            responses = dict(islice(remaining, count))
            window = range(acknowledged, acknowledged + self._outstanding_max)
            if not all(serial in window for serial in responses):
                raise ValueError(
                    f"session {session} has a response whose serial number is not from "
                    f"{window.start} to {window.stop - 1}"
                )
            self._records[session] = _Record(acknowledged, responses)
            self._retained_bytes += sum(map(len, responses.values()))
        if self._expire():
            raise ValueError("the sessions exceed sessions_max or retained_bytes_max")

    def _open_or_close(self, index: int, request: Register | Close) -> Outcome:
        if isinstance(request, Close):
            if request.session not in self._records:
                return SessionExpired(request.session, 0)
            self._drop(request.session)
            return SessionClosed(request.session)
        self._records[index] = _Record(1, {})
        return SessionRegistered(index, self._expire())

    def _acknowledge(self, record: _Record, acknowledged: int) -> None:
        """Drop a session's stored responses whose serial numbers are below `acknowledged`."""
        responses = record.responses
        count = acknowledged - record.acknowledged
        if count >= len(responses) and max(responses, default=0) < acknowledged:  # a whole run
            self._retained_bytes -= sum(map(len, responses.values()))
            responses.clear()
            return
        # Iterate over the shorter of the serial range and the responses, so that acknowledging a
        # few commands never scans the whole window.
        serials: Iterable[int] = range(record.acknowledged, acknowledged)
        if count > len(responses):
            serials = [serial for serial in responses if serial < acknowledged]
        self._retained_bytes -= sum(map(len, map(responses.pop, serials, repeat(b""))))

    def _expire(self) -> tuple[int, ...]:
        """Drop the least recently used sessions to meet both limits, and return their IDs."""
        expired = []
        while (
            len(self._records) > self._sessions_max
            or self._retained_bytes > self._retained_bytes_max
        ):
            session = next(iter(self._records))
            self._drop(session)
            expired.append(session)
        return tuple(expired)

    def _drop(self, session: int) -> None:
        record = self._records.pop(session)
        self._retained_bytes -= sum(map(len, record.responses.values()))


def _unreported(execute: Execute) -> ValueError:
    return ValueError(
        f"the result of command {execute.serial} of session {execute.session} has not been "
        "reported: call `executed` first"
    )
