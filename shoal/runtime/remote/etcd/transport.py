"""The interface between the etcd client and the network."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeAlias

from shoal.errors import reduce_error

Metadata: TypeAlias = tuple[tuple[str, str], ...]


class RpcError(Exception):
    """A gRPC call has failed, or a gRPC stream has ended.

    Attributes:
        code: The name of gRPC's status code, such as "UNAVAILABLE".
        text: The error message, from the etcd server, the gRPC library or this client.
        is_sent: Whether the server may have received the request.
    """

    def __init__(self, code: str, text: str, *, is_sent: bool = True) -> None:
        super().__init__(text)
        self.code = code
        self.text = text
        self.is_sent = is_sent

    __reduce__ = reduce_error


class Stream(Protocol):
    """A bidirectional stream of messages."""

    def send(self, message: bytes) -> None:
        """Send a message to the server."""

    def close(self) -> None:
        """End the stream."""


class Channel(Protocol):
    """A connection to one endpoint. The channel reconnects automatically."""

    def call(
        self, path: str, request: bytes, metadata: Metadata, timeout: float
    ) -> Awaitable[bytes]:
        """Call the unary gRPC method at `path`, and return the serialized response.

        The call may be made on any event loop. `timeout` is in seconds. A failed call raises
        `RpcError`.
        """

    def stream(
        self, path: str, metadata: Metadata, receive: Callable[[bytes | RpcError], None]
    ) -> Stream:
        """Open a stream.

        `receive` is called with each message that arrives. When the stream ends, `receive` is
        called with an `RpcError`. These calls run on the event loop that opened the stream.
        """

    def close(self) -> None:
        """Close the connection; calls in flight fail."""
