"""Completes the retirement of a server whose leave did not reach the leader.

A member that has left no longer gossips, so the server asks for its removal through Raft. Joining
the pool to leave again would let the leader add a server that it has already removed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_driver.driver import RaftDriver

#: Probe intervals in which the pool normally declares a silent member failed. Until then, discovery
#: would undo the removal.
_FAILED_AFTER: Final = 15


def is_member(server: RaftDriver[Any]) -> bool:
    """Return whether the server is in its own latest configuration."""
    try:
        status = server.status()
    except RuntimeError:  # It has not started.
        return False
    return server.name in (*status.voters, *status.learners)


async def ensure_removal(
    server: RaftDriver[Any], has_left: Callable[[], bool], probe_interval: float
) -> None:
    """Remove the server whenever it has left the pool but is still a member, until cancelled."""
    log = ServerLog(server.name)
    while True:
        await asyncio.sleep(_FAILED_AFTER * max(probe_interval, 1.0))
        if has_left() and is_member(server):
            try:
                await server.remove_server(server.status().id)
            except (RequestError, ValueError) as error:
                warning = f"has retired, but cannot confirm its removal, and keeps trying: {error}"
                log.recurring("removal", warning, asyncio.get_running_loop().time())
