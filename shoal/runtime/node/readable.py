"""Lets a task wait at a replica's `ReadGate`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.runtime.node.state.replica import Replica


async def until_readable(replica: Replica) -> None:
    """Wait until the gate is open. It stays open until the caller next suspends."""
    gate = replica.read_gate
    while not gate.is_open:
        opened = asyncio.Event()
        gate.run(opened.set, opened)
        try:
            await opened.wait()
        finally:
            gate.cancel(opened)
