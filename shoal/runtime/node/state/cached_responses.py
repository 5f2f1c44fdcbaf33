"""The form in which a response is cached for retries, from store version 2.

The response to a write repeats the written values, and so does a retry of the write. The cache
therefore leaves those values out. It holds `_MARK` and a msgpack array, whose elements are bytes of
the response, or pairs (distance from the end of the request, length) that stand for a value.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgpack

from kvstore.codec.codec import read_command
from kvstore.commands import Txn

#: Smaller responses and values are cached as they are.
LARGE: Final = 1024

_MARK: Final = b"\xc1cached"


def shortened(response: bytes, request: bytes) -> bytes:
    """Return `response` without the large values that it shares with the command `request`."""
    if len(request) < LARGE:
        return response
    parts: list[object] = []
    copied = read = 0
    for value in _values(read_command(request)[0]):
        at, source = response.find(value, copied), request.find(value, read)
        if at < 0 or source < 0:
            break  # Searching on for each missing value would take quadratic time.
        parts += response[copied:at], (len(request) - source, len(value))
        copied, read = at + len(value), source + len(value)
    return _MARK + bytes(msgpack.packb([*parts, response[copied:]])) if parts else response


def completed(cached: bytes, entry: bytes) -> bytes:
    """Return the response that `shortened` received, given a log entry that repeats the request."""
    if not cached.startswith(_MARK):
        return cached
    return b"".join(
        part if isinstance(part, bytes) else entry[-part[0] : len(entry) - part[0] + part[1]]
        for part in msgpack.unpackb(cached[len(_MARK) :])
    )


def _values(command: object) -> Iterator[bytes]:
    if isinstance(command, Txn):
        for operation in command.then:
            yield from _values(operation)
    elif type(value := getattr(command, "value", None)) is bytes and len(value) >= LARGE:
        yield value
