"""The format of calls. A client posts each, or sends many over a WebSocket, the *stream*.

| Call | Request | Response with the status 200 |
|---|---|---|
| `execute` | an attempt of a `RemoteClient`, or a batch | the reply of `RaftDriver.execute` |
| `query` | the argument of the application's `query` | its result |
| `peek` | a query of the store | its result from this server's state |
| `lockout` | a command of the store | why it would lock the administrators out, or nothing |

The modules `changes`, `confirmations`, `renewals` and `tokens` specify the other calls.

A POST goes to `/execute` or `/query`, with plain bytes as its body. Its response has the lineage in
`CLUSTER_HEADER`, as MessagePack in hexadecimal. Each POST and handshake carries the client's token.

`GET /execute` opens the stream. Each message is a MessagePack array of frames. A request is
`[number, call, body]`, and its response is `[number, status, body]`. Both sides ignore further
fields. An empty call cancels the one with that number. A request with a body over `SMALL` must be
posted. A longer response comes in parts of that size, and all but the last have the status 206.

A server's first frame is its greeting, `[0, 200, [lineage, is_store, is_swept]]`. It repeats that
before a response if it has changed, and after a request with the number 0. `[0, 503, reason]` asks
the client to send no new calls, and to close the stream after its last response.

| Status | Cause; the body is a text |
|---|---|
| 403 | The request has the header `Origin`, or a route refuses the token. |
| 404 | The call is unknown, or needs a store. |
| 408 | The upload has stalled. |
| 410 | The changes of a poll are no longer kept. |
| 413 | The request is over 1 KiB larger than `Config.payload_size_max`, and larger than a batch. |
| 422 | The call is malformed or denied, the query has raised, or its answer is unusable. |
| 500 | The server has failed. |
| 503 | The server cannot answer now, has no room, or the caller's token has changed meanwhile. |

A client retries unless the status is 410, 413 or 422. A denied command has the reply "rejected".
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias, TypeVar

import msgpack

from raft.sessions.lineage import Lineage, read_lineage

#: The calls. A GET of `/execute` opens the stream, so a proxy that forbids commands forbids it too.
EXECUTE, QUERY, PEEK, CHANGES, LOCKOUT = "execute", "query", "peek", "changes", "lockout"
CONFIRM, RENEW, TOKENS = "confirm", "renew", "tokens"
#: The calls that write. Their answer reports what has happened, whoever the caller is by then.
WRITING: Final = (EXECUTE, RENEW)
#: The statuses with a meaning of their own.
OK, PART, UNKNOWN, LOST, REFUSED, UNAVAILABLE = 200, 206, 404, 410, 422, 503
#: A body up to this size fits one frame.
SMALL: Final = 65_536
MESSAGE_MAX: Final = 4 * SMALL
#: The most calls of one kind that a client has in flight on a stream. Polls do not count.
WINDOW_MAX: Final = 256
#: The header with a server's lineage. It also shows that the server has a stream.
CLUSTER_HEADER: Final = "Shoal-Cluster"
#: With this header, a client accepts the whole reply to a batch. On a stream, it always does.
WHOLE_HEADER: Final = "Shoal-Whole-Batch"
#: Makes a POST of `/query` a `peek`, `lockout` or `tokens`. A server that knows it repeats it.
CALL_HEADER: Final = "Shoal-Call"
#: More than the bytes that a frame adds to its body.
_OVERHEAD: Final = 32

_K = TypeVar("_K", int, str)
Frame: TypeAlias = tuple[int, int | str, bytes]


class Greeting(NamedTuple):
    """What a server states about itself.

    Attributes:
        is_store: Whether the application is a `kvstore.Replica`, or extends one.
        is_swept: Whether a `DriverCoordinator` deletes the keys that dead clients leave.
    """

    lineage: Lineage
    is_store: bool
    is_swept: bool

    @classmethod
    def decode(cls, data: bytes) -> Greeting:
        """Raise `ValueError` or `TypeError` if the bytes are malformed."""
        lineage, is_store, is_swept, *_ = msgpack.unpackb(data, use_list=False)
        return cls(read_lineage(lineage), is_store is True, is_swept is True)


class Response(NamedTuple):
    status: int
    body: bytes
    lineage: Lineage = ()

    def __str__(self) -> str:
        text = self.body[:300].decode(errors="replace").strip()
        is_denial = self.status == REFUSED and text.startswith("access denied: ")
        return text if is_denial else f"HTTP status {self.status}: {text}"


@lru_cache(16)
def to_header(lineage: Lineage) -> str:
    return bytes(msgpack.packb(lineage)).hex()


@lru_cache(16)
def from_header(text: str) -> Lineage:
    try:
        return read_lineage(msgpack.unpackb(bytes.fromhex(text), use_list=False))
    except (ValueError, TypeError):
        return ()


def read_frames(message: bytes, kind: type[_K]) -> list[tuple[int, _K, bytes]]:
    """Return the frames, whose second field has the type `kind`.

    Raises:
        ValueError, TypeError: The message is malformed.
    """
    frames = []
    for number, second, body, *_ in msgpack.unpackb(message, use_list=False):
        if type(number) is not int or type(second) is not kind or type(body) is not bytes:
            raise ValueError("the frame is malformed")
        frames.append((number, second, body))
    return frames


class Outbox:
    """Sends frames in order. Those of one turn of the loop share a message.

    Attributes:
        size: The bytes that wait.
    """

    def __init__(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        self.size = 0
        self._send = send
        self._frames: deque[Frame] = deque()
        self._task: asyncio.Task[None] | None = None

    def put(self, number: int, kind: int | str, body: bytes) -> None:
        self._frames.append((number, kind, body))
        self.size += len(body) + _OVERHEAD
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._flush())

    async def drain(self) -> None:
        if self._task is not None:
            await asyncio.wait([self._task])

    async def _flush(self) -> None:
        while self._frames:
            frames, size = [], 0
            while self._frames and size < SMALL:
                frames.append(frame := self._frames.popleft())
                size += len(frame[2]) + _OVERHEAD
            self.size -= size
            with suppress(OSError):  # The reader sees the end of the connection.
                await self._send(msgpack.packb(frames))
