"""An HTTP response: its status, headers and body, in Consul's formats."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from typing import Any, Final
from zlib import MAX_WBITS, compressobj

from attrs import field, frozen

from shoal.runtime.net.turns import loop_turns
from shoal.runtime.servers.consul.state.reader import Shown

JSON: Final = "application/json"
PLAIN: Final = "text/plain; charset=utf-8"

#: The number of records that are encoded as JSON in one event-loop iteration. Encoding that many
#: records takes less than a millisecond.
LONG: Final = 64


@frozen(kw_only=True)
class Response:
    """An HTTP response that an endpoint returns.

    Attributes:
        status: The HTTP status code.
        headers: Headers to send in addition to the headers that the server adds to every response.
        value: The Python object to send as the JSON body, if `body` and `stream` are None.
        body: The body as bytes; b"" for an empty one.
        kind: The `Content-Type` of `body` or `stream`.
        stream: Yields the chunks of a streaming body.
    """

    status: int = 200
    headers: Mapping[str, str] = field(factory=dict)
    value: Any = None
    body: bytes | None = None
    kind: str = PLAIN
    stream: AsyncIterator[bytes] | None = None


def json_of(value: Any, *, headers: Mapping[str, str] | None = None, status: int = 200) -> Response:
    """Return a JSON response."""
    return Response(status=status, headers=headers or {}, value=value)


def empty(status: int = 200, *, headers: Mapping[str, str] | None = None) -> Response:
    """Return a response without a body."""
    return Response(status=status, headers=headers or {}, body=b"")


def text_of(
    text: str, status: int = 200, *, headers: Mapping[str, str] | None = None, kind: str = PLAIN
) -> Response:
    """Return a response in plain text, or with another textual content type."""
    return Response(
        status=status, headers=headers or {}, body=text.encode(errors="replace"), kind=kind
    )


def write_json(value: Any, *, pretty: bool = False) -> bytes:
    r"""Encode a value as JSON, with bytes in base64 as in Go.

    >>> write_json({"Value": b"v", "Key": "ü"})
    b'{"Value":"dg==","Key":"\xc3\xbc"}'
    """
    if pretty:
        text = json.dumps(value, ensure_ascii=False, indent=4, default=_encode) + "\n"
    elif isinstance(value, bool):  # the response to most writes
        text = "true" if value else "false"
    else:
        text = _COMPACT.encode(value)
    return text.encode(errors="replace")


def is_long(value: Any) -> bool:
    """Return whether `value` is large enough to be encoded in pieces.

    A list or dict is long if it has more than `LONG` items. A dict is also long if any of its
    values is long.
    """
    if isinstance(value, dict | list | Shown) and len(value) > LONG:
        return True
    return isinstance(value, dict) and any(map(is_long, value.values()))


def json_pieces(value: Any, *, pretty: bool = False) -> Iterator[bytes]:
    """Yield the output of `write_json` for a list or a dict, a few records at a time.

    >>> [*json_pieces({"a": 1, "b": 2})]
    [b'{', b'"a":1,"b":2', b'}']
    """
    if isinstance(value, dict) and len(value) <= LONG and is_long(value):
        yield from _members(value, pretty=pretty)
        return
    kind = dict if isinstance(value, dict) else list
    records: Iterator[Any] = iter(value.items() if isinstance(value, dict) else value)
    begin, end = (b"{", b"}") if kind is dict else (b"[", b"]")
    behind = b"\n" + end + b"\n" if pretty else end
    yield begin
    comma = b""
    while piece := kind(islice(records, LONG)):
        yield comma + write_json(piece, pretty=pretty)[1 : -len(behind)]
        comma = b","
    yield behind


def _members(value: dict[str, Any], *, pretty: bool) -> Iterator[bytes]:
    """Yield the JSON encoding of a dict in pieces, one key-value pair at a time.

    A value with more than `LONG` items is split into further pieces.
    """
    before = b"{"
    for name, member in value.items():
        yield before + (b"\n    " if pretty else b"") + write_json(name) + b": "[: 1 + pretty]
        pieces = json_pieces if is_long(member) else _whole
        for piece in pieces(member, pretty=pretty):
            yield piece.removesuffix(b"\n").replace(b"\n", b"\n    ") if pretty else piece
        before = b","
    yield b"\n}\n" if pretty else b"}"


def _whole(value: Any, *, pretty: bool = False) -> Iterator[bytes]:
    yield write_json(value, pretty=pretty)


def compressed(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Compress `pieces` into one gzip stream, and yield its chunks, some of which may be empty."""
    press = compressobj(1, wbits=16 + MAX_WBITS)
    yield from map(press.compress, pieces)
    yield press.flush()


async def in_turns(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Yield the non-empty items of `pieces`, and let the event loop run after each item.

    The whole agent shares one event loop, so long operations are split into pieces. Gossip probes,
    Raft heartbeats and other requests are handled between the pieces. A separate thread for the
    long operation would cause longer delays: after each system call, the event loop would wait up
    to 5 ms for that thread to release the GIL.
    """
    turns, step = loop_turns(), partial(next, iter(pieces), None)
    while (piece := await turns.call(in_turns, step)) is not None:
        if piece:
            yield piece
        await asyncio.sleep(0)


def _encode(value: object) -> object:
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Shown):
        return list(value)
    raise TypeError(f"{type(value).__name__} is not JSON serializable")


_COMPACT: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=_encode)
