"""Moves the leadership to a chosen voter, from any server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raft import RaftError
from raft.statemachine import FailureCode, ReplicatedStateMachine
from shoal.drivers.raft_common.errors import RequestError

#: Election timeouts between two attempts. Each attempt pauses the writes, and may be lost.
_PAUSE: Final = 3


async def transfer_to(
    voter: str, machine: Callable[[], ReplicatedStateMachine], ask: Callable[[], None], reason: str
) -> None:
    """Call `ask` until `voter` leads, or fail with `reason` after `Settings.request_timeout`."""
    now, config = asyncio.get_running_loop().time, machine().raft.config
    ask_at, deadline = now(), now() + machine().settings.request_timeout
    while machine().raft.leader != voter:
        if now() >= deadline:
            raise RequestError(reason, FailureCode.TIMEOUT, indeterminate=True)
        if now() >= ask_at:
            with suppress(RaftError):
                ask()
                ask_at = now() + _PAUSE * config.election_timeout
        await asyncio.sleep(config.heartbeat_interval / 2)
