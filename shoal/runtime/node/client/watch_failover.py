"""Finds a server that still has the history that a watch needs.

A server that has installed a snapshot may lack the changes from before that snapshot. Other servers
may still have those changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.wire.responses import Answer, Done, Retry
from shoal.runtime.node.wire.watch_messages import WatchResponse, encode_watch_response

#: Seconds for which the search for a watch's history retries unresponsive servers, if no responding
#: server has that history.
SEARCH_TIME: Final = 10.0

#: The first and the longest pause between two rounds of queries, in seconds.
PAUSE, PAUSE_MAX = 0.1, 1.0

#: The response to a `WATCH` request if the server has already discarded the requested changes.
NO_HISTORY: Final = Done(encode_watch_response(WatchResponse((), None)))


async def find_history(
    servers: Callable[[], Mapping[str, ServerInfo]], ask: Callable[[str], Awaitable[Answer]]
) -> Answer:
    """Query the servers until one of them returns the changes that a watch needs.

    A server that has already discarded those changes responds with `NO_HISTORY`.

    Args:
        servers: Returns the known servers by their IDs.
        ask: Sends the watch request to the server with the given ID. Raises `ConnectionError` if
            the server does not respond.

    Returns:
        The first response that is neither `NO_HISTORY` nor `Retry`. The result is `NO_HISTORY` if
        every server either lacks the changes or stays unresponsive for `SEARCH_TIME` seconds. Once
        a server has returned `NO_HISTORY`, only servers with that server's cluster ID are queried.
        A recovery from quorum loss creates a new cluster ID, so the search then does not wait for
        the servers of the old cluster.
    """
    now = asyncio.get_running_loop().time
    silent_until = now() + SEARCH_TIME
    lacking: set[str] = set()
    cluster, pause = "", PAUSE
    while True:
        known = dict(servers())
        for server in sorted(known, key=lambda id_: (not known[id_].is_alive, id_)):
            if server in lacking or cluster not in ("", known[server].server.cluster):
                continue
            with suppress(ConnectionError):
                answer = await ask(server)
                if answer == NO_HISTORY:
                    lacking.add(server)
                    cluster = known[server].server.cluster
                elif not isinstance(answer, Retry):
                    return answer
        present = {id_ for id_, each in known.items() if cluster in ("", each.server.cluster)}
        if lacking >= present or now() > silent_until:
            return NO_HISTORY
        await asyncio.sleep(pause)
        pause = min(1.5 * pause, PAUSE_MAX)
