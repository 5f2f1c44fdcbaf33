"""Runs a server, and restarts the server if it fails because its disk is full.

A restart replaces the server's Shoal node and its replica, so the watches that clients registered
on the old replica can never fire again. The restart therefore also closes the client connections.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TypeVar

from shoal.errors import ShoalError
from shoal.runtime.node import core
from shoal.runtime.servers.common.server import FrontendServer

LOGGER = logging.getLogger("shoal.node")

ServerT = TypeVar("ServerT", bound=FrontendServer)


async def serve(make: Callable[[], ServerT], on_started: Callable[[ServerT], None]) -> None:
    """Run a server until it is removed from its cluster, or the task is cancelled.

    If the server stops because its disk is full, this function tries to restart the server until a
    restart succeeds.

    Args:
        make: Creates a new server for each start.
        on_started: Called after each start.

    Raises:
        ShoalError: The first start fails, the running server fails for a reason other than a full
            disk, or a restart fails with a permanent error. A disk I/O error and a corrupt Raft log
            are examples of permanent errors. A failed start may raise another exception instead,
            such as `OSError`.
    """
    is_waiting, last_failure = False, ""
    while True:
        try:
            async with make() as server:
                if is_waiting:
                    LOGGER.warning("disk space is available again, and the server has restarted")
                is_waiting, last_failure = False, ""
                on_started(server)
                try:
                    await server.serve_forever()
                except ShoalError as error:
                    is_waiting = core.is_disk_full(error)
                    raise
                return
        except ShoalError as error:
            if not is_waiting or core.is_disk_broken(error):
                raise
            level = core.restart_log_level(error, last_failure)
            LOGGER.log(level, "the server cannot restart yet: %s", error)
            last_failure = str(error)
        await asyncio.sleep(core.ROOM_INTERVAL)
