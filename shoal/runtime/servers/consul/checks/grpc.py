"""gRPC checks, which pass if the gRPC health service responds with SERVING.

The request is sent with the HTTP/2 library `h2` instead of `grpcio`, because `grpcio` cannot skip
certificate verification.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final
from urllib.parse import unquote

from attrs import define, field
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
)
from h2.exceptions import ProtocolError

from shoal.base import timeouts
from shoal.errors import reduce_error
from shoal.runtime.servers.consul.checks.tcp import tls, why
from shoal.runtime.servers.consul.rules.checks import CRITICAL, PASSING, Result, seconds

TIMEOUT: Final = 10.0

_PATH: Final = "/grpc.health.v1.Health/Check"
#: The encoded response whose only field, the status, is SERVING.
_SERVING: Final = b"\x08\x01"
#: The size of each message's prefix: a compression flag and a four-byte length.
_PREFIX: Final = 5
_CHUNK: Final = 65_536
#: The names of gRPC's status codes, by number.
_CODES: Final = (
    *("OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound"),
    *("AlreadyExists", "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted"),
    *("OutOfRange", "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated"),
)


class _Failed(Exception):
    """The health request failed; the message gives the reason in gRPC's wording."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(f"rpc error: code = {code} desc = {text}")

    __reduce__ = reduce_error


@define
class _Answer:
    """The part of a gRPC health response that has been received so far.

    Attributes:
        body: The response message, including gRPC's five-byte prefix.
        headers: The headers and trailers.
        is_over: Whether the response is complete.
    """

    body: bytes = b""
    headers: dict[str, str] = field(factory=dict)
    is_over: bool = False


async def run(definition: dict[str, Any]) -> Result:
    """Run a gRPC check once, and return the check's result.

    The target `HOST:PORT` checks the whole server, and `HOST:PORT/SERVICE` checks one service.
    """
    place, _, service = definition["GRPC"].partition("/")
    try:
        async with timeouts.timeout(seconds(definition, "Timeout", TIMEOUT)):
            message = await _ask(definition, place, service.encode())
    except TimeoutError:
        return Result(CRITICAL, str(_Failed("DeadlineExceeded", "Deadline Exceeded")))
    except _Failed as error:
        return Result(CRITICAL, str(error))
    except (OSError, ValueError, OverflowError, ProtocolError) as error:
        text = f'connection error: desc = "dial tcp {place}: {why(error)}"'
        return Result(CRITICAL, str(_Failed("Unavailable", text)))
    if message != _SERVING:
        return Result(CRITICAL, "gRPC application didn't report service healthy")
    return Result(PASSING, f"gRPC check {definition['GRPC']}: success")


async def _ask(definition: dict[str, Any], place: str, service: bytes) -> bytes:
    """Send a gRPC health request for `service`, and return the encoded response message."""
    host, _, port = place.rpartition(":")
    host, options = host.strip("[]"), dict[str, Any]()
    if definition.get("GRPCUseTLS"):
        options = tls(definition, host, ["h2"])
    reader, writer = await asyncio.open_connection(host, port, **options)
    try:
        connection = H2Connection(H2Configuration(client_side=True, header_encoding=None))
        connection.initiate_connection()
        headers = {":method": "POST", ":scheme": "https" if options else "http", ":path": _PATH}
        headers |= {":authority": place, "content-type": "application/grpc", "te": "trailers"}
        connection.send_headers(1, [*headers.items()])
        request = b"\x0a" + _varint(len(service)) + service if service else b""
        data = b"\0" + len(request).to_bytes(_PREFIX - 1) + request
        connection.send_data(1, data, end_stream=True)
        answer = _Answer()
        while not answer.is_over:
            writer.write(connection.data_to_send())
            received = await reader.read(_CHUNK)
            if not received:
                raise _Failed("Unavailable", "connection closed")
            for event in connection.receive_data(received):
                _take(answer, event)
    finally:
        writer.transport.abort()  # nothing left to send: skip the TLS shutdown
    code = answer.headers.get("grpc-status", "2")
    if code != "0":
        name = _CODES[int(code)] if code.isdecimal() and int(code) < len(_CODES) else code
        raise _Failed(name, unquote(answer.headers.get("grpc-message", "")))
    return answer.body[_PREFIX:]


def _take(answer: _Answer, event: Event) -> None:
    """Update `answer` with the headers, data or end of stream in an HTTP/2 event."""
    match event:
        case ResponseReceived(headers=headers) | TrailersReceived(headers=headers):
            read = {name: bytes(value).decode(errors="replace") for name, value in headers}
            answer.headers |= {bytes(name).decode(): value for name, value in read.items()}
        case DataReceived(data=data):
            answer.body += data  # at most 64 KiB: the flow-control window never grows
        case StreamEnded():
            answer.is_over = True
        case StreamReset() | ConnectionTerminated():
            raise _Failed("Unavailable", "the server aborted the request")


def _varint(number: int) -> bytes:
    r"""Encode an integer as a Protocol Buffers varint.

    >>> _varint(5), _varint(300)
    (b'\x05', b'\xac\x02')
    """
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])
