"""Finds the server that still has the changes which a watch needs next.

A server that has installed a snapshot lacks the changes before it, and others may have them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final

from shoal.node.wire.responses import Answer, Done, Retry
from shoal.node.wire.watch_messages import WatchResponse, encode_watch_response

#: Seconds for which servers that don't answer are asked for changes that the others lack.
SEARCH_TIME: Final = 10.0

#: Seconds between two rounds.
PAUSE: Final = 0.1

#: The answer to a `WATCH` of a server that no longer has the changes.
NO_HISTORY: Final = Done(encode_watch_response(WatchResponse((), None)))


async def find_history(
    servers: Callable[[], Collection[str]], ask: Callable[[str], Awaitable[Answer]]
) -> Answer:
    """Ask each server, and return the first answer with changes.

    Args:
        servers: Returns the ids of the known servers.
        ask: Asks one for the changes; `ConnectionError` if it doesn't answer.

    Returns:
        `NO_HISTORY` only if all servers say so, those left out that stay silent.
    """
    now = asyncio.get_running_loop().time
    silent_until = now() + SEARCH_TIME
    lacking: set[str] = set()
    while True:
        present = set(servers())
        for server in sorted(present - lacking):
            with suppress(ConnectionError):
                answer = await ask(server)
                if answer == NO_HISTORY:
                    lacking.add(server)
                elif not isinstance(answer, Retry):
                    return answer
        if lacking >= present or now() > silent_until:
            return NO_HISTORY
        await asyncio.sleep(PAUSE)
