"""Decides whether the exception of a client's call proves that its request was not sent.

An HTTP client may deliver a request, follow a redirect or retry, and only then fail to connect.
The exceptions of httpx and aiohttp do not record that, but the frames in their tracebacks do. If a
later version renames what is read here, its failures count as lost replies, which is safe.
"""

from __future__ import annotations

import sys
from itertools import dropwhile
from traceback import walk_tb
from types import FrameType
from typing import Final

#: The limit also ends a cycle of causes.
_CAUSES_MAX: Final = 8
#: The variable that aiohttp clears when it repeats a request.
_MAY_RETRY: Final = "retry_persistent_connection"


def failed_before_sending(error: BaseException) -> bool:
    """Return whether `error`, or the exception that it wraps, shows that nothing was sent."""
    for depth in range(_CAUSES_MAX):
        frames = [frame for frame, _ in walk_tb(error.__traceback__)]
        if inner := list(dropwhile(lambda frame: _package(frame) not in _RULES, frames)):
            # A hook, middleware or custom transport may have retried, or made a request of its own.
            library, *others = dict.fromkeys(map(_package, inner))
            return {*others} <= {"contextlib"} and _RULES[library](error, inner)
        if isinstance(error, ConnectionRefusedError):
            return depth <= 1  # Further down, it may be the last of another library's retries.
        if error.__cause__ is None:
            break
        error = error.__cause__
    return False


def _is_unsent_by_httpx(error: BaseException, frames: list[FrameType]) -> bool:
    """`history` has the responses to redirects and to authentication. `retries` only reconnects."""
    histories = [frame.f_locals["history"] for frame in frames if "history" in frame.f_locals]
    return (
        isinstance(error, sys.modules["httpx"].ConnectError)
        and bool(histories)
        and not any(histories)
    )


def _is_unsent_by_aiohttp(error: BaseException, frames: list[FrameType]) -> bool:
    """After a lost connection, aiohttp repeats a request once if its method is idempotent."""
    requests = [frame.f_locals for frame in set(frames) if "history" in frame.f_locals]
    return (
        isinstance(error, sys.modules["aiohttp"].ClientConnectorError)
        and len(requests) == 1  # Python 3.11 can omit the frames of a hook between two requests.
        and (request := requests[0])["history"] == []
        and bool(request.get("method") in ("POST", "PATCH") or request.get(_MAY_RETRY))
        and not (request.get("middlewares") or getattr(request.get("self"), "_middlewares", ()))
    )


_RULES: Final = {"httpx": _is_unsent_by_httpx, "aiohttp": _is_unsent_by_aiohttp}


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]
