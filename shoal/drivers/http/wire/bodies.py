"""Reads the body of a request or a response, up to a limit."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from aiohttp import StreamReader

from raft.sessions.batches import WHOLE_REPLY_SIZE_MAX

#: The largest result of an application's `apply`, and so the largest `answer_max`.
RESULT_MAX: Final = 64 << 20
#: More than the bytes that a session adds to a command, or a reply to a result.
OVERHEAD: Final = 1024
#: The largest response of any call.
RESPONSE_MAX: Final = WHOLE_REPLY_SIZE_MAX


class TooLarge(Exception):
    """A body exceeds its limit."""


async def read_body(
    stream: StreamReader, size_max: int, on_progress: Callable[[int], object] = int
) -> bytes:
    """Return the body, and pass the size so far to `on_progress` after each part."""
    parts, size = [], 0
    while part := await stream.readany():
        if (size := size + len(part)) > size_max:
            raise TooLarge(f"the body is larger than {size_max} bytes")
        parts.append(part)
        on_progress(size)
    return b"".join(parts)
