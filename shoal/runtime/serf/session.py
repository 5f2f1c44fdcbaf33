"""Decodes the requests and encodes the responses of one Serf RPC connection, without I/O.

This module implements the framing, the handshake and the authentication. A `RpcSession` also tracks
the client's event subscriptions (streams), its log subscription (monitor), and the queries to which
the client may respond. The caller executes the requests that `next_request` returns, in order, and
passes each response to `answer` together with the request's sequence number.

The client's input is untrusted. The session rejects a failed handshake, a failed authentication and
an unknown command with Serf's error messages. As in Serf, the session ends after a malformed
request, a command before the handshake, or an unknown command from an authenticated client. The
session also ends if the undecoded input exceeds `REQUEST_SIZE_MAX` bytes. Until the handshake and
authentication are complete, an incomplete request is limited to `STRANGERS_SIZE_MAX` bytes.
`RpcSession.over` holds the reason why the session ended. The client can respond only to the latest
`PENDING_MAX` Serf queries that it has received. The caller limits the number of streams to
`STREAMS_MAX`.

Source: serf's cmd/serf/command/agent/ipc.go; field order and messages match Serf 0.9.4.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from typing import Any

import msgpack
from attrs import frozen

from shoal.runtime.serf.requests import COMMANDS, ELEMENTS_MAX, HEADER, BadRequest, read_fields

#: The only version of the RPC protocol.
RPC_VERSION = 1

#: The maximum number of received bytes that a session buffers before decoding. Decoding may briefly
#: need sixty times as much memory.
REQUEST_SIZE_MAX = 1 << 20

#: The maximum size in bytes of an incomplete request from a client that has not yet completed the
#: handshake and authentication.
STRANGERS_SIZE_MAX = 1 << 16

#: The maximum number of event subscriptions (`stream` commands) that one client may have open.
STREAMS_MAX = 64

#: The maximum number of queries that await one client's response. Beyond this limit, the oldest
#: queries are dropped.
PENDING_MAX = 1024

#: The size of the element count in the long headers of msgpack arrays and maps, in bytes.
_COUNT_WIDTHS = {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}

HANDSHAKE_REQUIRED = "Handshake required"
HANDSHAKE_TWICE = "Handshake already performed"
VERSION_UNSUPPORTED = "Unsupported IPC version"
COMMAND_UNSUPPORTED = "Unsupported command"
AUTHENTICATION_REQUIRED = "Authentication required"
KEY_INVALID = "Invalid authentication token"


@frozen
class Asked:
    """A decoded and validated request from a Serf RPC client.

    Attributes:
        number: The sequence number that the client chose, which the response repeats. A client may
            reuse a number.
        command: One of `COMMANDS`.
        fields: The fields of the request's body.
    """

    number: int
    command: str
    fields: Mapping[str, Any]


class RpcSession:
    """The protocol state of one Serf RPC connection, without I/O.

    Args:
        key: The authentication token that the client must send with `auth`; "" disables
            authentication.

    Attributes:
        over: The reason why the session has ended, or "" while the session is open. Once `over` is
            set, the caller must send the remaining output, which `take()` returns, and close the
            connection.
        streams: A dict in which the caller stores its data for each event subscription. The key is
            the sequence number of the `stream` request that opened the subscription.
        monitor: The sequence number of the `monitor` request that subscribed to the log, or None.
    """

    def __init__(self, key: str = "") -> None:
        self.over = ""
        self.streams: dict[int, Any] = {}
        self.monitor: int | None = None
        self._key = key
        self._trusted = not key
        self._greeted = False
        self._header: tuple[str, int] | None = None  # the header that awaits its body
        self._pending: dict[int, Any] = {}
        self._last_query = 0
        self._out = bytearray()
        # Received bytes that are not decoded yet.
        self._buffer = bytearray()
        # Finds the end of each value without decoding it. For an incomplete value, the decoder
        # would preallocate all the elements that its headers claim.
        self._scanner = msgpack.Unpacker(max_buffer_size=REQUEST_SIZE_MAX)
        self._scanned = 0  # the stream offset at which the last complete value ended

    # --- in ----------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Receive the next bytes from the client; `data` need not end at a message boundary."""
        if self.over:
            return
        try:
            self._scanner.feed(data)
        except msgpack.BufferFull:
            self._refuse_size(REQUEST_SIZE_MAX)
        else:
            self._buffer += data

    @property
    def is_trusted(self) -> bool:
        """Whether the client has completed the handshake and, if required, authentication."""
        return self._greeted and self._trusted

    def _refuse_size(self, limit: int) -> None:
        self.over = f"a request is larger than {limit} bytes"

    def next_request(self) -> Asked | None:
        """Return the next RPC request for the caller to execute, or None if none is ready.

        The session itself handles `handshake` and `auth` requests. Call this method until it
        returns None. Respond to each request before fetching the next one, as Serf does.
        """
        while not self.over:
            try:
                asked = self._take_value(self._next_value())
            except msgpack.OutOfData:
                limit = REQUEST_SIZE_MAX if self.is_trusted else STRANGERS_SIZE_MAX
                if len(self._buffer) > limit:
                    self._refuse_size(limit)
                return None
            except BadRequest as error:
                self.over = f"failed to decode: {error}"
                return None
            if asked is not None and (asked := self._admit(asked)) is not None:
                return asked
        return None

    def _next_value(self) -> object:
        """Remove the next msgpack value from the receive buffer, and return the decoded value.

        Raises:
            msgpack.OutOfData: The value is incomplete.
            BadRequest: The value is not msgpack, or has more elements than a request may have.
        """
        try:
            check_begun(self._buffer)
            self._scanner.skip()
            begun, self._scanned = self._scanned, self._scanner.tell()
            size = self._scanned - begun
            packed = bytes(self._buffer[:size])
            del self._buffer[:size]
            return msgpack.unpackb(
                packed,
                raw=True,
                strict_map_key=False,
                max_array_len=ELEMENTS_MAX,
                max_map_len=ELEMENTS_MAX,
            )
        except (ValueError, TypeError) as error:  # msgpack's errors for malformed bytes
            raise BadRequest(repr(error)) from None

    def _take_value(self, value: object) -> Asked | None:
        """Handle one msgpack value, which is either a request's header or its body.

        Return the request if the value completes a request, and None otherwise.
        """
        if self._header is not None:
            (command, number), self._header = self._header, None
            return Asked(number, command, read_fields(value, COMMANDS[command]))
        command, number = read_fields(value, HEADER).values()
        if not self._greeted and command != "handshake":
            self._refuse(number, HANDSHAKE_REQUIRED)
        elif command in COMMANDS:
            if not COMMANDS[command]:
                return Asked(number, command, {})
            self._header = command, number
        elif not self._trusted:
            self.answer(number, AUTHENTICATION_REQUIRED)
        else:
            self._refuse(number, COMMAND_UNSUPPORTED)
        return None

    def _admit(self, asked: Asked) -> Asked | None:
        """Return the RPC request `asked` if the caller must execute it; otherwise return None.

        None means that this method has already sent the response. This method handles the commands
        `handshake` and `auth`, and rejects all other requests from an unauthenticated client.
        """
        match asked.command:
            case "handshake":
                if asked.fields["Version"] != RPC_VERSION:
                    self.answer(asked.number, VERSION_UNSUPPORTED)
                elif self._greeted:
                    self.answer(asked.number, HANDSHAKE_TWICE)
                else:
                    self._greeted = True
                    self.answer(asked.number)
            case "auth":
                # Compare in constant time, so that timing does not reveal how much of the key is
                # correct.
                if hmac.compare_digest(encoded(asked.fields["AuthKey"]), encoded(self._key)):
                    self._trusted = True
                    self.answer(asked.number)
                else:
                    self.answer(asked.number, KEY_INVALID)
            case _ if not self._trusted:
                self.answer(asked.number, AUTHENTICATION_REQUIRED)
            case _:
                return asked
        return None

    def _refuse(self, number: int, error: str) -> None:
        self.answer(number, error)
        self.over = error

    # --- out ---------------------------------------------------------------------------------

    def answer(self, number: int, error: str = "", body: Mapping[str, Any] | None = None) -> None:
        """Encode a response to a request, and append the response to the output buffer.

        The method `take` returns the buffered bytes. For a `stream`, `monitor` or `query` request,
        call this method again for each event, log line or query result.

        Args:
            number: The request's sequence number.
            error: Serf's error message; empty if there is none.
            body: The response body, which is sent after the header; None if the response has no
                body.
        """
        self._out += pack({"Error": error, "Seq": number})
        if body is not None:
            self._out += pack(body)

    def take(self) -> bytes:
        """Return the buffered bytes that must be sent to the RPC client, and clear the buffer."""
        out = bytes(self._out)
        self._out.clear()
        return out

    # --- queries in the records of streams ---------------------------------------------------

    def expect_response(self, query: Any) -> int:
        """Remember a Serf query that is forwarded to the RPC client, so the client can respond.

        Return the ID that the client must send in its `respond` request.
        """
        self._last_query += 1
        self._pending[self._last_query] = query
        if len(self._pending) > PENDING_MAX:
            del self._pending[next(iter(self._pending))]
        return self._last_query

    def pending(self, number: int) -> Any | None:
        """Return the Serf query with the ID `number` (from `expect_response`), or None.

        Only the latest `PENDING_MAX` queries are remembered.
        """
        return self._pending.get(number)


def check_begun(value: bytearray) -> None:
    """Reject a msgpack array or map whose header declares more than `ELEMENTS_MAX` elements.

    `value` holds the bytes of a msgpack object, which may not have been fully received. Without
    this check, the RPC session would keep buffering input for the declared elements, until the
    buffer exceeded its size limit.

    Raises:
        ValueError: The header claims too many elements.
    """
    width = _COUNT_WIDTHS.get(value[0], 0) if value else 0
    count = int.from_bytes(value[1 : 1 + width], "big")
    if count > ELEMENTS_MAX:
        raise ValueError(f"an array or map has {count} elements, but the limit is {ELEMENTS_MAX}")


def encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def pack(value: Mapping[str, Any]) -> bytes:
    """Encode an RPC header or body as msgpack.

    Unlike gossip messages, RPC messages use msgpack's str8 and bin types.
    """
    packed: bytes = msgpack.packb(value, use_bin_type=True, unicode_errors="surrogateescape")
    return packed
