"""Holds back the requests for an extension that the cluster has not activated.

The base would receive them. A command is sent only after this server has applied the activation,
so it follows that entry in the log. Versions never fall.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from raft import Config
from raft.statemachine import FailureCode
from shoal.drivers.raft_common.errors import RequestError


async def await_version(
    version: int, in_force: Callable[[], Awaitable[int]], config: Config, where: str
) -> None:
    """Wait up to an election timeout, because a server is ready just before an activation."""
    now = asyncio.get_running_loop().time
    deadline = now() + config.election_timeout
    while await in_force() < version:
        if now() >= deadline:
            raise RequestError(
                f"the extension needs version {version}, which is not active in {where}: deploy it"
                " on every server, and end any `hold_versions`",
                FailureCode.VERSION_INACTIVE,
            )
        await asyncio.sleep(config.heartbeat_interval / 2)
