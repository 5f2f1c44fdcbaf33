"""Keeps clients at a server during an election, and moves them away from one that is cut off."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any, Final

from shoal.base import timeouts
from shoal.drivers.http.server.connections import Connections
from shoal.drivers.raft_driver.driver import RaftDriver

#: A server that is not ready for this many seconds is not just in an election.
_OUTAGE: Final = 5.0
#: The seconds that a request waits for a leader. It is below `HttpClient`'s `retry_timeout`.
_WAIT: Final = 2.0
_TICK: Final = 0.1


class Availability:
    """Follows the readiness of a server."""

    def __init__(self, server: RaftDriver[Any]) -> None:
        self._server = server
        self._ready_at = time.monotonic()
        self._is_decided = asyncio.Event()

    async def await_leader(self) -> None:
        """Wait during an election. A refusal would send the whole crowd to the other servers."""
        if self._server.leader is None and time.monotonic() < self._ready_at + _OUTAGE:
            self._is_decided.clear()
            with suppress(TimeoutError):
                async with timeouts.timeout(_WAIT):
                    await self._is_decided.wait()

    async def keep_silent(self) -> None:
        """Delay a refusal. Behind a balancer, only a silence makes a renewal connect again."""
        await asyncio.sleep(_WAIT)

    def ends(self, opened_at: float) -> bool:
        """Return whether to close a connection, because a TCP balancer moves only new ones.

        A new connection stays, so that a client makes few handshakes while no server is ready.
        """
        return time.monotonic() > max(self._ready_at, opened_at) + _OUTAGE

    async def follow(self, connections: Connections) -> None:
        while True:
            if not self._server.why_not_ready():
                self._ready_at = time.monotonic()
            if self._server.leader is not None:
                self._is_decided.set()
            if self.ends(self._ready_at):
                for each in list(connections.open):
                    if self.ends(each.opened_at):
                        each.end()
            await asyncio.sleep(_TICK)
