"""The format of etcd requests and responses in messages between servers and in the Raft log.

- A request is the prefix byte `REQUEST`, the method name, NUL, the user name, NUL, and the client's
  protobuf message.
- A successful response is a zero byte, the revision (8 bytes), and the protobuf response.
- An error response is the gRPC status code (1 byte) and the error message.

The encoded response omits etcd's `ResponseHeader`. That header identifies the server to which the
client is connected, so only that server can add the header.
"""

from __future__ import annotations

from typing import Any, Final

from kvstore.dialects.etcd.messages import Code, EtcdError
from shoal.runtime.servers.common.replica import REQUEST

_REVISION: Final = 8


def encode_request(method: str, user: str, message: bytes) -> bytes:
    """Encode a method name, a user name and the client's protobuf message as one request.

    >>> decode_request(encode_request("Put", "root", b"...")[1:])
    ('Put', 'root', b'...')
    """
    return b"%b%b\0%b\0%b" % (REQUEST, method.encode(), user.encode(), message)


def decode_request(data: bytes) -> tuple[str, str, bytes]:
    """Return a request's method name, user name and protobuf message.

    `encode_request` begins its output with a marker byte. `data` is that output without the marker
    byte.

    Raises:
        ValueError: The bytes are not a request.
    """
    method, user, message = data.split(b"\0", 2)
    return method.decode(), user.decode(), message


def encode_answer(revision: int, message: Any) -> bytes:
    """Encode an operation's result: the store revision, followed by the response `message`.

    If `message` is None, only the revision is encoded.
    """
    if message is None:
        body = b""
    else:
        body = message if isinstance(message, bytes) else message.SerializeToString()
    return b"\0" + revision.to_bytes(_REVISION, "big") + body


def encode_error(error: EtcdError) -> bytes:
    """Encode an error response."""
    return bytes((error.code,)) + error.message.encode()


def decode_answer(data: bytes) -> tuple[int, bytes]:
    """Decode a server's response into the revision and the protobuf message.

    The message has no `ResponseHeader`; the server to which the client is connected adds the
    header.

    Raises:
        EtcdError: `data` encodes an error response.
    """
    if data[0]:
        raise EtcdError(Code(data[0]), data[1:].decode())
    return int.from_bytes(data[1 : 1 + _REVISION], "big"), data[1 + _REVISION :]
