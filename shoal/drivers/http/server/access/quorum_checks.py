"""Lets any number of calls wait for a replica to catch up, at the cost of one read at a time."""

from __future__ import annotations

import asyncio
from typing import Any

from raft import NotLeader
from shoal.drivers.raft_common.errors import RequestError, refusal
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.internals import Internals


class QuorumChecks:
    """The checks of one port.

    Attributes:
        has_passed: Whether any check has succeeded.
    """

    def __init__(self, server: RaftDriver[Any]) -> None:
        self._server = server
        self._begun = self._ended = 0  # the numbers of the latest checks
        self._failure: RequestError | None = None  # of the latest that has ended
        self._read: asyncio.Future[None] | None = None
        self.has_passed = False

    async def catch_up(self, *, joins: bool = False) -> None:
        """Return once the replica has every command that was acknowledged before this call.

        With `joins`, a check that has already begun is enough.

        Raises:
            RequestError: No quorum has confirmed that.
        """
        earlier = self._ended if joins else self._begun
        while self._ended <= earlier:
            await asyncio.wait([self._read or self._begin()])  # It outlasts a cancelled caller.
        if self._failure is not None:
            raise RequestError(self._failure.reason, self._failure.code)

    def _begin(self) -> asyncio.Future[None]:
        if self._server.leader is None:
            raise refusal(NotLeader(), str)
        read = self._read = Internals(self._server).start_urgent_barrier()
        self._begun += 1
        read.add_done_callback(self._on_end)
        return read

    def _on_end(self, read: asyncio.Future[Any]) -> None:
        failure = read.exception()
        assert failure is None or isinstance(failure, RequestError)
        self._read, self._ended, self._failure = None, self._begun, failure
        self.has_passed |= failure is None
