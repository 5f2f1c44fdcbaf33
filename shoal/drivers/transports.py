"""What `CallTransport` and `TcpTransport` share in their `run`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from raft import Config
from shoal.base import timeouts
from shoal.drivers.groups_driver.driver import GroupsDriver
from shoal.drivers.raft_driver.driver import RaftDriver

Server: TypeAlias = RaftDriver[Any] | GroupsDriver[Any]

NOT_RUNNING: Final = "the transport is not running: use `async with transport.run(server)`"
ALREADY_RUNNING: Final = "the transport is already running: create one for each server"


def config_of(server: Server) -> Config:
    if not isinstance(server, RaftDriver | GroupsDriver):
        raise TypeError(
            f"server must be a RaftDriver or a GroupsDriver, not {type(server).__name__}"
        )
    return server._constructed_with()[1]  # noqa: SLF001


def reassembly_bytes_max(config: Config) -> int:
    """Return the memory for the incomplete messages of all peers."""
    return 8 * max(config.payload_size_max, config.append_size_max, 8 << 20)


async def finish(server: Server, is_delivering: Callable[[], bool]) -> None:
    """Stop the server, and wait up to an election timeout for its last messages to arrive."""
    with suppress(RuntimeError):  # The server has not started.
        await server.stop()
    timeout = config_of(server).election_timeout
    with suppress(TimeoutError):
        async with timeouts.timeout(timeout):
            while is_delivering():  # noqa: ASYNC110
                await asyncio.sleep(timeout / 200)
