"""Offers each free job of a queue to one of the clients that wait at this server.

The clients of a queue wait in line, and only the first watches its keys. A job therefore costs one
claim and a few local reads, however many workers are idle.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import Any, Final

from kvstore.commands import ClaimFirst
from kvstore.keys import prefix_end
from kvstore.lanes import common_prefix
from kvstore.replica import Replica
from kvstore.replica_queries import FreeKeys, Version, find_free_keys
from kvstore.watches.values import UNRESTRICTED, WatchSpec
from shoal.base import timeouts
from shoal.drivers.raft_driver.driver import RaftDriver

#: Seconds for which a job is left to the client that was woken for it, which may be paused.
OFFER_TIME: Final = 1.0

#: The most jobs that one answer offers.
_OFFERS_MAX: Final = 256


class _Line:
    def __init__(self) -> None:
        self.turn, self.length = asyncio.Lock(), 0
        self.offered: dict[Version, float] = {}  # each with the end of its offer


class JobWaiters:
    """The clients that wait at one server for a key that `ClaimFirst` can claim."""

    def __init__(self, server: RaftDriver[Any], replica: Replica) -> None:
        self._server, self._replica = server, replica
        self._lines: dict[tuple[str, str, str | None], _Line] = {}

    async def wait(self, command: ClaimFirst, workers: int, timeout: float) -> int:
        """Return how many of a client's idle `workers` should claim; 0 after `timeout` seconds."""
        epoch = asyncio.get_running_loop().time() - command.until / 1000  # of the client's clock
        name = command.prefix, command.claims, command.scheduled
        line = self._lines.get(name) or self._lines.setdefault(name, _Line())
        line.length += 1
        try:
            with suppress(TimeoutError):
                async with timeouts.timeout(timeout), line.turn:
                    return await self._offer(line, command, min(workers, _OFFERS_MAX), epoch)
            return 0
        finally:
            line.length -= 1
            if not line.length:
                del self._lines[name]

    async def _offer(self, line: _Line, command: ClaimFirst, workers: int, epoch: float) -> int:
        clock = asyncio.get_running_loop().time
        while True:
            now = clock()
            line.offered = {job: end for job, end in line.offered.items() if end > now}
            found = await self._look(command, (now - epoch) * 1000, workers, set(line.offered))
            if found.versions:
                line.offered.update(dict.fromkeys(found.versions, clock() + OFFER_TIME))
                return len(found.versions)
            due = min([epoch + found.next_due / 1000 + 0.001, *line.offered.values()])
            with suppress(TimeoutError):
                async with timeouts.timeout_at(None if due == inf else due):
                    await self._await_change(common_prefix(command), found.revision)

    async def _look(
        self, command: ClaimFirst, until: float, limit: int, offered: set[Version]
    ) -> FreeKeys:
        return await self._server.read(
            lambda _: find_free_keys(self._replica, command, until, limit, offered), stale=True
        )

    async def _await_change(self, prefix: str, after: int) -> None:
        spec = WatchSpec(
            start=prefix,
            end=prefix_end(prefix),
            from_revision=after + 1,
            keys_only=True,
            once=True,
            actor=UNRESTRICTED,  # The answer is only a number, and the claim is checked.
        )
        async with self._server.watch(spec) as batches:
            await anext(batches)
